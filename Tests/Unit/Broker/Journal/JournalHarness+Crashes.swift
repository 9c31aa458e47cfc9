import Core
import Journal
import TestSupport
import Testing

/// Another valid state after a crash, until the result of a batch is reported.
struct CrashOutcome {
  var entries: [UInt64: [UInt8]]
  var base: UInt64
  /// The offset that the log must at least reach.
  var durable: UInt64
  /// The snapshot that must exist.
  var snapshot: Offset?
  /// The damage that is found instead of a log.
  var damage: JournalDamage?
  var until: JournalTicket
}

extension JournalHarness {
  /// Truncates the log and continues in a new term.
  mutating func truncate(from cut: UInt64) {
    let extent = log.extent(holding: Offset(cut))
    let dropped = (cut...extent.offsets.upperBound.value).reduce(0) { $0 + appended[$1]!.count }
    log.truncate(from: Offset(cut), droppedBytes: dropped, into: &output)
    let batch = output.batches.first { batch in batch.operations.contains { $0.isTruncationOfSegment } }
    if let batch {
      alternatives.append(CrashOutcome(entries: appended, base: base, durable: log.durable.value, until: batch.ticket))
    }
    appended = appended.filter { $0.key < cut }
    term += 1
    collect()
    #expect(log.next == Offset(cut) && log.durable < Offset(cut))
  }

  /// Resets the log.
  mutating func restart(after base: UInt64, snapshot: Snapshot?, hardState: HardState = HardState(), freeBytes: Int = 0)
  {
    let durable = log.durable.value
    var damage: JournalDamage?
    if case .damaged(let found) = log.admission { damage = found }
    log.reset(after: Offset(base), snapshot: snapshot, hardState: hardState, freeBytes: freeBytes, into: &output)
    let ticket = output.batches.last!.ticket
    // The states that an earlier truncation allows remain possible until the reset is completed.
    alternatives.append(
      CrashOutcome(
        entries: appended, base: self.base, durable: durable, snapshot: self.snapshot, damage: damage, until: ticket))
    alternatives.append(CrashOutcome(entries: [:], base: 0, durable: 0, damage: .unfinishedReset, until: ticket))
    appended = [:]
    self.base = base
    self.snapshot = snapshot?.offset
    term += 1
    collect()
    #expect(log.next == Offset(base + 1) && log.durable == Offset(base) && log.first == Offset(base + 1))
  }

  /// Cuts the power in a copy and opens the journal again. Returns what is wrong, or nil.
  func problemAfterCrash(seed: UInt64) -> String? {
    var generator = TestGenerator(seed: seed)
    var crashed = disk
    crashed.crash(&generator)
    do {
      var found = try JournalHarness(disk: crashed, settings: settings)
      found.erased = erased
      if let problem = try checkRecovered(&found) { return problem }
      found.disk.capacity = .max
      if case .damaged = found.log.admission {
        found.restart(after: 70, snapshot: Snapshot(offset: Offset(75), body: Bytes("repair")))
        found.run()
        let expected: Set<JournalFileName> = [.mark, .segment(Offset(71)), .snapshot(Offset(75))]
        guard Set(found.disk.files.keys).subtracting([.hardState]) == expected else {
          return "the reset has left files"
        }
      }
      // The journal must work again.
      let entries = try found.readAll()
      found.appended = entries
      found.term = 1000
      found.append(count: 3, size: 100)
      found.run()
      found.runUntilIdle()
      let after = found.appended
      try found.reopen()
      guard found.verdict == .clean else { return "after another restart: \(found.verdict)" }
      return try found.readAll().isSame(as: after) ? nil : "after another restart: wrong entries"
    } catch {
      return "\(error)"
    }
  }

  private func checkRecovered(_ found: inout JournalHarness) throws -> String? {
    if found.replaced.contains(.mark), !replaced.contains(.mark) { return "both marks are damaged" }
    if case .corrupt(let damage) = found.verdict {
      if damage == .unfinishedReset, found.log.snapshotOffset != nil || found.foundSnapshot != nil {
        return "an incomplete reset has a snapshot"
      }
      return alternatives.contains { $0.damage == damage } ? nil : "\(damage)"
    }
    let entries = try found.readAll()
    let first = found.log.first.value
    let last = found.log.durable.value
    guard Set(entries.keys) == Set(first..<last + 1) else { return "entries between \(first) and \(last) are missing" }
    let now = CrashOutcome(
      entries: appended, base: base, durable: log.durable.value, snapshot: snapshot, until: JournalTicket(0))
    let mismatches = ([now] + alternatives.filter { $0.damage == nil }).map {
      $0.mismatch(entries, first, last, found.log.snapshotOffset)
    }
    return mismatches.contains(nil) ? nil : mismatches[0]
  }
}

extension CrashOutcome {
  fileprivate func mismatch(_ found: [UInt64: [UInt8]], _ first: UInt64, _ last: UInt64, _ foundSnapshot: Offset?)
    -> String?
  {
    if let snapshot, foundSnapshot ?? .zero < snapshot { return "the snapshot is missing" }
    guard first > base, last >= durable else {
      return "\(first) to \(last) instead of a log after \(base) that reaches \(durable)"
    }
    let wrong = found.filter { entries[$0.key]?.isSame(as: $0.value) != true }.keys.sorted()
    return wrong.isEmpty ? nil : "wrong entries from \(wrong[0]) on"
  }
}

extension DiskOperation {
  var isTruncationOfSegment: Bool {
    if case .truncate(.segment, _) = self { true } else { false }
  }
}
