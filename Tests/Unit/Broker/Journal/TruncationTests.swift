import Core
import Journal
import Testing

@Suite struct TruncationTests {
  /// Truncates the log, appends entries, and simulates a crash after every operation. Returns what is wrong.
  func check(
    _ scene: TruncationCase, inRounds: Bool, seeds: ClosedRange<UInt64> = 1...3,
    sabotage: ((inout DiskBatch) -> Void)? = nil
  ) throws -> [String] {
    var bench = try JournalHarness()
    let cuts = try scene.prepare(&bench)
    bench.disk.defersSyncs = inRounds
    bench.sabotage = sabotage
    var problems: [String] = []
    var step = 0
    let look = { (bench: borrowing JournalHarness) in
      step += 1
      for seed in seeds where problems.isEmpty {
        if let problem = bench.problemAfterCrash(seed: seed &+ UInt64(step) &* 1000) {
          problems.append("\(scene) step \(step) seed \(seed): \(problem)")
        }
      }
    }
    for cut in cuts {
      bench.truncate(from: cut)
      bench.append(count: 3, size: 400)
      bench.append(count: 2, size: 100)
    }
    look(bench)
    var rounds = 0
    while !bench.waiting.isEmpty, rounds < 200, problems.isEmpty {
      bench.runRound(of: inRounds ? .max : 1, afterEach: look)
      if rounds == 3 { bench.disk.capacity = .max }
      if rounds < 6 { bench.append(count: 3, size: 300) }
      rounds += 1
    }
    bench.disk.capacity = .max
    bench.tick(milliseconds: 1_000_000)
    while !bench.waiting.isEmpty, problems.isEmpty { bench.runRound(of: 1, afterEach: look) }
    guard problems.isEmpty else { return problems }
    bench.runUntilIdle()
    let found = try bench.readAll()
    if found != bench.appended || bench.log.durable.next != bench.log.next {
      problems.append("\(scene): wrong entries")
    }
    if bench.log.undurableBytes != 0 {
      problems.append("\(scene): \(bench.log.undurableBytes) bytes never became durable")
    }
    try bench.reopen()
    if bench.verdict != .clean { problems.append("\(scene): \(bench.verdict)") }
    return problems
  }

  @Test(
    "In every situation, truncated entries stay removed, and a crash at any step does no harm",
    arguments: TruncationCase.allCases)
  func crashes(scene: TruncationCase) throws {
    for inRounds in [false, true] {
      let problems = try check(scene, inRounds: inRounds)
      #expect(problems.isEmpty, "\(problems.prefix(5))")
    }
  }

