import Core
import Journal
import Testing

@Suite struct ResetTests {
  static let snapshot = Snapshot(offset: Offset(75), body: Bytes("state of the leader"))
  static let voted = HardState(term: 9, vote: NodeID(3))

  /// Damage to a log that was intact.
  enum Damage: String, CaseIterable {
    case noSegment, shortSegment, middleSegment, rottenEntry, noMark, rottenMark, rottenSnapshot

    func apply(to disk: inout SimulatedDisk) {
      let segments = disk.files.keys.compactMap { if case .segment(let first, _) = $0 { first } else { nil } }.sorted()
      switch self {
      case .noSegment: disk.files[.segment(segments[segments.count - 1])] = nil
      case .shortSegment: disk.cut(.segment(segments[segments.count - 1]), to: 10, padded: false)
      case .middleSegment: disk.files[.segment(segments[1])] = nil
      case .rottenEntry:
        let name = JournalFileName.segment(segments[segments.count - 1])
        disk.flip(name, bit: 8 * (disk.files[name]!.bytes.lastIndex { $0 != 0 }! - 60))
      case .noMark, .rottenMark:
        disk.files[.segment(segments[1])] = nil
        if self == .noMark { disk.files[.mark] = nil }
        if self == .rottenMark { for slot in [0, 4096] { disk.flip(.mark, bit: (slot + 20) * 8) } }
      case .rottenSnapshot:
        for name in disk.files.keys { if case .snapshot = name { disk.flip(name, bit: 8 * 33) } }
      }
    }
  }

  func damagedHarness(_ damage: Damage) throws -> JournalHarness {
    var bench = try JournalHarness()
    for time in 0..<10 { bench.append(count: 40, size: 150, at: 1000 + Int64(time) * 1000) }
    bench.runUntilIdle()
    bench.log.writeSnapshot(Snapshot(offset: Offset(300), body: Bytes("old")), into: &bench.output)
    bench.collect()
    bench.run()
    bench.log.trim(before: Offset(250), into: &bench.output)
    bench.collect()
    bench.runUntilIdle()
    #expect(bench.log.first > Offset(1) && bench.log.segmentCount > 2)
    // An end that came back would give the same damage another description.
    bench.disk.settleReleases()
    damage.apply(to: &bench.disk)
    try bench.reopen()
    guard case .corrupt = bench.verdict else { throw Unexpected(what: "\(damage): \(bench.verdict)") }
    return bench
  }

  /// Resets the log, fills it, and simulates a crash after every operation. Returns what is wrong.
  func check(
    _ bench: inout JournalHarness, inRounds: Bool, freeBytes: Int = 0, seeds: ClosedRange<UInt64> = 1...3,
    sabotage: ((inout DiskBatch) -> Void)? = nil
  ) throws -> [String] {
    bench.disk.defersSyncs = inRounds
    bench.sabotage = sabotage
    let before = bench.hardState
    var problems: [String] = []
    var step = 0
    let look = { (bench: borrowing JournalHarness) in
      step += 1
      for seed in seeds where problems.isEmpty {
        guard let problem = bench.problemAfterCrash(seed: seed &+ UInt64(step) &* 1000) else { continue }
        problems.append("step \(step) seed \(seed): \(problem)")
      }
    }
    bench.restart(after: 60, snapshot: Self.snapshot, hardState: Self.voted, freeBytes: freeBytes)
    look(bench)
    while !bench.waiting.isEmpty, problems.isEmpty { bench.runRound(of: inRounds ? .max : 1, afterEach: look) }
    guard problems.isEmpty else { return problems }
    #expect(bench.facts.contains(.resetDone(after: Offset(60))) && bench.log.admission == .accepting)
    #expect(before != .found(Self.voted))
    for _ in 0..<12 {
      bench.append(count: 4, size: 300)
      while !bench.waiting.isEmpty, problems.isEmpty { bench.runRound(of: inRounds ? .max : 1, afterEach: look) }
      guard problems.isEmpty else { return problems }
    }
    bench.runUntilIdle()
    try bench.reopen()
    let found = try bench.readAll()
    if bench.verdict != .clean { problems.append("\(bench.verdict)") }
    if found != bench.appended { problems.append("the entries differ from the appended ones") }
    if bench.hardState != .found(Self.voted) { problems.append("\(bench.hardState)") }
    if bench.foundSnapshot != Self.snapshot { problems.append("\(String(describing: bench.foundSnapshot))") }
    for name in bench.disk.files.keys {
      switch name {
      case .segment(let first, _), .index(let first, _), .topics(let first, _):
        if first <= Offset(60) { problems.append("\(name) still exists") }
      case .snapshot(let offset): if offset != Self.snapshot.offset { problems.append("\(name) still exists") }
      case .mark, .hardState: break
      case .doubt: problems.append("the log still counts as incomplete")
      case .divergence: problems.append("\(name) still exists")
      }
    }
    return problems
  }

