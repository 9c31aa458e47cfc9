public import Core

/// Resetting the log: it is deleted and starts again, because it is damaged or because it is too far behind its leader.
///
/// The steps on disk, in this order: write a mark which makes all other files invalid; delete all files of the log and
/// all snapshots; write the term and vote, the snapshot and the first segment; write a mark with the new start of the
/// log. After a crash before the last step, `open` reports `unfinishedReset`, and the log must be reset again.
///
/// An unfinished reset would cost an intact replica its vote. So if the old log ends before `base` and there is space,
/// the snapshot is written before anything is deleted, and the first mark describes the new log. `open` completes the
/// reset if it finds the snapshot, and otherwise uses the old log.
extension JournalLog {
  /// Permanently deletes the whole log and starts a new one after `base`, with this term and vote and an optional
  /// snapshot.
  ///
  /// The snapshot can be above `base`. The log is then filled up to it. Without a snapshot that reaches `base`, the
  /// next opening finds the log damaged, unless `base` is 0.
  ///
  /// The fact `resetDone` reports that the new log is durable, and `resetFailed` that the disk is full. Append nothing
  /// before that. Resetting a damaged journal repairs it, but a failed journal cannot be reset. A snapshot that is
  /// being written fails. Read plans from before the reset are invalid, see `JournalCounters.cuts`.
  public mutating func reset(
    after base: Offset, snapshot: Snapshot?, hardState: HardState, freeBytes: Int = 0, into output: inout JournalOutput
  ) {
    precondition(failure == nil && !isResetting, "the journal has failed or is already being reset")
    precondition(snapshot.map { $0.offset >= base } ?? true, "the snapshot is below the start of the log")
    // If the old log reached the snapshot, a damaged mark would make the two look like one intact log.
    let keepsOldLog = damage == nil && next <= base && snapshot.map { $0.body.count < freeBytes / 2 } == true
    let removed = allFiles
    let stored = snapshot.map { StoredSnapshot($0) }
    discardLog(into: &output)
    startEmptyLog(after: base, snapshot: stored)
    // The marks that name the new log follow the write of this term and vote.
    promise = hardState.promise

    var begun = keepsOldLog ? DurableMark(of: self, sequence: 0) : DurableMark()
    begun.sequence = mark.sequence + 1
    begun.isResetting = true
    let whole = DurableMark(of: self, sequence: mark.sequence + 2)
    // Always write this file: the old one can contain a committed offset that the new log does not reach yet.
    let vote = [DiskOperation.replace(.hardState, header: HardStateFile.encode(hardState), body: Bytes())]
    let state =
      snapshot.map { [DiskOperation.replace(.snapshot($0.offset), header: $0.header, body: $0.body)] }
      ?? []
    // Two pending marks could both be damaged by a crash. This barrier waits for the earlier ones and changes nothing.
    var operations: [DiskOperation] = marksInFlight > 0 ? [.truncate(.mark, to: DurableMark.fileSize)] : []
    if keepsOldLog {
      operations += vote + begun.slotWrite + state
      operations += removed.filter { $0 != state[0].file }.map { .delete($0) }
    } else {
      operations += hasMark ? begun.slotWrite : begun.fileReplacement
      operations += removed.map { .delete($0) } + vote + state
    }
    operations.append(.create(segments[0].file, reserve: segments[0].reserved))
    operations += hasMark ? whole.slotWrite : whole.fileReplacement
    leftovers = removed + operations.map(\.file).filter { $0 != .mark && $0 != .hardState && !removed.contains($0) }
    emit(.reset(LogReset(base: base, snapshot: stored, mark: whole, replacesMark: !hasMark)), operations, into: &output)
  }

  mutating func finishReset(_ restart: LogReset, into output: inout JournalOutput) {
    isResetting = false
    damage = nil
    leftovers = []
    hasMark = true
    hasHardState = true
    mark = restart.mark
    // The other slot still records a reset in progress.
    markIsStale = true
    if let snapshot = restart.snapshot { snapshots = [snapshot] }
    output.facts.append(.resetDone(after: restart.base))
  }

