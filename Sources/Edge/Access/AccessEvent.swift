public import Core
internal import JSON

/// An audit event about the access of clients, as a message on a topic that administrators can subscribe to.
public struct AccessEvent: Sendable, Hashable {
  public static let topic = EventTopics.access
  /// Connects and disconnects have a topic of their own, because they are many.
  public static let clientsTopic = EventTopics.clients
  /// The dead-letter queue: the topic of the messages that could not be delivered.
  public static let failuresTopic = EventTopics.failures
  /// The filters of the system topics that administrators may read, and that a backup has.
  public static let administrativeTopics = [topic, clientsTopic, failuresTopic, "$tidings/presence/#"]

  /// The event type of the message.
  public enum Kind: String, Sendable {
    /// Clients sent a wrong password or an invalid token.
    case signInRefused = "sign-in-refused"
    /// Clients that have signed in, or need not, made requests that no rule allows.
    case requestRefused = "request-refused"
    /// Connections have ended because they may no longer receive one of their topics.
    case accessRevoked = "access-revoked"
    /// The node uses changed rules, passwords or keys.
    case rulesChanged = "rules-changed"
    /// An administrator has used a command.
    case command
  }

  public var kind: Kind
  public var node: String
  /// How many clients or requests it concerns.
  public var count = 1
  /// The user of the last such client; nil if it has not signed in, or its name is not known.
  public var user: String?
  public var detail: String

  public init(_ kind: Kind, node: String, count: Int = 1, user: String? = nil, detail: String) {
    self.kind = kind
    self.node = node
    self.count = count
    self.user = user
    self.detail = detail
  }

  /// The payload of the message.
  public var payload: Bytes {
    Bytes.object { json in
      json.member("node", node)
      json.member("count", count)
      if let user { json.member("user", user) }
      json.member("detail", detail)
    }
  }
}
