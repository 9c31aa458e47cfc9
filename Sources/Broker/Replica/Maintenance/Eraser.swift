internal import Core
internal import Journal
internal import Shard

/// Rewrites closed segments without the entries that nobody can read any more. This is the compaction of the log.
///
/// Deleted messages and the other half of a split must leave the disk, whatever that costs. The leader decides when:
///
/// ```
///   command `eraseDeleted` ─▶ each replica: wait for two snapshots ─▶ write each segment of the range again
/// ```
///
/// A replica that knows which topics were deleted looks them up in the index by topic, and skips the segments that
/// contain none of them. But commands contain names too: the owner and the filter `users/ann/#` of a deleted consumer,
/// or a will. A deleted topic does not tell which commands are affected, so every command that can contain a name is
/// erased. Later deletions find no such command in that segment.
///
/// Expired messages and bookkeeping only waste space, so each replica cleans them up by itself, and only where that
/// pays. It rewrites a segment if that frees at least half of the segment. So it writes no more than it frees, and the
/// log is at most twice as large as its messages. If very little remains of a segment, it is joined with the segments
/// before it.
///
/// Both kinds of rewriting wait for the continuous backup; see `BackupWait`.
///
/// Nobody waits for a replica that is down. When it returns, it takes the leader's state instead of the erased entries.
final class Eraser {
  private static var pauseAfterFailure: TimeSpan { .seconds(10) }
  /// Joining segments may write this many bytes, or 25 % of the bytes that the cleaning frees.
  private static var smallestJoin: Int { 64 << 10 }
  /// From this many bytes of bookkeeping on, the leader can refuse the commands of clients, because they arrive faster
  /// than it can erase them; see `isFarBehind`.
  private static var mostBookkeeping: Int { 128 << 20 }
  /// The pace of erasing deleted messages, so that the disk has time for publishes.
  private static var bytesPerSecond: Int { 16 << 20 }
  /// One record of a deleted topic decides. The others are commands, or have names whose hashes collide.
  private static var recordsPerSearch: Int { 64 }

  /// The write-ahead log keeps a copy of each write for up to 40 s.
  private static var timeInWriteAheadLog: TimeSpan { .seconds(45) }

  private enum Purpose { case searching, erasing, cleaning, surveying }

  /// The segments that are being read.
  private struct Pass {
    let purpose: Purpose
    let first: Offset
    let last: Offset
    var next: Offset
    var survey = SegmentSurvey()
    /// The offset of the newest state that has decided which entries are kept.
    var decidedAt = Offset.zero
  }

  private let store: ReplicaStore
  private let settings: ReplicaSettings
  /// The number of commands that were handled, see `Deletions`.
  private var commands: UInt64
  /// The newest deletion that the handled commands cover.
  private var erasableUpTo: Offset
  /// Where deleted messages may still be.
  private var range: ClosedRange<Offset>?
  /// The records that must be erased from `range`; nil if they are unknown.
  private var deleted: DeletedRecords?
  /// The times of the oldest deletion in `range`, and of the oldest one that waits for a command. Nil if unknown, because
  /// the state forgets the time with the command.
  private var deletedSince: (inRange: WallTime?, waiting: WallTime?) = (nil, nil)
  /// An offset at or after the newest command. Earlier snapshots contain what was deleted, and the journal may need all
  /// entries after them when it is opened.
  private var commandOffset: Offset
  private var pass: Pass?
  private var replacement: SegmentReplacement?
  private var reading: ReadTicket?
  /// The disk was full, or could not be read.
  private var pausedUntil = Instant.zero
  /// The bytes erased since the last pause, and when that pause ends.
  private var pace = (bytes: 0, restsUntil: Instant.zero)
  /// By the first offset of the segment, and valid for these rules. For lookups only.
  private var surveys: [Offset: SegmentSurvey] = [:]
  private var surveyedRules = RetentionRules()
  /// Where the last pass for deleted messages began, until the disk has its result.
  private var erasedFrom: Offset?
  /// When the write-ahead log no longer has anything from before the newest command.
  private var leavesWriteAheadLogAt = Instant.zero
  /// Set when there is enough to clean, until no segment is worth it.
  var isCleaning = false

  init(_ store: ReplicaStore, _ settings: ReplicaSettings) {
    self.store = store
    self.settings = settings
    let saved = store.log.progress
    commands = saved.erasures
    erasableUpTo = saved.erasableUpTo
    commandOffset = store.committed
    if saved.erasures > 0, saved.nextToErase <= saved.erasableUpTo { range = saved.nextToErase...saved.erasableUpTo }
  }

