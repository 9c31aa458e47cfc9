public import Core
public import Disks
public import Journal
public import Placement
public import Raft
public import Replica
public import ShardAPI

/// The messages that other threads send to the shards of an event loop.
public enum BrokerMessage: Sendable {
  case request(ShardID, ShardRequest)
  /// A message from another replica of the shard.
  indirect case message(ShardID, from: NodeID, ReplicaMessage)
  /// A placement order for a shard on this node.
  indirect case order(ShardID, PlacementOrder)
  /// See `ShardReplica.healthierBrokers`.
  case healthierBrokers([[NodeID]])
  /// The memory of the smallest broker.
  case memory(bytes: Int)
  /// See `HandOverPolicy.isReachable`.
  case reachable(Bool)
  /// The result of creating a new replica's files. The replica is nil if a split has created it in the meantime.
  indirect case created(ShardID, Result<CreatedReplica?, BrokerError>)
  /// The result of reopening the files of a failed replica.
  indirect case reopened(ShardID, Result<CreatedReplica, BrokerError>)
  /// A split has created a replica for this event loop.
  indirect case born(CreatedReplica, campaigns: Bool)
  /// The attempt to create a new shard from its parent has ended, and no longer uses the parent's files.
  indirect case birthEnded(ShardID, parent: ShardID, BrokerError?)
  /// The `folders` thread has finished this background work of a replica.
  indirect case computed(ShardID, any BackgroundWork)
  /// A deleted replica was removed from the disk, or the removal failed.
  indirect case removed(ShardID, DataDirectoryError?)
  /// These edges are gone. Nothing more is sent to them.
  case edgesRemoved([EdgeLoopID])
  /// The results of a journal thread, in order for each journal. The number of a journal is that of its shard.
  case written([DiskBatchResult])
  /// A read has finished. Each replica has its own directory handle, which reveals a read that belongs to an earlier
  /// replica of the shard. The result is nil if the read waited so long that it was dropped.
  indirect case readCompleted(ShardID, DirectoryHandle, ReadTicket, Result<CheckedRead, DiskError>?)
}

/// Carries a new replica from the thread that created it to its event loop. The creating thread keeps no reference,
/// which makes `@unchecked Sendable` correct.
public struct CreatedReplica: @unchecked Sendable {
  let shard: HostedShard
  let output: ReplicaOutput
}
