public import Core
internal import Journal
internal import Raft
internal import Shard

/// Which maintenance a replica may start in its next ticks. The shards of an event loop take turns, so that they do not
/// all do expensive work at once.
public struct MaintenanceAllowance: Sendable {
  /// A snapshot needs memory for all of it. One at a time is enough for an event loop.
  public var mayBeginSnapshot: Bool
  /// Applying the retention can take milliseconds, so the shards of an event loop use different ticks.
  public var mayTrim: Bool
  /// Writing a segment again needs memory for all of it. One at a time is enough for an event loop.
  public var mayErase: Bool
  /// The first offset that the slowest shard of a split has yet to rewrite. The shards of a split share their segment
  /// files, and a file is freed only when every shard has rewritten its own part. So the shards move through the log in
  /// step. That needs little extra space, and all but the first shard find the file in the page cache.
  public var firstUndivided: Offset?

  public init(mayBeginSnapshot: Bool = true, mayTrim: Bool = true, mayErase: Bool = true) {
    self.mayBeginSnapshot = mayBeginSnapshot
    self.mayTrim = mayTrim
    self.mayErase = mayErase
  }
}

/// The regular work on the log of one replica: snapshots, erasing, retention, and the shutdown.
final class ReplicaMaintenance {
  /// How long a replica waits for a new entry that allows another snapshot, or for the other shards of a split to catch
  /// up.
  private static var longestWait: TimeSpan { .seconds(30) }
  /// A segment is closed at 1/8 of the log's size limit or age limit, so that retention frees space in small steps.
  private static var segmentsPerLimit: Int { 8 }