  /// Whether the other shards of the event loop must wait, because a new segment needs memory for all of it.
  var isErasing: Bool { pass != nil || store.log.isReplacingSegment }

  /// Whether data that the commands so far allow to be erased can still be on the disk.
  func isPending(at now: Instant) -> Bool {
    store.state.deletions.commands != commands || range != nil || now < leavesWriteAheadLogAt
      || (erasedFrom != nil && store.log.isReplacingSegment)
  }

  /// The offset that both snapshots must have passed before erasing can go on; nil if it does not wait for that.
  var awaitedSnapshot: Offset? { range != nil && store.snapshots.olderOffset < commandOffset ? commandOffset : nil }

  var isFarBehind: Bool { store.log.bookkeepingBytes >= bookkeepingLimit }
  var isNearlyFarBehind: Bool { store.log.bookkeepingBytes >= bookkeepingLimit / 4 * 3 }

  /// Commands that have built a large state are no flood: 200 MB of sessions need 200 MB of commands. And cleaning does
  /// not even begin until it frees as much as a snapshot costs, so with a lower limit, refusals would never end.
  private var bookkeepingLimit: Int {
    max(Self.mostBookkeeping, store.log.retainedBytes / 4 * 3, 3 * store.stateBytes)
  }

  /// Where the log may still have the messages of other shards.
  var firstUndivided: Offset? {
    let first = max(store.log.first, store.state.keepsOtherHalf ? .zero : range?.lowerBound ?? Offset(.max))
    return first <= store.state.visibility.sharedUpTo ? first : nil
  }

  /// As the leader: the command that lets all replicas erase what was deleted, if that is worth the work.
  func request(isSpaceNeeded: Bool, wall: WallTime) -> ShardCommand? {
    guard !store.isSharedWithNewShard else { return nil }
    // The leader waits for all planned splits, so that several splits rewrite the log only once.
    if store.state.keepsOtherHalf {
      guard store.cluster.isSplitting(store.map) else {
        return .eraseDeleted(upTo: store.state.visibility.sharedUpTo, bytes: 0)
      }
    }
    guard range == nil, let waiting = store.state.deletions.waiting else { return nil }
    let isLarge = waiting.bytes >= max(settings.smallestErasure, store.log.retainedBytes / 8, store.snapshots.lastSize)
    guard isSpaceNeeded || isLarge || wall.milliseconds - waiting.since.milliseconds >= settings.eraseAfter.milliseconds
    else { return nil }
    return .eraseDeleted(upTo: waiting.last, bytes: waiting.bytes)
  }

  /// Requests the next part of the log, if there is one. Pass its entries to `examine`.
  func readNext(
    from transfers: ReplicaTransfers, mayBegin: Bool, isSpaceNeeded: Bool, backup: BackupWait?, at now: Instant,
    into output: inout ReplicaOutput
  ) {
    noteCommands(at: now)
    deletedSince.waiting = store.state.deletions.waiting?.since
    saveProgress()
    if let pass, pass.next > pass.last { replaceSegments(of: pass, into: &output.disk) }
    guard reading == nil, now >= pausedUntil else { return }
    if let range { store.log.closeActiveSegment(ifStartsBy: range.upperBound, into: &output.disk) }
    if pass == nil, mayBegin, !store.log.isReplacingSegment {
      if range != nil, !mustRest(isSpaceNeeded: isSpaceNeeded, at: now) { beginErasing(after: backup) }
      if range == nil, isCleaning { beginCleaning(isSpaceNeeded: isSpaceNeeded, after: backup) }
    }
    guard let next = pass?.next, next <= (pass?.last ?? .zero) else { return }
    guard var plan = store.log.plan(from: next, maximumBytes: settings.examinedBytesPerErasure) else {
      return abandonPass() // Retention has deleted the segment.
    }
    if pass?.purpose == .searching, let deleted {
      plan = store.log.narrow(
        plan, to: deleted.topics + [TopicHasher.commands], committed: store.committed,
        maximumBytes: settings.readChunkBytes,
        maximumRecords: Self.recordsPerSearch)
    }
    reading = transfers.read(plan, for: .erasure, into: &output)
  }

