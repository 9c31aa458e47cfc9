internal import Core
internal import Journal
internal import Shard

/// Releases the disk space of deleted messages, of the other half after a split, and of bookkeeping: the entries that
/// are not messages. Retention does not count those, so nothing else limits them.
///
/// ```
///   the leader: all replicas have the deleted messages ─▶ command `eraseDeleted`
///   each replica: wait for two snapshots ─▶ read one segment after the other ─▶ write it again without these messages
/// ```
///
/// A replica that joins later receives a snapshot, and then `erased` entries instead of the messages. A replica that
/// was removed from the shard and returns with an old log cannot apply such an entry, and starts over.
///
/// The leader waits for all replicas, because one that lacked the deleted messages could not continue its log from the
/// others.
final class Eraser {
  /// Each replica needs two snapshots after the command, and a snapshot needs a new entry. In an idle shard, the leader
  /// writes these entries.
  private static var entriesAfterCommand: Int { 3 }
  /// The time between two of these entries, and before a lost command is repeated.
  private static var repetition: TimeSpan { .seconds(5) }
  private static var pauseAfterFailure: TimeSpan { .seconds(10) }
  /// A replica that has started late gets no such entries. After this time, it continues with one snapshot.
  private static var patience: TimeSpan { .seconds(30) }

  /// A replica that lacks erased entries must copy the whole log. So the others wait for it, until they have this much
  /// bookkeeping in excess. At twice this size, and more than the messages have, the leader refuses the commands of
  /// clients: they come faster than it can erase them.
  private static var bookkeepingSlack: Int { 64 << 20 }

  private let store: ReplicaStore
  /// The number of commands that were handled, see `Deletions`.
  private var commands: UInt64 = 0
  /// Where deleted messages may still be.
  private var range: ClosedRange<Offset>?
  /// The new version of the segment that is being examined.
  private var replacement: SegmentReplacement?
  private var isReading = false
  /// The disk was full, or could not be read.
  private var pausedUntil = Instant.zero
  /// As the leader: when the last command, or an entry after it, was written.
  private var requestedAt: Instant?
  /// The number of entries to write after the command, see `entriesAfterCommand`. Followers know it too, because the
  /// leader can change.
  private var remainingEntries = 0

  /// An offset at or after the newest command, and when it was applied. Earlier snapshots contain what was deleted, and
  /// the journal may need all entries after them when it is opened.
  private var command = (offset: Offset.zero, appliedAt: Instant.zero)

  /// As the leader: the end of the log when it had enough bookkeeping for erasing. In a busy shard, the replicas never
  /// all have the newest entry.
  private var bookkeepingEnd: Offset?
  /// Whether the commands of clients must wait.
  private(set) var isOverwhelmed = false

  /// The other half of the split at `split` is erased up to `offset`.
  private var divided = (split: Offset.zero, offset: Offset.zero)

  init(_ store: ReplicaStore) { self.store = store }

  /// Where the log may still have the messages of other shards.
  var undivided: ClosedRange<Offset>? {
    let split = store.state.visibility.sharedUpTo
    let done = divided.split == split ? divided.offset : .zero
    return done < split ? done.next...split : nil
  }

  /// Whether the last tick has waited for a snapshot that is under way.
  var awaitsSnapshot = false

  /// Whether the other shards of the event loop must wait. After a plan of splits they all erase at once, and on a slow
  /// disk their snapshots together would hold up every publish.
  var isErasing: Bool { replacement != nil || awaitsSnapshot }

  /// As the leader: whether the last command, or the last entry after it, is long enough ago for another one.
  func mayRequest(at now: Instant) -> Bool { requestedAt.map { now - $0 >= Eraser.repetition } ?? true }

  var needsEmptyEntry: Bool { remainingEntries > 0 }

  func emptyEntryAppended(at now: Instant) {
    remainingEntries -= 1
    requestedAt = now
  }

  /// As the leader: the command that allows all replicas to erase what was deleted, if that is worth the work.
  /// `isReplicated` says whether all of them have the log up to an offset.
  func request(
    _ settings: ReplicaSettings, isSpaceNeeded: Bool, at now: Instant, wall: WallTime, isReplicated: (Offset) -> Bool
  ) -> ShardCommand? {
    // Until a split is complete, the child may need its half from this log.
    if let half = store.state.half, !store.map.hasCompleted(ShardID(half.map.count - 1)) { return nil }
    var command = requestForOtherHalf(isReplicated)
    if command == nil, range == nil {
      command =
        requestForDeletions(settings, isSpaceNeeded: isSpaceNeeded, wall: wall, isReplicated)
        ?? requestForBookkeeping(settings, isSpaceNeeded: isSpaceNeeded, isReplicated)
    }
    if command != nil {
      requestedAt = now
      bookkeepingEnd = nil
    }
    return command
  }

  /// It waits for the whole plan, so that several splits write the log only once.
  private func requestForOtherHalf(_ isReplicated: (Offset) -> Bool) -> ShardCommand? {
    let split = store.state.visibility.sharedUpTo
    guard store.state.keepsOtherHalf, !store.cluster.isSplitting(store.map), isReplicated(split) else { return nil }
    return .eraseDeleted(upTo: split, bytes: 0)
  }

