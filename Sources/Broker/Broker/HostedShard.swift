internal import Core
internal import Disks
internal import Replica

/// One shard on its reactor: the replica, and its reads until the end of the turn. It must only be used on
/// its reactor's thread.
final class HostedShard {
  let id: ShardID
  let replica: ShardReplica
  let directory: DirectoryHandle
  var reads: [ReplicaRead] = []
  /// The number of batches that the journal thread has not completed yet.
  var batchesInProgress = 0
  /// The replica's `appendedCount` when batches were last submitted.
  var submittedEntries: UInt64 = 0
  var isDirty = false
  var hasClosed = false

  init(id: ShardID, replica: ShardReplica, directory: DirectoryHandle) {
    self.id = id
    self.replica = replica
    self.directory = directory
  }
}