  /// Handles a full disk. What was written stays, and the next attempt overwrites it with the same first mark.
  mutating func abandonReset(into output: inout JournalOutput) {
    isResetting = false
    output.facts.append(.resetFailed)
  }

  /// All files that exist, or that will exist when the pending batches are completed.
  private var allFiles: [JournalFileName] {
    var files = leftovers
    files += (segments + [replacement].compactMap(\.self)).flatMap(\.files)
    files += (snapshots.map(\.offset) + damagedSnapshots).map { .snapshot($0) }
    if let snapshotInFlight { files.append(.snapshot(snapshotInFlight.offset)) }
    if divergence != nil { files.append(.divergence) }
    var seen: Set<JournalFileName> = []
    return files.filter { seen.insert($0).inserted }
  }

  /// Removes the log from memory. Pending batches become obsolete, except those that save the term and vote.
  private mutating func discardLog(into output: inout JournalOutput) {
    pendingBatches.keep { batch in
      if case .hardState = batch.purpose { return true }
      batch.isObsolete = true
      return true
    }
    heldWrites.removeAll()
    undurableBytes = 0
    spaceRequest = nil
    if deniedSpace != nil { output.facts.append(.spaceAvailable) }
    deniedSpace = nil
    if let snapshotInFlight { output.facts.append(.snapshotFailed(snapshotInFlight.offset)) }
    snapshotInFlight = nil
    replacement = nil
    snapshots = []
    damagedSnapshots = []
    divergence = nil
    progress = UpkeepProgress()
    removedSegments += segments.count
    counters.cuts += 1
  }

  private mutating func startEmptyLog(after base: Offset, snapshot: StoredSnapshot?) {
    isResetting = true
    damage = .unfinishedReset
    var segment = Segment(first: base.next)
    segment.isCreated = true
    segment.reserved = Self.rounded(min(settings.firstReserveBytes, growthBytes))
    segments = [segment]
    durable = base
    fillTarget = snapshot?.offset ?? .zero
    committed = max(base, fillTarget)
  }
}

/// A reset that is in progress.
struct LogReset: Sendable {
  var base: Offset
  var snapshot: StoredSnapshot?
  /// The mark that completes the reset.
  var mark: DurableMark
  /// Whether the file of the marks is created again, because no intact one exists.
  var replacesMark: Bool
}

extension Recovery {
  /// Reads the mark. If it belongs to a reset that has kept the old log, this completes that reset or returns to the
  /// mark before it.
  mutating func readMark(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    guard let bytes = try readFile(.mark, &disk) else { return }
    let slots = bytes.withUnsafeBytes { DurableMark.slots(of: $0) }
    mark = slots.last
    guard var begun = mark else { return replacedFiles.append(.mark) }
    // If the other slot is not the previous mark, it may have been the next one, and the new log may have entries.
    guard begun.isResetting, begun.first > .zero, slots[0].sequence &+ 1 == begun.sequence, files[.doubt] == nil else {
      return
    }
    let offset = max(begun.durable, begun.fillTarget)
    guard let state = try readFile(.snapshot(offset), &disk) else { return mark = slots[0] }
    guard SnapshotFile.decode(state, offset: offset) != nil else { return }

    try disk.perform(.sync(.mark))
    let hasNewLog = files.keys.contains { if case .segment(let first, _) = $0 { first >= begun.first } else { false } }
    if !hasNewLog {
      for name in allLogFiles where name != .snapshot(offset) {
        try disk.perform(.delete(name))
        files[name] = nil
      }
      guard try performIfSpace(.create(.segment(begun.first), reserve: JournalLog.reserveUnit), &disk) else { return }
      files[.segment(begun.first)] = JournalLog.reserveUnit
    }
    begun.sequence += 1
    begun.isResetting = false
    for operation in begun.slotWrite { try disk.perform(operation) }
    mark = begun
  }
}

extension DurableMark {
  fileprivate var fileReplacement: [DiskOperation] { [.replace(.mark, header: encodedFile(), body: Bytes())] }
}
