public import Core
public import Disks
public import Journal
public import Placement
public import Raft
public import Replica
public import ShardAPI

/// The mailbox messages for a reactor's shards.
public enum BrokerMessage: Sendable {
  case request(ShardID, ShardRequest)
  /// A message from another replica of the shard.
  indirect case message(ShardID, from: NodeID, ReplicaMessage)
  /// A placement order for a shard on this node.
  indirect case order(ShardID, PlacementOrder)
  /// See `ShardReplica.fitterBrokers`.
  case fitterBrokers([[NodeID]])
  /// The memory of the smallest broker.
  case memory(bytes: Int)
  /// See `FitnessJudge.isReachable`.
  case reachable(Bool)
  /// The files of a new replica were created, or that failed. There is no replica if it was born meanwhile.
  indirect case created(ShardID, Result<CreatedReplica?, BrokerError>)
  /// The files of a failed replica were opened again, or that failed too.
  indirect case reopened(ShardID, Result<CreatedReplica, BrokerError>)
  /// A split has created a replica for this event loop.
  indirect case born(CreatedReplica, campaigns: Bool)
  /// The files of the parent are no longer in use for this birth.
  indirect case birthEnded(ShardID, parent: ShardID, BrokerError?)
  /// The thread for folders has run this work of a replica.
  indirect case computed(ShardID, any BackgroundWork)
  /// A deleted replica was removed from the disk, or the removal failed.
  indirect case removed(ShardID, DataDirectoryError?)
  /// These edges are gone. Nothing more is sent to them.
  case edgesRemoved([EdgeReactorID])
  /// The results of a journal thread, in order for each journal. The number of a journal is that of its shard.
  case written([DiskBatchResult])
  /// Each replica has its own handle of the directory, so it shows whether the read belongs to an earlier one.
  /// There is no result if the read has waited so long that it was dropped.
  indirect case readCompleted(ShardID, DirectoryHandle, ReadTicket, Result<CheckedRead, DiskError>?)
}

/// A replica on its way from the thread that has created it to its event loop. That thread keeps no reference, which
/// makes `@unchecked Sendable` correct.
public struct CreatedReplica: @unchecked Sendable {
  let shard: HostedShard
  let output: ReplicaOutput
}
