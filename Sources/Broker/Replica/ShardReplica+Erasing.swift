internal import Core
internal import Journal
internal import Raft
internal import Shard

/// The progress of erasing deleted messages from the disk of one replica.
struct Erasure: ~Copyable {
  /// The number of commands that were handled, see `Deletions`.
  var commands: UInt64 = 0
  /// Where deleted messages may still be.
  var range: ClosedRange<Offset>?
  /// The new version of the segment that is being examined.
  var replacement: SegmentReplacement?
  var isReading = false
  /// The disk was full.
  var pausedUntil = Instant.zero
  /// As the leader: when the last command, or an entry after it, was written.
  var requestedAt: Instant?
  /// The number of entries to write after the command, see `entriesAfterCommand`. Followers know it too, because the leader can change.
  var remainingEntries = 0

  /// An offset at or after the newest command, and when it was applied. Earlier snapshots contain what was deleted, and the journal may need all
  /// entries after them when it is opened.
  var command = (offset: Offset.zero, appliedAt: Instant.zero)
}

/// Releases the disk space of deleted messages.
///
/// ```
///   the leader: all replicas have the deleted messages ─▶ command `eraseDeleted`
///   each replica: wait for two snapshots ─▶ read one segment after the other ─▶ write it again without these messages
/// ```
///
/// A replica that joins later receives a snapshot, and then `erased` entries instead of the messages. A replica that was removed from the shard and
/// returns with an old log cannot apply such an entry, and starts over.
extension ShardReplica {
  /// Each replica needs two snapshots after the command, and a snapshot needs a new entry. In an idle shard, the leader writes these entries.
  private static var entriesAfterCommand: Int { 3 }
  /// The time between two of these entries, and before a lost command is repeated.
  private static var repetition: TimeSpan { .seconds(5) }
  private static var pauseAfterFullDisk: TimeSpan { .seconds(10) }
  /// A replica that has started late gets no such entries. After this time, it continues with one snapshot.
  private static var patience: TimeSpan { .seconds(30) }

  /// As the leader, allows all replicas to erase what was deleted, if that is worth the work.
  func allowErasing(wall: WallTime, into output: inout ReplicaOutput) {
    if let requestedAt = erasure.requestedAt, clock - requestedAt < ShardReplica.repetition { return }
    if erasure.remainingEntries > 0, appendRefusal == nil {
      erasure.remainingEntries -= 1
      erasure.requestedAt = clock
      appendNonMessage(.noOp, body: ByteBuffer(), [], wall: wall, into: &output)
    }
    guard let waiting = state.deletions.waiting, erasure.range == nil, isOnAllWritableDisks(waiting.last) else { return }
    let isLarge = waiting.bytes >= max(settings.smallestErasure, log.retainedBytes / 8, snapshots.lastSize)
    guard isSpaceNeeded || isLarge || wall.milliseconds - waiting.since.milliseconds >= settings.eraseAfter.milliseconds else { return }
    erasure.requestedAt = clock
    commandBatch.add(.eraseDeleted(upTo: waiting.last, bytes: waiting.bytes))
    appendCommands(wall: wall, into: &output)
  }

  /// Examines the next part of the log.
  func maintainErasure(into output: inout ReplicaOutput) {
    let deletions = state.deletions
    if deletions.commands != erasure.commands, let erasable = deletions.erasable {
      // After a restart it is unknown how much was erased.
      let isNext = deletions.commands == erasure.commands + 1
      let first = isNext ? min(erasable.lowerBound, erasure.range?.lowerBound ?? erasable.lowerBound) : Offset(1)
      erasure.range = first...erasable.upperBound
      erasure.commands = deletions.commands
      erasure.command = (committed, clock)
      erasure.remainingEntries = ShardReplica.entriesAfterCommand
    }
    guard let range = erasure.range, !erasure.isReading, clock >= erasure.pausedUntil else { return }
    log.closeActiveSegment(ifStartsBy: range.upperBound, into: &output.disk)
    guard snapshots.olderOffset >= erasure.command.offset else {
      if snapshots.canBegin {
        wantsSnapshot = true
      } else if snapshots.isIdle, clock - erasure.command.appliedAt >= ShardReplica.patience {
        removeFallbackSnapshot(into: &output)
      }
      return
    }
    if erasure.replacement == nil {
      guard mayErase, log.isFinal(upTo: range.upperBound, committed: committed) else { return }
      erasure.replacement = log.replacement(forEntriesIn: range)
    }
    guard let next = erasure.replacement?.next else {
      if !log.isReplacingSegment { erasure.range = nil }
      return
    }
    guard let plan = log.plan(from: next, maximumBytes: settings.examinedBytesPerErasure) else {
      erasure.replacement = nil // Retention has deleted the segment.
      return
    }
    erasure.isReading = true
    read(plan, for: .erasure(cuts: log.counters.cuts), into: &output)
  }

  /// Handles entries that were read. Nil means that they could not be read, and are read again later.
  func eraseDeletedMessages(of entries: ReadEntries?, into output: inout ReplicaOutput) {
    erasure.isReading = false
    guard var new = erasure.replacement.take(), let entries, let range = erasure.range else { return }
    entries.bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) {
        if entry.kind == .erased || (entry.offset <= range.upperBound && !state.needsOnDisk(entry)) { new.erase(entry) } else { new.keep(entry) }
      }
    }
    guard new.isComplete else {
      erasure.replacement = consume new
      return
    }
    erasure.range = new.last < range.upperBound ? new.last.next...range.upperBound : nil
    if new.savedBytes > 0 { log.replace(with: new, into: &output.disk) }
  }

  /// Handles a full disk.
  func eraseLater(from first: Offset) {
    guard let last = state.deletions.erasable?.upperBound, first <= last else { return }
    erasure.range = min(first, erasure.range?.lowerBound ?? first)...last
    erasure.pausedUntil = clock + ShardReplica.pauseAfterFullDisk
  }
}