  @Test(
    "In every situation, a reset creates a complete new log, or reports that it did not",
    arguments: TruncationCase.allCases, [0, 1 << 20])
  func healthy(scene: TruncationCase, freeBytes: Int) throws {
    for inRounds in [false, true] {
      var bench = try JournalHarness()
      _ = try scene.prepare(&bench)
      bench.disk.capacity = .max
      let problems = try check(&bench, inRounds: inRounds, freeBytes: freeBytes)
      #expect(problems.isEmpty, "\(problems.prefix(5))")
    }
  }

  @Test("With space for the snapshot, a process that is killed during a reset finds the old log or the new one")
  func interrupted() throws {
    var bench = try JournalHarness()
    bench.append(count: 30, size: 300)
    bench.runUntilIdle()
    bench.restart(after: 60, snapshot: Self.snapshot, hardState: Self.voted, freeBytes: 1 << 20)
    var disks: [SimulatedDisk] = []
    while !bench.waiting.isEmpty { bench.runRound(of: 1) { disks.append($0.disk) } }
    var ends: [UInt64] = []
    for disk in disks {
      let found = try JournalHarness(disk: disk)
      #expect(found.verdict == .clean && found.hardState == .found(Self.voted))
      #expect(found.foundSnapshot == (found.log.durable == Offset(60) ? Self.snapshot : nil))
      ends.append(found.log.durable.value)
    }
    #expect(Set(ends) == [30, 60] && ends == ends.sorted())
  }

  @Test(
    "A second fault after an interrupted reset neither mixes the two logs nor prevents the start", arguments: [30, 100])
  func secondFault(oldEntries: Int) throws {
    var bench = try JournalHarness()
    bench.append(count: oldEntries, size: 40)
    bench.runUntilIdle()
    bench.restart(after: 60, snapshot: Self.snapshot, freeBytes: 1 << 20)
    var disks: [SimulatedDisk] = []
    while !bench.waiting.isEmpty { bench.runRound(of: 1) { disks.append($0.disk) } }
    for disk in disks where disk.files[.snapshot(Offset(75))] != nil {
      var withoutMark = disk
      var rotten = disk
      var full = disk
      withoutMark.files[.mark] = nil
      rotten.flip(.snapshot(Offset(75)), bit: 8 * 33)
      full.capacity = 0
      for faulty in [withoutMark, rotten, full] {
        let found = try JournalHarness(disk: faulty)
        if case .corrupt = found.verdict { continue }
        #expect(found.log.first == Offset(61))
      }
    }
  }

  @Test("If the disk loses the mark that has completed a reset, the new entries remain")
  func lastMarkLost() throws {
    var bench = try JournalHarness()
    bench.restart(after: 60, snapshot: Self.snapshot, freeBytes: 1 << 20)
    var before = bench.disk
    while !bench.waiting.isEmpty {
      bench.runRound(of: 1) { if $0.disk.files[.segment(Offset(61))] == nil { before = $0.disk } }
    }
    bench.append(count: 3)
    bench.run()
    bench.disk.files[.mark] = before.files[.mark]
    try bench.reopen()
    #expect(bench.verdict == .clean && bench.log.durable == Offset(63))
  }

