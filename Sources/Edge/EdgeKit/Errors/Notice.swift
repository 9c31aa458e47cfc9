public import Core
public import JSON

/// A control event for a client, such as "your token expires soon". It has a name and a JSON object, which each
/// protocol frames in its own way.
public struct Notice {
  public let name: StaticString
  /// A JSON object.
  public let object: Bytes

  public init(_ name: StaticString, _ members: (inout JSONBuilder) -> Void) {
    self.name = name
    object = .object(members)
  }

  /// `stream` identifies a connection on which the client cannot send a new token.
  public static func expires(at time: WallTime, stream: StreamID? = nil) -> Notice {
    Notice("auth-expires") { json in
      json.member("at", time)
      if let stream { json.member("stream", stream.description) }
    }
  }

  /// The client's copy of the current values under these filters may be wrong, so the client must load them again.
  public static func stale(_ filters: [Filter]) -> Notice {
    Notice("stale") { $0.array("topics", of: filters.map(\.description)) }
  }

  /// The subscription begins without this filter.
  public static func refused(_ filter: SkippedFilter) -> Notice { Notice("refused") { $0.members(of: filter) } }

  /// The client no longer receives these topics or filters. Everything else continues.
  public static func revoked(_ topics: [Bytes]) -> Notice {
    Notice("revoked") { json in
      json.array("topics") { json in
        for topic in Set(topics).sorted(by: { $0.precedes($1) }) { json.member(nil, text: topic) }
      }
    }
  }
}

extension JSONBuilder {
  public mutating func members(of filter: SkippedFilter) {
    member("topic", filter.text)
    member("status", Int(filter.kind.rawValue))
    member("detail", filter.detail)
  }

  /// The member `refused`, unless there are none.
  public mutating func member(skipped filters: [SkippedFilter]) {
    guard !filters.isEmpty else { return }
    array("refused") { json in for filter in filters { json.object { $0.members(of: filter) } } }
  }
}
