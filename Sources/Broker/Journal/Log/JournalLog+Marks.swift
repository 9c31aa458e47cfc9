public import Core

/// Files next to the log: the durable mark, and the Raft term and vote.
extension JournalLog {
  /// Performs periodic work. Call it about every 50 ms.
  public mutating func tick(at now: Instant, into output: inout JournalOutput) {
    if appendedSinceTick {
      appendedSinceTick = false
      lastAppendAt = now
    }
    guard failure == nil, damage == nil else { return }
    retrySpace(at: now, into: &output)
    writeMarkIfDue(at: now, into: &output)
    let active = segments.count - 1
    if segments[active].durableEnd - segments[active].indexedEnd >= settings.indexSaveBytes {
      emit(.index, [saveIndex(of: active)], into: &output)
    }
  }

  private mutating func writeMarkIfDue(at now: Instant, into output: inout JournalOutput) {
    guard marksInFlight == 0, markIsStale || durable > mark.durable else { return }
    let isIdle = durable.next == next && now - lastAppendAt >= settings.idleMarkDelay
    guard isIdle || now - lastMarkAt >= settings.busyMarkInterval else { return }
    lastMarkAt = now
    emit(.mark, nextMark(), into: &output)
  }

  /// Returns the operations that save the first offset, the active segment and the durable offset.
  ///
  /// No other batch that writes a mark may be pending, unless a barrier separates the two.
  mutating func nextMark() -> [DiskOperation] {
    markIsStale = false
    mark = DurableMark(of: self, sequence: mark.sequence + 1)
    return mark.slotWrite
  }

  /// Makes one of the next ticks write a mark, although nothing has changed.
  public mutating func requestMark() { markIsStale = true }

  /// Whether the disk has confirmed a mark since the last `requestMark`.
  public var isMarkWritten: Bool { !markIsStale && marksInFlight == 0 && failure == nil }

  /// Sets the offset up to which entries are committed. The next mark includes it, but it does not trigger a mark.
  public mutating func note(committed offset: Offset) {
    committed = max(committed, offset)
  }

  /// Saves that the entries up to `offset` are committed. The disk has that before any file is replaced or deleted.
  /// Returns false if it is too early, because these entries or another mark are still being written.
  public mutating func save(committed offset: Offset, into output: inout JournalOutput) -> Bool {
    precondition(failure == nil && damage == nil)
    if mark.committed >= offset { return true }
    guard durable >= offset, marksInFlight == 0 else { return false }
    note(committed: offset)
    emit(.mark, nextMark(), into: &output)
    return true
  }

  /// Makes one of the next ticks save the progress. The work that `new` reports as done must already be durable.
  public mutating func note(_ new: UpkeepProgress) {
    guard new != progress, failure == nil, damage == nil else { return }
    progress = new
    markIsStale = true
  }

  /// Saves the Raft term and vote. This is allowed during a reset, too.
  ///
  /// The file is smaller than a sector, so it is overwritten in place, and the votes of all shards share one sync of
  /// the write-ahead log. Replacing it would take two syncs for each shard, and on a slow disk the elections would time out
  /// before the votes are saved.
  public mutating func saveHardState(_ state: HardState, into output: inout JournalOutput) {
    precondition(failure == nil && (damage == nil || isResetting))
    let known = isResetting ? .zero : min(committed, durable)
    let file = HardStateFile.encode(state, committed: known)
    let operations: [DiskOperation] =
      hasHardState
      ? [.write(.hardState, at: 0, file), .sync(.hardState)] : [.replace(.hardState, header: file, body: Bytes())]
    emit(.hardState(state), operations, into: &output)
  }
}

extension DurableMark {
  init(of log: borrowing JournalLog, sequence: UInt64) {
    self.sequence = sequence
    committed = min(log.committed, log.durable)
    if log.fillTarget > log.durable { fillTarget = log.fillTarget }
    durable = log.durable
    promise = log.promise
    progress = log.progress
    first = log.first
    active = log.segments.last { $0.isCreated }?.first ?? .zero
  }

  /// The operations that write this mark into its slot.
  var slotWrite: [DiskOperation] { [.write(.mark, at: position, encoded()), .sync(.mark)] }
}
