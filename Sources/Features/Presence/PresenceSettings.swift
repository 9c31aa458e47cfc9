public import Core
public import Feeds

/// The timeouts and limits of the presence of a shard.
public struct PresenceSettings: Sendable {
  /// The time that a new leader waits for all edges to report their members.
  public var settlingTime = TimeSpan.seconds(5)
  /// How long the members of a disconnected edge stay, because most clients reconnect through another edge.
  public var gracePeriod = TimeSpan.seconds(5)
  /// An edge without a heartbeat for this long counts as disconnected.
  public var heartbeatTimeout = TimeSpan.seconds(10)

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
