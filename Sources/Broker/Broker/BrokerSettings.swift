public import Core
public import FeatureKit
package import WAL
public import Journal
package import Replica
public import ShardAPI

/// The settings for all shards of a node.
public struct BrokerSettings: Sendable {
  /// The newest cluster settings that the node knows.
  public var cluster = ClusterSettings()
  public var shardMap = ShardMap(1)
  /// The memory of this broker.
  public var memoryBytes = Int.max
  public var features: [any ShardFeature.Type] = []
  /// The time per turn for queued reads and jobs. Reads and jobs that arrive during the turn get the same time again.
  package var jobTime = TimeSpan.milliseconds(1)
  /// The time per turn for applying queued commits. Commits that arrive during the turn get the same time again. The
  /// edge can need several times as long to process the resulting replies.
  package var commitTime = TimeSpan.milliseconds(2)
  /// With more than one, a slow read does not hold up all others.
  public var readingThreads = 2
  package var writeAheadLog = WALSettings()
  public var journal = JournalSettings()
  /// Changes the sizes and times of replicas that no option sets.
  package var adjustReplica: @Sendable (inout ReplicaSettings) -> Void = { _ in }
  package var observer: (any BrokerObserver)?
  /// See `ReplicaSettings.noteApplying`.
  public var noteApplying: @Sendable ((position: Position, time: WallTime)?) -> Void = { _ in }

  /// The edge on the same event loop.
  public var ownEdge = EdgeLoopID(0)

  public var isClustered = false
  /// The initial voters of each shard that was created in this data directory, needed until the shard has stored them.
  /// If the list is empty, the replica reads its members from disk, or waits for its leader.
  public var firstVoters: @Sendable (ShardID) -> [NodeID] = { _ in [] }

  public init() {}
}

/// A read-only hook into the replicas of a node, with which the simulator checks the guarantees. It is called on the
/// replicas' event loops.
package protocol BrokerObserver: AnyObject, Sendable {
  func started(_ broker: BrokerLoop)
  func received(_ request: ShardRequest, for shard: ShardID)
  func produced(_ output: borrowing ReplicaOutput, by shard: ShardID, committed: Offset)
  /// A reading thread has its result. The observer must call `report`, and can make the read slow by doing so later.
  func finishedRead(of shard: ShardID, report: @escaping @Sendable () -> Void)
}