  private func requestForDeletions(
    _ settings: ReplicaSettings, isSpaceNeeded: Bool, wall: WallTime, _ isReplicated: (Offset) -> Bool
  ) -> ShardCommand? {
    guard let waiting = store.state.deletions.waiting, isReplicated(waiting.last) else { return nil }
    let isLarge = waiting.bytes >= max(settings.smallestErasure, store.log.retainedBytes / 8, store.snapshots.lastSize)
    guard isSpaceNeeded || isLarge || wall.milliseconds - waiting.since.milliseconds >= settings.eraseAfter.milliseconds
    else { return nil }
    return .eraseDeleted(upTo: waiting.last, bytes: waiting.bytes)
  }

  private func requestForBookkeeping(_ settings: ReplicaSettings, isSpaceNeeded: Bool, _ isReplicated: (Offset) -> Bool)
    -> ShardCommand?
  {
    let excess = excessBookkeeping(settings)
    guard excess >= 0 || (isSpaceNeeded && store.log.bookkeepingBytes >= settings.smallestErasure) else {
      bookkeepingEnd = nil
      return nil
    }
    let end = bookkeepingEnd ?? store.committed
    bookkeepingEnd = end
    return isReplicated(end) || excess >= Eraser.bookkeepingSlack ? .eraseDeleted(upTo: end, bytes: 0) : nil
  }

  /// Erasing costs two snapshots, so it must release at least the size of one.
  private func excessBookkeeping(_ settings: ReplicaSettings) -> Int {
    let worthErasing = max(
      settings.smallestErasure, min(settings.bookkeepingBytes, store.retention.equalShare / 4), store.snapshots.lastSize
    )
    return store.log.bookkeepingBytes - worthErasing
  }

  /// Call this about once a second.
  func measureBookkeeping(_ settings: ReplicaSettings) {
    isOverwhelmed = excessBookkeeping(settings) >= max(2 * Eraser.bookkeepingSlack, store.log.retainedBytes / 2)
  }

  /// Returns the next part of the log to examine, if there is one. Pass its entries to `erase`.
  func nextRead(maximumBytes: Int, mayBegin: Bool, at now: Instant, into output: inout JournalOutput) -> ReadPlan? {
    let deletions = store.state.deletions
    if deletions.commands != commands, let erasable = deletions.erasable {
      // After a restart it is unknown how much was erased.
      let isNext = deletions.commands == commands + 1
      let first = isNext ? min(erasable.lowerBound, range?.lowerBound ?? erasable.lowerBound) : Offset(1)
      range = first...erasable.upperBound
      // It has kept entries that can be erased now.
      replacement = nil
      commands = deletions.commands
      command = (store.committed, now)
      remainingEntries = Eraser.entriesAfterCommand
    }
    noteDivided()
    guard let range, !isReading, now >= pausedUntil else { return nil }
    store.log.closeActiveSegment(ifStartsBy: range.upperBound, into: &output)
    guard store.snapshots.olderOffset >= command.offset else {
      guard mayBegin else { return nil }
      awaitsSnapshot = store.snapshots.canBegin || !store.snapshots.isIdle
      if store.snapshots.canBegin {
        store.snapshots.isWanted = true
      } else if store.snapshots.isIdle, now - command.appliedAt >= Eraser.patience {
        store.removeFallbackSnapshot(into: &output)
      }
      return nil
    }
    if replacement == nil {
      guard mayBegin, store.log.isFinal(upTo: range.upperBound, committed: store.committed) else { return nil }
      replacement = store.log.replacement(forEntriesIn: range)
    }
    guard let next = replacement?.next else {
      if !store.log.isReplacingSegment { self.range = nil }
      return nil
    }
    guard let plan = store.log.plan(from: next, maximumBytes: maximumBytes) else {
      replacement = nil // Retention has deleted the segment.
      return nil
    }
    isReading = true
    return plan
  }

  private func noteDivided() {
    guard let undivided, !store.state.keepsOtherHalf, !store.log.isReplacingSegment else { return }
    let next = max(undivided.lowerBound, range?.lowerBound ?? undivided.upperBound.next)
    divided = (undivided.upperBound, Offset(next.value - 1))
  }

  /// Handles entries that were read. Nil means that they could not be read, and are read again later.
  func erase(from entries: ReadEntries?, into output: inout JournalOutput) {
    isReading = false
    guard var new = replacement.take(), let entries, let range else { return }
    let state = store.state
    entries.bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) {
        if entry.kind == .erased || (entry.offset <= range.upperBound && !state.needsOnDisk(entry)) {
          new.erase(entry)
        } else {
          new.keep(entry)
        }
      }
    }
    guard new.isComplete else {
      replacement = consume new
      return
    }
    self.range = new.last < range.upperBound ? new.last.next...range.upperBound : nil
    if new.savedBytes > 0 { store.log.replace(with: new, into: &output) }
  }

  /// Handles a full disk.
  func retry(from first: Offset, at now: Instant) {
    guard let last = store.state.deletions.erasable?.upperBound, first <= last else { return }
    range = min(first, range?.lowerBound ?? first)...last
    pause(at: now)
  }

  func pause(at now: Instant) { pausedUntil = now + Eraser.pauseAfterFailure }
}
