public import Core
public import Feeds
public import Journal
public import Replica

/// The settings for all shards of a node.
public struct BrokerSettings: Sendable {
  public var retention = Retention(ageMilliseconds: 24 * 3600 * 1000, bytes: 1 << 30)
  public var topicRetention: [TopicRetention] = []
  public var maximumRetainedBytes = ReplicaSettings.largestRetainedBytes
  public var journal = JournalSettings()
  /// The size of the recent batches that each shard keeps in memory.
  public var recentTailBytes = 4 << 20

  /// The edge on the same reactor.
  public var ownEdge = EdgeReactorID(0)

  public var isClustered = false
  /// The voters with which a shard of this data directory was created, until they are stored with the shard. A replica without any takes its members
  /// from its disk, or waits for its leader.
  public var firstVoters: @Sendable (ShardID) -> [NodeID] = { _ in [] }

  public init() {}
}
