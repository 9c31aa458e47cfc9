internal import Core
internal import Journal
internal import Raft
internal import Shard

/// The work that a replica may begin in its next ticks. The shards of an event loop take turns at it.
public struct MaintenanceAllowance: Sendable {
  /// A snapshot needs memory for all of it. One at a time is enough for an event loop.
  public var mayBeginSnapshot: Bool
  /// Applying the retention can take milliseconds, so the shards of an event loop use different ticks.
  public var mayTrim: Bool
  /// Writing a segment again needs memory for all of it. One at a time is enough for an event loop.
  public var mayErase: Bool

  public init(mayBeginSnapshot: Bool = true, mayTrim: Bool = true, mayErase: Bool = true) {
    self.mayBeginSnapshot = mayBeginSnapshot
    self.mayTrim = mayTrim
    self.mayErase = mayErase
  }
}

/// The regular work on the log of one replica: snapshots, erasing, retention, the removal of topics, and the shutdown.
final class ReplicaMaintenance {
  /// The minimum time between two passes over the topics for expired current values.
  private static var expiryInterval: TimeSpan { .seconds(5) }
  /// Enough to close a segment and write a large snapshot.
  private static var hurryTime: TimeSpan { .seconds(30) }

  private let settings: ReplicaSettings
  private let store: ReplicaStore
  private let transfers: ReplicaTransfers
  var eraser: Eraser
  var allowance = MaintenanceAllowance()
  /// The disk had no space for the term and vote. The next tick writes them again.
  var needsHardStateSave = false
  var isClosing = false
  /// As the leader: whether a command that visits whole tables is not applied yet.
  var hasProposedSweep = false
  /// As the leader: whether the last search has left topics whose time to live has passed.
  var hasMoreExpiredTopics = false
  private var hasClosed = false
  private var lastTrimAt: Instant
  private var hurriesUntil = Instant.zero
  /// Since the shard was opened, topics without messages at or after this offset were removed from the state.
  private var sweptBefore = Offset.zero
  /// When the last pass over the topics began.
  private var sweptAt = Instant.zero

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, _ transfers: ReplicaTransfers, at now: Instant) {
    self.settings = settings
    self.store = store
    self.transfers = transfers
    eraser = Eraser(store)
    lastTrimAt = now
  }

  /// Does the work of one tick. Returns whether it has applied the retention, which is also the time for the upkeep of
  /// a leader. Without `expiry`, nothing is deleted.
  func run(
    _ group: inout RaftGroup, diskLevel: DiskLevel, at now: Instant, expiringAt expiry: WallTime?,
    into output: inout ReplicaOutput
  ) -> Bool {
    eraser.awaitsSnapshot = false
    if exchange(&needsHardStateSave, with: false) { store.log.saveHardState(group.hardState, into: &output.disk) }
    // A log that cannot grow needs its maintenance most, but a shutdown must not wait for it.
    let isWritable = store.log.isAccepting || (store.log.isFull && !isClosing)
    guard isWritable, !transfers.isInstalling, !store.isBackfilling else {
      finishClosing(into: &output)
      return false
    }
    if allowance.mayBeginSnapshot, store.births.isEmpty,
      store.snapshots.isDue(at: now, store.retention, isSending: group.isSendingSnapshot)
    {
      beginSnapshot(group, at: now)
    }
    if !store.snapshots.isIdle { writeFinishedSnapshot(into: &output.disk) }
    if diskLevel != .ample { store.removeFallbackSnapshot(into: &output.disk) }
    if isClosing {
      continueClosing(group, at: now, into: &output)
      return false
    }
    if store.births.isEmpty,
      let plan = eraser.nextRead(
        maximumBytes: settings.examinedBytesPerErasure, mayBegin: allowance.mayErase, at: now, into: &output.disk)
    {
      transfers.read(plan, for: .erasure, into: &output)
    }
    // The snapshot may not fit until another shard has erased.
    if diskLevel != .ample { eraser.awaitsSnapshot = false }
    guard allowance.mayTrim, now - lastTrimAt >= settings.trimEvery else { return false }
    lastTrimAt = now
    store.updateRetention(undivided: eraser.undivided, disk: diskLevel)
    eraser.measureBookkeeping(settings)
    if let expiry, store.births.allowsTrimming(at: diskLevel) {
      trim(at: expiry, isUrgent: diskLevel != .ample || now < hurriesUntil, into: &output.disk)
    }
    if store.beforeFirst > group.base.offset { group.compacted(upTo: store.beforeFirst) }
    return true
  }

  private func trim(at time: WallTime, isUrgent: Bool, into output: inout JournalOutput) {
    let retention = store.retention
    // Entries that no snapshot contains are needed at the next start.
    store.log.trim(at: time, retention, keepFrom: store.snapshots.lastOffset.next, into: &output)
    guard isUrgent, store.log.exceeds(retention, at: time) else { return }
    if store.log.trimAwaitsSnapshot(at: time, retention) {
      store.snapshots.isWanted = true
    } else {
      store.removeFallbackSnapshot(into: &output)
    }
  }

  /// The operator has lowered the retention, and expects its effect now, not after the next two snapshots.
  func hurry(at now: Instant) { hurriesUntil = now + Self.hurryTime }

  private func beginSnapshot(_ group: borrowing RaftGroup, at now: Instant) {
    let outline = group.logMetadata(at: store.committed)
    let prepare = store.stateBytes > store.largestStateInTurn ? settings.prepareSnapshot : nil
    let snapshot = store.compute { [state = store.state, lastSize = store.log.snapshotBytes] in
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

  /// As the leader: the command that removes expired current values and topics without messages, so that all replicas
  /// remove the same ones.
  func sweepCommand(at now: Instant, wall: WallTime) -> ShardCommand? {
    guard store.state.topicMemory > 0, !store.state.isForgetting, !hasProposedSweep else { return nil }
    // If retention has deleted only maintenance entries since the newest message, another pass would find nothing, and
    // its entry would cause the next pass.
    let wasTrimmed = store.log.first > max(sweptBefore, Offset(1)) && sweptBefore <= store.newestMessage
    if wasTrimmed {
      sweptBefore = store.log.first
    } else {
      guard now - sweptAt >= ReplicaMaintenance.expiryInterval, store.state.findsExpiredValue(at: wall) else {
        return nil
      }
    }
    sweptAt = now
    return .forgetTopics(before: sweptBefore)
  }

  /// As the leader: whether an idle shard needs an empty entry, once per retention time. The last messages are after
  /// the older of the two snapshots and would never expire. The empty entry makes the next snapshot possible.
  /// It also moves the time by which followers delete, so they need it even if the leader has nothing left.
  func needsEmptyEntry(at wall: WallTime, hasFollowers: Bool) -> Bool {
    guard store.queue.isEmpty, store.snapshots.isIdle, store.snapshots.entriesSince == 0, store.committed > .zero else {
      return false
    }
    let last = store.snapshots.lastOffset
    guard hasFollowers || (store.log.first <= last && store.snapshots.olderOffset < last) else { return false }
    return wall.milliseconds - store.state.time.milliseconds >= store.retention.ageMilliseconds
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
    guard isClosing, !hasClosed else { return }
    hasClosed = true
    output.facts.append(.closed)
  }
}