  private let settings: ReplicaSettings
  private let store: ReplicaStore
  private let transfers: ReplicaTransfers
  private(set) var eraser: Eraser
  let indexer: Indexer
  var allowance = MaintenanceAllowance()
  /// The disk had no space for the term and vote. The next tick writes them again.
  var needsHardStateSave = false
  /// Whether the commands of clients must wait, because erasing is far behind and bookkeeping entries fill at least 75
  /// % of the log.
  private(set) var isFarBehind = false
  private var hasClosed = false
  private var lastTrimAt: Instant
  private var lastCleaningAt: Instant
  private var diskLevel = DiskLevel.ample
  private var backup: BackupWait?
  /// The offset that both snapshots must reach, so that space can be freed.
  private var awaitedSnapshot: Offset?
  /// Since when `awaitedSnapshot` has waited for a new entry, and the committed offset at that time.
  private var idle: (since: Instant, committed: Offset)?
  private var waitsForHeirsSince: Instant?

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, _ transfers: ReplicaTransfers, seed: UInt64, at now: Instant)
  {
    self.settings = settings
    self.store = store
    self.transfers = transfers
    eraser = Eraser(store, settings)
    indexer = Indexer(settings, store, seed: seed)
    lastTrimAt = now
    lastCleaningAt = now
  }

  /// Does the work of one tick. Returns whether it has applied the retention, which is also the time for the upkeep of
  /// a leader. `keepFrom` returns the oldest entry that the retention needs.
  func run(
    _ group: inout RaftGroup, space: ShardSpace, at now: Instant, wall: WallTime, keepFrom: () -> Offset,
    into output: inout ReplicaOutput
  ) -> Bool {
    diskLevel = space.disk.level
    backup = BackupWait(store, eraser, space, longest: settings.eraseAfter, at: wall)
    if exchange(&needsHardStateSave, with: false) { store.log.saveHardState(group.hardState, into: &output.disk) }
    guard mayChangeFiles else {
      finishClosing(into: &output)
      return false
    }
    if allowance.mayBeginSnapshot, store.births.isEmpty,
      store.snapshots.isDue(at: now, isSending: group.isSendingSnapshot)
    {
      beginSnapshot(group, at: now)
    }
    if !store.snapshots.isIdle { writeFinishedSnapshot(into: &output.disk) }
    if diskLevel != .ample { store.removeFallbackSnapshot(into: &output.disk) }
    if store.isClosing {
      continueClosing(group, at: now, into: &output)
      return false
    }
    let isTrimming = allowance.mayTrim && now - lastTrimAt >= settings.trimEvery
    if isTrimming {
      lastTrimAt = now
      isFarBehind = eraser.isFarBehind
      if !store.isSharedWithNewShard {
        freeSpace(before: min(keepFrom(), firstKeptForBackup), at: now, wall: wall, into: &output.disk)
      }
      if store.beforeFirst > group.base.offset { group.compacted(upTo: store.beforeFirst) }
    }
    // This comes after trimming, because the journal trims nothing while it replaces a segment.
    continueErasing(at: now, into: &output)
    hastenSnapshots(at: now, into: &output.disk)
    return isTrimming
  }

  private var firstKeptForBackup: Offset {
    guard let backup else { return Offset(.max) }
    return (store.log.closedSegments(before: Offset(.max)).first { backup.keeps($0) } ?? store.log.activeSegment).first
  }

  /// Maintenance continues on a full disk, because only it can free space. During a shutdown it does not: the last
  /// snapshot might never fit.
  private var mayChangeFiles: Bool {
    (store.log.isAccepting || (store.log.isFull && !store.isClosing)) && !transfers.isInstalling && !store.isBackfilling
  }

  /// Continues erasing. Also call this when a read or a new segment completes: one step per tick cannot keep up with a
  /// flood of writes.
  func continueErasing(at now: Instant, into output: inout ReplicaOutput) {
    guard mayChangeFiles, !store.isClosing else { return }
    // An unborn child needs the segments as they are. It may wait for space that the other shards must erase.
    guard store.births.isEmpty else { return eraser.abandonPass() }
    let mayBegin = allowance.mayErase && !eraser.isErasing && !waitsForOtherHeirs(at: now)
    eraser.readNext(
      from: transfers, mayBegin: mayBegin, isSpaceNeeded: diskLevel != .ample, backup: backup, at: now, into: &output)
  }

  /// Whether indexing may change files. It may not while a split waits to create its child from them.
  private var mayIndex: Bool { mayChangeFiles && !store.isClosing && store.births.isEmpty }

  func continueIndexing(maximumBytes: Int, at now: Instant, into output: inout ReplicaOutput) -> Bool {
    let hasSpace = diskLevel == .ample && store.log.isAccepting
    return mayIndex && indexer.begin(maximumBytes: maximumBytes, hasSpace: hasSpace, at: now, into: &output)
  }

  var indexObstacle: ReplicaStatus.IndexObstacle? {
    if diskLevel != .ample || store.log.isFull { return .noSpace }
    return indexer.hasFailed || !store.log.isAccepting ? .diskError : nil
  }

  func finishIndexing(isParticipating: Bool, into output: inout JournalOutput) {
    indexer.finish(mayChangeFiles: isParticipating && mayIndex, into: &output)
  }

  private func waitsForOtherHeirs(at now: Instant) -> Bool {
    let isAhead = allowance.firstUndivided.flatMap { slowest in eraser.firstUndivided.map { $0 > slowest } } == true
    let since = waitsForHeirsSince ?? now
    waitsForHeirsSince = isAhead && now - since < Self.longestWait ? since : nil
    return waitsForHeirsSince != nil
  }

  /// Deletes the segments in which everything has expired, and decides whether the others are cleaned.
  private func freeSpace(before keepFrom: Offset, at now: Instant, wall: WallTime, into output: inout JournalOutput) {
    let (rules, active) = (store.rules, store.log.activeSegment)
    let isLarge = active.bytes >= max(settings.smallestErasure, rules.totalBytes / Self.segmentsPerLimit)
    let isOld =
      active.bytes > 0 && store.state.expiry.expiredUpTo >= active.first
      && wall.milliseconds - active.firstTime.milliseconds >= rules.longestAgeMilliseconds
        / Int64(Self.segmentsPerLimit)
    if isLarge || isOld { store.log.closeActiveSegment(ifStartsBy: active.first, into: &output) }
    // Entries that no snapshot contains are needed at the next start.
    store.log.trim(before: min(keepFrom, store.snapshots.lastOffset.next), into: &output)

    if awaitedSnapshot.map({ $0 <= store.snapshots.olderOffset }) == true { awaitedSnapshot = nil }
    // Expired segments can be deleted only when both snapshots are past them. With a large state, writing snapshots
    // early can cost far more than it frees. So they are written early only if the expired segments are at least as
    // large as a snapshot.
    let snapshotBytes =
      store.log.snapshotBytes > settings.smallestErasure && diskLevel == .ample ? store.log.snapshotBytes : 0
    let expired = store.log.closedSegments(before: keepFrom)
    if let last = expired.last?.last, expired.reduce(0, { $0 + $1.bytes }) >= snapshotBytes {
      awaitedSnapshot = awaitedSnapshot ?? last
    }

    guard let kept = store.state.expiry.bytes else { return }
    let garbage = store.log.erasableBytes - kept
    let isUrgent = diskLevel != .ample || now - lastCleaningAt >= settings.eraseAfter
    let enough = max(
      settings.smallestErasure, isUrgent ? 0 : max(min(settings.garbageBytes, rules.totalBytes / 4), kept / 8),
      snapshotBytes)
    guard garbage >= enough else { return }
    eraser.isCleaning = true
    lastCleaningAt = now
    // A segment is cleaned as a whole, so all of it waits, even if the snapshots lack only its last entry.
    let waiting = store.log.closedSegments(before: store.snapshots.olderOffset.next).last?.last.next ?? store.log.first
    guard awaitedSnapshot == nil, store.log.bytes(from: waiting) >= enough else { return }
    store.log.closeActiveSegment(ifStartsBy: store.committed, into: &output)
    awaitedSnapshot = store.committed
  }

  /// Brings both snapshots beyond the entries that wait to be removed. Two snapshots cannot have the same offset, so an
  /// idle shard needs a new entry for the second. If no leader writes one, the replica gives up its older snapshot.
  private func hastenSnapshots(at now: Instant, into output: inout JournalOutput) {
    let awaited = max(eraser.awaitedSnapshot ?? .zero, awaitedSnapshot ?? .zero)
    guard awaited > store.snapshots.olderOffset, store.snapshots.isIdle else { return idle = nil }
    guard !store.snapshots.canBegin else {
      // After planned splits, all shards erase at once. They take turns, because on a slow disk their snapshots
      // together would delay every publish.
      if allowance.mayErase { store.snapshots.isWanted = true }
      return idle = nil
    }
    if idle?.committed != store.committed { idle = (now, store.committed) }
    if let idle, now - idle.since >= Self.longestWait { store.removeFallbackSnapshot(into: &output) }
  }

  /// Whether the other shards of the event loop must wait. A snapshot may not fit until another shard has erased.
  var isErasing: Bool {
    eraser.isErasing
      || (eraser.awaitedSnapshot != nil && diskLevel == .ample && (store.snapshots.isWanted || !store.snapshots.isIdle))
  }

  /// As the leader: whether an idle shard needs an entry, so that it can take the snapshot that frees space.
  func needsEmptyEntry(at now: Instant) -> Bool {
    store.queue.isEmpty && idle.map { $0.committed == store.committed && now - $0.since >= settings.trimEvery } == true
  }

  /// Restarts erasing after the log or the state was replaced.
  func restart() {
    eraser = Eraser(store, settings)
    awaitedSnapshot = nil
  }

  private func beginSnapshot(_ group: borrowing RaftGroup, at now: Instant) {
    precondition(store.births.isEmpty, "after a crash, a snapshot beyond the split would hide the unborn child")
    precondition(!store.isBackfilling, "a snapshot must not be newer than its log")
    let outline = group.logMetadata(at: store.committed)
    let prepare = store.stateBytes > store.largestStateInTurn ? settings.prepareSnapshot : nil
    let snapshot = store.compute { [state = store.state.copyForSnapshot, lastSize = store.log.snapshotBytes] in
      let snapshot = Snapshot(offset: state.applied, body: ReplicaSnapshot.encode(outline, state, lastSize: lastSize))
      prepare?(snapshot)
      return snapshot
    }
    store.snapshots.begin(snapshot, of: store.committed, at: now)
  }

  private func writeFinishedSnapshot(into output: inout JournalOutput) {
    if let snapshot = store.snapshots.removeFinished(durable: store.log.durable) {
      store.log.writeSnapshot(snapshot, into: &output)
    }
  }

  private func continueClosing(_ group: borrowing RaftGroup, at now: Instant, into output: inout ReplicaOutput) {
    // Without the other replicas, the outcome of the waiting requests may never be known.
    if !store.queue.isEmpty, store.isOnlyReplica(of: group) { return }
    guard store.log.durable == store.lastAppended, store.snapshots.isIdle, !hasClosed else { return }
    if store.committed > store.snapshots.lastOffset, store.snapshots.entriesSince > 0, store.births.isEmpty {
      beginSnapshot(group, at: now)
      return writeFinishedSnapshot(into: &output.disk)
    }
    // Passes a later time, so that the journal writes down how far it is durable, as it does when it is idle.
    store.log.tick(at: now + .seconds(60), into: &output.disk)
    finishClosing(into: &output)
  }

  /// Reports the end of the shutdown, if one has begun.
  func finishClosing(into output: inout ReplicaOutput) {
    guard store.isClosing, !hasClosed else { return }
    hasClosed = true
    output.facts.append(.closed)
  }
}