  @Test("Damage to the mark that has completed a reset does not make the next start delete the new entries")
  func lastMarkDamaged() throws {
    var bench = try JournalHarness()
    bench.restart(after: 60, snapshot: Self.snapshot, freeBytes: 1 << 20)
    bench.run()
    bench.append(count: 3)
    bench.run()
    for slot in [0, 4096] {
      var disk = bench.disk
      disk.flip(.mark, bit: (slot + 20) * 8)
      let found = try JournalHarness(disk: disk)
      #expect(found.verdict == .corrupt(.unfinishedReset) || found.log.durable == Offset(63))
    }
  }

  @Test("A reset repairs a damaged log and leaves nothing of it", arguments: Damage.allCases)
  func repair(damage: Damage) throws {
    for inRounds in [false, true] {
      var bench = try damagedHarness(damage)
      let problems = try check(&bench, inRounds: inRounds)
      #expect(problems.isEmpty, "\(problems.prefix(5))")
    }
  }

  @Test("Errors in a reset are detected", arguments: FaultyReset.allCases)
  func planted(wrong: FaultyReset) throws {
    // It is rare that both marks are damaged at the same time.
    let seeds: ClosedRange<UInt64> = wrong == .noBarrier ? 1...200 : 1...4
    let caught = try [true, false].contains { inRounds in
      try [TruncationCase.markInFlight, .acrossSegments, .atRest].contains { scene in
        var bench = try JournalHarness()
        _ = try scene.prepare(&bench)
        return try !check(&bench, inRounds: inRounds, seeds: seeds) { wrong.sabotage(&$0) }.isEmpty
      }
        || [Damage.middleSegment, .rottenSnapshot].contains { damage in
          var bench = try damagedHarness(damage)
          return try !check(&bench, inRounds: inRounds, seeds: 1...4) { wrong.sabotage(&$0) }.isEmpty
        }
    }
    #expect(caught)
  }

  @Test("If the disk is too full for a reset, this is reported, and a later reset succeeds; any other error is final")
  func failures() throws {
    for kind in [DiskError.Kind.noSpace, .failed] {
      for markThere in [true, false] {
        for step in 0..<60 {
          var bench = try damagedHarness(markThere ? .rottenEntry : .noMark)
          bench.restart(after: 60, snapshot: Self.snapshot, hardState: Self.voted)
          let operations = bench.waiting[0].operations
          guard step < operations.count else { break }
          bench.disk.failing = (step, DiskError(kind, operation: "test", file: operations[step].file))
          if kind == .noSpace, !operations[step].mayRunOutOfSpace { continue }
          bench.run()
          guard kind == .noSpace else {
            guard case .failed = bench.log.admission else {
              Issue.record("\(operations[step]) failed: \(bench.log.admission)")
              continue
            }
            continue
          }
          #expect(bench.facts.last == .resetFailed && bench.log.admission == .damaged(.unfinishedReset))
          bench.tick(milliseconds: 1_000_000)
          #expect(bench.waiting.isEmpty)
          if step > 2 {
            let problem = bench.problemAfterCrash(seed: UInt64(step))
            #expect(problem == nil, "\(operations[step])")
          }
          bench.facts = []
          let problems = try check(&bench, inRounds: false, seeds: 1...4)
          #expect(problems.isEmpty, "after \(operations[step]): \(problems.prefix(3))")
        }
      }
    }
  }

  @Test("A snapshot above the log proves nothing while the log is filled up to it, but does afterwards")
  func filling() throws {
    var bench = try JournalHarness()
    bench.append(count: 3)
    bench.runUntilIdle()
    bench.restart(after: 60, snapshot: Self.snapshot)
    bench.run()
    #expect(bench.log.snapshotOffset == Offset(75) && bench.log.durable == Offset(60))
    for expected in [60, 66, 72, 78, 84] as [UInt64] {
      #expect(bench.log.durable == Offset(expected))
      for rests in [false, true] {
        if rests { bench.runUntilIdle() }
        let disk = bench.disk
        try bench.reopen()
        #expect(bench.foundSnapshot == Self.snapshot)
        if case .corrupt(let damage) = bench.verdict { Issue.record("at \(expected): \(damage)") }
        let found = try replayed(disk)
        #expect(found == bench.appended.filter { $0.key > 75 })
        // The last entries are missing. The mark proves it, and so does the snapshot once the log has reached it.
        var shorter = disk
        shorter.cut(.segment(Offset(61)), to: expected == 60 ? 0 : 20, padded: true)
        if expected > 60, rests {
          let missing = try JournalHarness(disk: shorter)
          guard case .corrupt = missing.verdict else {
            Issue.record("at \(expected) the missing entries were not detected")
            continue
          }
        }
      }
      bench.append(count: 6, size: 40)
      bench.run()
    }
  }