  /// Progress is saved only when the disk has everything that `range` no longer includes, because replacing a segment
  /// can still fail.
  private func saveProgress() {
    guard commands > 0, awaitedSnapshot == nil, !store.log.isReplacingSegment else { return }
    var progress = store.log.progress
    (progress.erasures, progress.erasableUpTo) = (commands, erasableUpTo)
    progress.nextToErase = range?.lowerBound ?? erasableUpTo.next
    store.log.note(progress)
  }

  /// Erasing does not pause while clients may be refused, or while the two halves of a split wait for each other.
  private func mustRest(isSpaceNeeded: Bool, at now: Instant) -> Bool {
    if pace.bytes >= settings.erasedBytesPerRest {
      pace = (0, now + .milliseconds(pace.bytes * 1000 / Self.bytesPerSecond))
    }
    return now < pace.restsUntil && !isSpaceNeeded && !isFarBehind && firstUndivided == nil
  }

  private func noteCommands(at now: Instant) {
    let deletions = store.state.deletions
    guard deletions.commands != commands, let erasable = deletions.erasable else { return }
    let new = store.state.recentDeletions.remove(after: erasableUpTo, upTo: erasable.upperBound)
    deleted = range == nil ? new : new.flatMap { deleted?.adding($0) }
    if deletions.commands < commands { deleted = nil }
    if range == nil { deletedSince.inRange = deletedSince.waiting }
    // The state has only the range of its newest command.
    let isNext = deletions.commands == commands + 1
    range =
      (isNext ? min(erasable.lowerBound, range?.lowerBound ?? erasable.lowerBound) : Offset(1))...erasable.upperBound
    // It has kept entries that can be erased now.
    abandonPass()
    commands = deletions.commands
    erasableUpTo = erasable.upperBound
    commandOffset = store.committed
    leavesWriteAheadLogAt = now + Self.timeInWriteAheadLog
  }

  func abandonPass() {
    pass = nil
    replacement = nil
  }

  private func beginErasing(after backup: BackupWait?) {
    guard let range, awaitedSnapshot == nil, store.log.isFinal(upTo: range.upperBound, committed: store.committed)
    else {
      return
    }
    for segment in store.log.closedSegments(before: Offset(.max)) where range.overlaps(segment.first...segment.last) {
      // Nothing is deleted before it is written, so a restart cannot make the wait longer than was promised.
      let since = max(deletedSince.inRange ?? segment.firstTime, segment.firstTime)
      if backup?.keeps(segment, since: since) == true { return }
      let offsets = segment.first...segment.last
      guard let deleted, !deleted.hasOthers(in: offsets) else { return _ = begin(.erasing, offsets) }
      if deleted.topics.isEmpty, segment.bookkeepingBytes == 0 { continue }
      guard segment.bookkeepingBytes <= settings.examinedBytesPerErasure, store.log.isIndexed(segment.last) else {
        return _ = begin(.erasing, offsets)
      }
      return pass = Pass(purpose: .searching, first: segment.first, last: segment.last, next: segment.first)
    }
    self.range = nil
  }

  private func finishErasing(upTo last: Offset) {
    if let range { self.range = last < range.upperBound ? last.next...range.upperBound : nil }
  }