  @Test("A write that spans the truncation makes only the entries before it durable")
  func straddling() throws {
    var bench = try JournalHarness()
    bench.append(count: 3)
    bench.runUntilIdle()
    bench.facts = []
    bench.append(count: 4)
    bench.append(count: 4)
    bench.truncate(from: 6)
    #expect(
      bench.log.durable == Offset(3) && bench.log.undurableBytes == bench.appended[4]!.count + bench.appended[5]!.count)
    bench.run()
    #expect(bench.facts == [.durable(Offset(5))] && bench.log.undurableBytes == 0 && bench.log.counters.cuts == 1)
  }

  @Test("Truncated entries immediately stop being durable and cannot be read")
  func takesEffectImmediately() throws {
    var bench = try JournalHarness()
    for _ in 0..<6 { bench.append(count: 30, size: 150) }
    bench.runUntilIdle()
    let extent = bench.log.extent(holding: Offset(100))
    #expect(extent.offsets.contains(Offset(100)) && bench.log.extent(holding: extent.offsets.upperBound) == extent)
    #expect(
      extent.bytes
        == (extent.offsets.lowerBound.value...extent.offsets.upperBound.value).reduce(0) {
          $0 + bench.appended[$1]!.count
        })
    bench.truncate(from: 100)
    #expect(bench.log.durable == Offset(99))
    let gone = bench.log.plan(single: Offset(100))
    #expect(gone == nil)
    let found = try bench.readAll()
    #expect(found == bench.appended)
    bench.run()
    for value in extent.offsets.upperBound.value..<181 { #expect(bench.disk.files[.segment(Offset(value))] == nil) }
  }

  @Test("After a truncation, the first entry at or after a time is still found")
  func times() throws {
    var bench = try JournalHarness()
    for time in stride(from: 1000, to: 3000, by: 10) as StrideTo<Int64> { bench.append(count: 2, size: 60, at: time) }
    bench.runUntilIdle()
    bench.truncate(from: 201)
    for time in stride(from: 3000, to: 4000, by: 10) as StrideTo<Int64> { bench.append(count: 2, size: 60, at: time) }
    bench.runUntilIdle()
    for time in stride(from: 990, to: 3990, by: 7) as StrideTo<Int64> {
      let wanted: Int64 =
        time <= 1000 ? 1 : time <= 1990 ? (time - 1000 + 9) / 10 * 2 + 1 : max(0, (time - 3000 + 9) / 10) * 2 + 201
      guard case .read(let plan) = bench.log.search(time: WallTime(milliseconds: time)) else {
        Issue.record("time \(time)")
        continue
      }
      let found = try plan.parse(bench.read(plan), time: WallTime(milliseconds: time))
      #expect(found == Offset(UInt64(wanted)), "time \(time)")
    }
  }

  @Test("Errors in a truncation are detected", arguments: FaultyTruncation.allCases)
  func planted(wrong: FaultyTruncation) throws {
    let caught = try TruncationCase.allCases.contains { scene in
      try [false, true].contains { inRounds in
        try !check(scene, inRounds: inRounds, seeds: 1...6) { wrong.sabotage(&$0) }.isEmpty
      }
    }
    #expect(caught)
  }
}

/// Errors in the batches of a truncation.
enum FaultyTruncation: String, CaseIterable {
  case keepsIndex, keepsMark, keepsLaterSegments, keepsEnd, marksLast, deletesOldestFirst, cutsFirst, forgetsFooter,
    forgetsFooterSync

  func sabotage(_ batch: inout DiskBatch) {
    if let reserve = batch.operations.first, reserve.isReserve, batch.operations.count == 3 {
      if self == .forgetsFooter { batch.operations.removeLast(2) }
      if self == .forgetsFooterSync { batch.operations.removeLast() }
    }
    guard batch.operations.contains(where: \.isTruncationOfSegment), case .delete(.index) = batch.operations[0] else {
      return
    }
    switch self {
    case .keepsIndex: batch.operations.removeAll { if case .delete(.index) = $0 { true } else { false } }
    case .keepsMark: batch.operations.removeAll { $0.file == .mark }
    case .keepsLaterSegments: batch.operations.removeAll(where: \.isDeletionOfSegment)
    case .keepsEnd: batch.operations.removeAll(where: \.isTruncationOfSegment)
    case .marksLast:
      batch.operations = batch.operations.filter { $0.file != .mark } + batch.operations.filter { $0.file == .mark }
    case .deletesOldestFirst:
      let deletions = batch.operations.filter(\.isDeletionOfSegment)
      let at = batch.operations.firstIndex(where: \.isDeletionOfSegment) ?? 0
      batch.operations.removeAll(where: \.isDeletionOfSegment)
      batch.operations.insert(contentsOf: deletions.reversed(), at: at)
    case .cutsFirst:
      let cut = batch.operations.filter(\.isTruncationOfSegment)
      batch.operations.removeAll(where: \.isTruncationOfSegment)
      batch.operations.insert(contentsOf: cut, at: 0)
    case .forgetsFooter, .forgetsFooterSync: break
    }
  }
}

extension DiskOperation {
  fileprivate var isDeletionOfSegment: Bool {
    if case .delete(.segment) = self { true } else { false }
  }
}
