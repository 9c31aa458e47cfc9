internal import Core
internal import Disks
internal import Journal
internal import Raft
internal import Replica
internal import ShardAPI

/// A shard's replica on its event loop, with the reads that it has requested in this turn. Use it only on that event
/// loop's thread.
final class HostedShard {
  enum Opening {
    case atStart
    /// The broker has become a member.
    case newHere
    /// The disk has failed while the node was running.
    case again
  }

  /// The largest state that is processed on the event loop itself: about 1,000 topics. For a smaller state, handing the
  /// work to another thread costs more time than it saves.
  private static let largestStateInTurn = 256 << 10

  let id: ShardID
  let replica: ShardReplica
  let directory: DirectoryHandle
  var reads: [ReplicaRead] = []
  let wantedReads = WantedReads()
  /// The number of batches that the journal thread has not completed yet.
  var batchesInProgress = 0
  var readsInProgress = 0
  /// The running time since the disk last completed a pending write, and a pending read.
  var writeWait = TimeSpan.zero
  var readWait = TimeSpan.zero
  /// The replica's `appendedCount` when batches were last submitted.
  var submittedEntries: UInt64 = 0
  var isDirty = false
  var hasClosed = false
  /// The prospect that was last shared with the other event loops.
  var birthProspect: BirthProspect?
  /// Nil unless the disk has failed for this replica, or recently for the one that it has replaced.
  var outage: Outage?

  init(id: ShardID, replica: ShardReplica, directory: DirectoryHandle) {
    self.id = id
    self.replica = replica
    self.directory = directory
  }

  /// Opens the replica's files, and waits for the disk.
  convenience init(
    opening id: ShardID, _ opening: Opening, in store: BrokerStore, _ settings: BrokerSettings, seed: UInt64,
    newborn: NewbornState? = nil, at now: Instant, into output: inout ReplicaOutput
  ) throws(BrokerError) {
    let directory: DirectoryHandle
    do throws(DataDirectoryError) {
      directory = try store.directory.shard(id)
    } catch { throw .directory(error) }
    var disk = JournalDisk(directory: directory)
    let state = store.directory.state
    var replicaSettings = ReplicaSettings(shard: id, node: state.node)
    replicaSettings.cluster = settings.cluster
    replicaSettings.savedLevel = { [root = store.directory] in root.state.level }
    replicaSettings.shardMap = settings.shardMap
    replicaSettings.fitBuffers(into: ShardMemory(bytes: settings.memoryBytes, shards: settings.shardMap.count))
    let isChild = settings.shardMap.inherited(by: id) > .zero
    // In a cluster, the start has stored the first members, and they may have changed since.
    let hasFirstVoters = !isChild && (opening == .atStart || (opening == .again && !settings.isClustered))
    replicaSettings.members = Membership(voters: hasFirstVoters ? settings.firstVoters(id) : [])
    replicaSettings.isClustered = settings.isClustered
    replicaSettings.features = settings.features
    replicaSettings.reportsCommits = settings.observer != nil
    replicaSettings.noteApplying = settings.noteApplying
    replicaSettings.largestStateInTurn = Self.largestStateInTurn
    replicaSettings.prepareSnapshot = { directory.prepare($0) }
    settings.adjustReplica(&replicaSettings)
    var journal = settings.journal
    journal.segmentBytes = min(journal.segmentBytes, store.directory.reserve.segmentBytes)
    journal.firstReserveBytes = min(journal.firstReserveBytes, store.directory.reserve.firstGrowthBytes)
    // An empty folder where no new log is allowed counts as damage, and a damaged replica does not vote.
    journal.allowsNewLog =
      switch opening {
      case .atStart: journal.allowsNewLog && !isChild
      case .newHere: !state.shards.doubted.contains(id)
      case .again: false
      }
    let replica: ShardReplica
    do throws(ReplicaOpenError) {
      replica = try ReplicaOpener.open(
        replicaSettings, journal: journal, disk: &disk, seed: seed ^ UInt64(id.value), newborn: newborn, at: now,
        into: &output)
    } catch { throw .shard(id, error) }
    self.init(id: id, replica: replica, directory: directory)
  }

  func countDiskWait(_ elapsed: TimeSpan) {
    if batchesInProgress > 0 { writeWait.nanoseconds += elapsed.nanoseconds }
    if readsInProgress > 0 { readWait.nanoseconds += elapsed.nanoseconds }
  }
}