  @Test("During a reset, a pending term and vote are still reported as saved, and a pending snapshot fails")
  func underWay() throws {
    var bench = try JournalHarness()
    bench.append(count: 9)
    bench.runUntilIdle()
    bench.log.saveHardState(Self.voted, into: &bench.output)
    bench.log.writeSnapshot(Snapshot(offset: Offset(4), body: Bytes("old")), into: &bench.output)
    bench.collect()
    bench.facts = []
    bench.restart(after: 60, snapshot: Self.snapshot)
    let later = HardState(term: 10, vote: nil)
    bench.log.saveHardState(later, into: &bench.output)
    bench.collect()
    bench.run()
    #expect(
      bench.facts == [
        .snapshotFailed(Offset(4)), .hardStateSaved(Self.voted), .resetDone(after: Offset(60)), .hardStateSaved(later),
      ])
    try bench.reopen()
    #expect(bench.hardState == .found(later) && bench.foundSnapshot == Self.snapshot)
  }

  @Test("After a reset without a snapshot, the log begins with entry 1")
  func fromTheFirst() throws {
    var bench = try JournalHarness()
    bench.append(count: 30, size: 300)
    bench.runUntilIdle()
    bench.restart(after: 0, snapshot: nil)
    bench.run()
    bench.append(count: 3)
    bench.runUntilIdle()
    try bench.reopen()
    #expect(bench.verdict == .clean && bench.log.next == Offset(4) && bench.hardState == .found(HardState()))
    let found = try bench.readAll()
    #expect(found == bench.appended)
  }
}

struct Unexpected: Error {
  var what: String
}

/// Errors in the batch of a reset.
enum FaultyReset: String, CaseIterable {
  case noFirstMark, noLastMark, firstMarkLate, lastMarkEarly, noBarrier, keepsSegments, keepsSnapshots, keepsLeftovers,
    noSnapshot
  case noHardState

  func sabotage(_ batch: inout DiskBatch) {
    guard
      batch.operations.contains(where: { if case .create(.segment(Offset(61), _), _) = $0 { true } else { false } }),
      batch.operations.count(where: { $0.isMarkWrite }) == 2
    else { return }
    let first = batch.operations.firstIndex { $0.isMarkWrite }!
    let last = batch.operations.lastIndex { $0.isMarkWrite }!
    switch self {
    case .noFirstMark: batch.operations.removeSubrange(first...first + 1)
    case .noLastMark: batch.operations.removeSubrange(last...last + 1)
    case .firstMarkLate:
      let mark = batch.operations[first...first + 1]
      batch.operations.removeSubrange(first...first + 1)
      batch.operations.insert(contentsOf: mark, at: first + 3)
    case .lastMarkEarly:
      let mark = batch.operations[last...last + 1]
      batch.operations.removeSubrange(last...last + 1)
      batch.operations.insert(contentsOf: mark, at: last - 1)
    case .noBarrier: batch.operations.removeAll { if case .truncate(.mark, _) = $0 { true } else { false } }
    case .keepsSegments:
      batch.operations.removeAll { if case .delete(.segment(let first, _)) = $0 { first > Offset(61) } else { false } }
    case .keepsSnapshots: batch.operations.removeAll { if case .delete(.snapshot) = $0 { true } else { false } }
    case .keepsLeftovers:
      let at = batch.operations.lastIndex { if case .delete = $0 { true } else { false } }!
      batch.operations.remove(at: at)
    case .noSnapshot: batch.operations.removeAll { if case .replace(.snapshot, _, _) = $0 { true } else { false } }
    case .noHardState: batch.operations.removeAll { $0.file == .hardState }
    }
  }
}

extension DiskOperation {
  fileprivate var isMarkWrite: Bool {
    if case .write(.mark, _, _) = self { true } else { false }
  }
}
