public import Core
public import FeatureKit
package import GroupLogs
public import Journal
package import Replica
public import ShardAPI

/// The settings for all shards of a node.
public struct BrokerSettings: Sendable {
  /// The newest that the node knows.
  public var cluster = ClusterSettings()
  public var shardMap = ShardMap(1)
  /// The memory of this broker.
  public var memoryBytes = Int.max
  public var features: [any ShardFeature.Type] = []
  /// What the reads and jobs that wait get in a turn. Those that arrive get as much again.
  package var jobTime = TimeSpan.milliseconds(1)
  /// What the committed entries that wait get in a turn. Those that arrive get as much again. Their answers can take
  /// the edge several times as long.
  package var commitTime = TimeSpan.milliseconds(2)
  /// With more than one, a slow read does not hold up all others.
  public var readingThreads = 2
  package var groupLog = GroupLogSettings()
  public var journal = JournalSettings()
  /// Changes the sizes and times of replicas that no option sets.
  package var adjustReplica: @Sendable (inout ReplicaSettings) -> Void = { _ in }
  package var observer: (any BrokerObserver)?

  /// The edge on the same reactor.
  public var ownEdge = EdgeReactorID(0)

  public var isClustered = false
  /// The voters with which a shard of this data directory was created, until they are stored with the shard. A replica
  /// without any takes its members from its disk, or waits for its leader.
  public var firstVoters: @Sendable (ShardID) -> [NodeID] = { _ in [] }

  public init() {}
}

/// Sees what the replicas of a node do, and changes nothing. The simulator checks the guarantees with it. It is called
/// on their event loops.
package protocol BrokerObserver: AnyObject, Sendable {
  func started(_ broker: BrokerReactor)
  func received(_ request: ShardRequest, for shard: ShardID)
  func produced(_ output: borrowing ReplicaOutput, by shard: ShardID, committed: Offset)
  /// A reading thread has its result. The observer must call `report`, and can make the read slow by doing so later.
  func finishedRead(of shard: ShardID, report: @escaping @Sendable () -> Void)
}
