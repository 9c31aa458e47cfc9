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
  var readsInProgress = 0
  /// The ticks since the disk last completed a pending write, and a pending read. Unlike a clock, they stop while the process is paused.
  var ticksWithoutWrite = 0
  var ticksWithoutRead = 0
  /// The replica's `appendedCount` when batches were last submitted.
  var submittedEntries: UInt64 = 0
  var isDirty = false
  /// Whether it is in the line of shards whose reads wait for their turn.
  var isReading = false
  var hasClosed = false

  init(id: ShardID, replica: ShardReplica, directory: DirectoryHandle) {
    self.id = id
    self.replica = replica
    self.directory = directory
  }

  func countTick() {
    if batchesInProgress > 0 { ticksWithoutWrite += 1 }
    if readsInProgress > 0 { ticksWithoutRead += 1 }
  }
}
