public import Core
public import Feeds

/// The timeouts and limits of the presence of a shard.
public struct PresenceSettings: Sendable {
  /// The time that the first leader of a shard waits for all edges to report their members. Later leaders wait for
  /// `PresenceLimits.grace`.
  public var settlingTime = TimeSpan.seconds(5)
  /// The members of an edge without a heartbeat for this long leave. Until then, its clients can reconnect through
  /// another edge.
  public var heartbeatTimeout = PresenceLimits.grace

  public var topicMembers = PresenceLimits.topicMembers
  public var shardMembers = PresenceLimits.shardMembers
  public var shardBytes = PresenceLimits.shardBytes

  public init() {}
}

/// A push, and the edge reactor to send it to.
public struct PresenceDelivery: Sendable {
  public var edge: EdgeReactorID
  public var push: PresencePush
}