  /// The entries have all commands and all records of the deleted topics from their part of the segment, with or without an index.
  private func search(_ entries: ReadEntries, in pass: Pass) {
    var names = deleted.map { FilterSet($0.topics) } ?? FilterSet.everything
    let isFound = entries.bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) {
        if entry.kind == .record, names.matches(entry.topic) { return true }
        if entry.kind == .command, ShardCommand.mayHaveNames(entry.body) { return true }
      }
      return false
    }
    if isFound {
      _ = begin(.erasing, pass.first...pass.last)
    } else if entries.next.offset > pass.last {
      finishErasing(upTo: pass.last)
    } else {
      self.pass = Pass(purpose: .searching, first: pass.first, last: pass.last, next: entries.next.offset)
    }
  }

  private func beginCleaning(isSpaceNeeded: Bool, after backup: BackupWait?) {
    if !surveyedRules.hasSameLimits(as: store.state.expiry.rules) {
      (surveys, surveyedRules) = ([:], store.state.expiry.rules)
    }
    let (starts, oldest) = (store.state.expiry.starts, store.state.oldestNeeded)
    let segments = store.log.closedSegments(before: store.snapshots.olderOffset.next)
    if surveys.count > 2 * segments.count { surveys = surveys.filter { $0.key >= store.log.first } }
    // Trimming deletes the first segments without rewriting them. The two halves of a split share their segments until
    // they erase.
    let first = max(oldest, store.state.keepsOtherHalf ? store.state.visibility.sharedUpTo.next : .zero)
    for (index, segment) in segments.enumerated() where segment.last >= first {
      if backup?.keeps(segment) == true { break }
      guard let kept = surveys[segment.first]?.keptBytes(starts: starts) else {
        return pass = Pass(purpose: .surveying, first: segment.first, last: segment.last, next: segment.first)
      }
      let freed = segment.bytes - kept
      guard freed > 0, freed >= segment.bytes / (isSpaceNeeded ? 8 : 2) else { continue }
      var room = min(max(Self.smallestJoin, freed / 4), store.log.settings.segmentBytes - kept)
      let joined = segments[..<index].reversed().prefix {
        room -= $0.bytes
        return room >= 0 && $0.last >= first
      }
      _ = begin(.cleaning, (joined.last ?? segment).first...segment.last)
      return
    }
    isCleaning = false
  }

  private func begin(_ purpose: Purpose, _ offsets: ClosedRange<Offset>) -> Bool {
    guard let new = store.log.replacement(forEntriesIn: offsets, merging: purpose == .cleaning) else { return false }
    pass = Pass(purpose: purpose, first: new.first, last: new.last, next: new.next)
    replacement = consume new
    return true
  }

  /// Handles entries that were read. Nil means that they could not be read, and are read again later.
  func examine(_ entries: ReadEntries?, of ticket: ReadTicket, into output: inout JournalOutput) {
    // An earlier eraser may have asked for only some topics. A new segment must not be made of those.
    guard ticket == reading else { return }
    reading = nil
    guard var current = pass.take(), let entries, entries.first == current.next else { return abandonPass() }
    guard current.purpose != .searching else { return search(entries, in: current) }
    if current.purpose == .erasing { pace.bytes += entries.bytes.count }
    var new = replacement.take()
    let (state, snapshot) = (store.state, store.snapshots.olderOffset)
    current.survey.note(state.expiry.rules)
    entries.bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) {
        // An opening replays the entries after the older snapshot.
        if current.survey.add(entry, state) || (entry.offset > snapshot && entry.kind != .erased) {
          new?.keep(entry)
        } else {
          new?.erase(entry)
        }
      }
    }
    current.next = entries.next.offset
    current.decidedAt = state.applied
    pass = current
    replacement = consume new
    guard current.next > current.last else { return }
    // The rules can have changed meanwhile.
    if current.survey.isValid(under: state.expiry.rules), state.expiry.rules.hasSameLimits(as: surveyedRules),
      current.last <= snapshot
    {
      surveys[current.first] = current.survey
    }
    replaceSegments(of: current, into: &output)
  }

  /// Ends a pass that has read all its entries, unless the disk must catch up first.
  ///
  /// A restart rebuilds the state only up to the committed offset that is on the disk. A state from before the decision
  /// would not know that the erased messages are gone, and would let readers pass them without a gap. So that offset is
  /// saved first. A full disk cannot wait for its last entries, because they need the space that erasing frees.
  private func replaceSegments(of pass: Pass, into output: inout JournalOutput) {
    let freesSpace = (replacement?.savedBytes ?? 0) > 0
    let committed = store.log.isFull ? min(pass.decidedAt, store.log.durable) : pass.decidedAt
    guard !freesSpace || store.log.save(committed: committed, into: &output) else { return }
    self.pass = nil
    erasedFrom = pass.purpose == .erasing ? pass.first : nil
    if pass.purpose == .erasing { finishErasing(upTo: pass.last) }
    guard let complete = replacement.take() else { return }
    if freesSpace { store.log.replace(with: complete, into: &output) }
  }

  /// Handles a full disk.
  func retry(from first: Offset, at now: Instant) {
    surveys[first] = nil
    pause(at: now)
    guard erasedFrom == first, first <= erasableUpTo else { return }
    range = min(first, range?.lowerBound ?? first)...erasableUpTo
    // A newer command may have replaced the deletions that this segment was written for.
    deleted = nil
  }

  func pause(at now: Instant) { pausedUntil = now + Self.pauseAfterFailure }
}

extension ReplicaStore {
  /// Until a split is complete, the child may need its half from this log.
  var isSharedWithNewShard: Bool {
    !births.isEmpty || state.half.map { !map.hasCompleted(ShardID($0.map.count - 1)) } == true
  }
}
