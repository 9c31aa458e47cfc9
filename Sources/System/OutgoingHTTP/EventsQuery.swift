/// The topics of a subscription, and where it starts if there is no cursor yet.
public struct EventsQuery: Sendable {
  public enum Start: Hashable, Sendable {
    case latest
    case earliest
    /// A duration before now, or an RFC 3339 time. The node parses it.
    case since(String)
    /// The last messages of each topic.
    case last(Int)
    /// The stored cursor of a consumer. A new consumer starts at `since`, which the node parses.
    case consumer(String, since: String?)
    case cursor(String)
  }

  public var filters: [String]
  public var start: Start
  /// Whether the stream begins with the current value of each matching topic.
  public var retained: Bool
  /// Whether a subscriber that is behind gets only the newest message of each topic.
  public var wantsNewest = false

  public init(filters: [String], start: Start = .latest, retained: Bool = false) {
    self.filters = filters
    self.start = start
    self.retained = retained
  }

  /// Returns the target of the HTTP request. `cursor` replaces `start`, except for a consumer, whose cursor the cluster
  /// stores.
  public func target(resumingAt cursor: String?) -> String {
    var parameters = filters.map { "topic=" + RequestTarget.percentEncoded($0) }
    parameters.append("format=json")
    if wantsNewest { parameters.append("newest=true") }
    if case .consumer(let name, let since) = start {
      parameters.append("consumer=" + RequestTarget.percentEncoded(name))
      if let since { parameters.append("since=" + RequestTarget.percentEncoded(since)) }
    } else if let cursor {
      parameters.append("cursor=" + RequestTarget.percentEncoded(cursor))
    } else {
      switch start {
      case .latest, .consumer: break
      case .earliest: parameters.append("since=earliest")
      case .since(let time): parameters.append("since=" + RequestTarget.percentEncoded(time))
      case .last(let count): parameters.append("last=\(count)")
      case .cursor(let cursor): parameters.append("cursor=" + RequestTarget.percentEncoded(cursor))
      }
      if retained { parameters.append("retained=true") }
    }
    return "/v1/events?" + parameters.joined(separator: "&")
  }
}
