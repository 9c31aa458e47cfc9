import Core
import Journal
import Testing

@Suite struct RetentionTests {
  func trim(_ bench: inout JournalHarness, before keepFrom: Offset = Offset(.max)) {
    bench.log.trim(before: keepFrom, into: &bench.output)
    bench.collect()
    bench.run()
  }

  func snapshot(_ bench: inout JournalHarness, at offset: Offset) {
    bench.log.writeSnapshot(Snapshot(offset: offset, body: Bytes("state \(offset)")), into: &bench.output)
    bench.collect()
    bench.run()
  }

  @Test("Whole segments are removed, unless they are still needed")
  func trimming() throws {
    var bench = try JournalHarness()
    for time in 0..<10 { bench.append(count: 60, size: 150, at: 1000 + Int64(time) * 1000) }
    bench.runUntilIdle()
    trim(&bench)
    #expect(bench.log.first == Offset(1), "it was removed without a snapshot")
    snapshot(&bench, at: Offset(300))
    trim(&bench, before: Offset(100))
    #expect(bench.log.first <= Offset(100) && bench.log.first > Offset(1))
    let earlier = bench.log.first
    trim(&bench)
    #expect(bench.log.first > earlier && bench.log.first <= Offset(301))
    let kept = bench.appended.filter { $0.key >= bench.log.first.value }
    #expect(bench.log.retainedBytes == kept.values.reduce(0) { $0 + $1.count })
    let found = try bench.readAll()
    #expect(found == kept)
    let absent = bench.log.plan(single: earlier)
    #expect(absent == nil)
    bench.runUntilIdle()
    try bench.reopen()
    #expect(bench.verdict == .clean && bench.log.first.value == kept.keys.min())
  }

  @Test("Entries of a small log expire too, and offsets never start again")
  func smallLog() throws {
    var bench = try JournalHarness()
    bench.append(count: 3, at: 1000)
    bench.runUntilIdle()
    snapshot(&bench, at: Offset(3))
    bench.log.closeActiveSegment(ifStartsBy: Offset(3), into: &bench.output)
    trim(&bench, before: Offset(3))
    #expect(bench.log.segmentCount == 2 && bench.log.first == Offset(1))
    trim(&bench)
    #expect(bench.log.first == Offset(4) && bench.log.next == Offset(4) && bench.log.retainedBytes == 0)
    #expect(bench.facts.contains(.trimmed(first: Offset(4))))
    bench.runUntilIdle()
    try bench.reopen()
    #expect(bench.verdict == .clean && bench.log.next == Offset(4))
    bench.append(count: 1)
    bench.run()
    #expect(bench.log.durable == Offset(4))
  }

  @Test("A removal that was interrupted is completed when the journal is opened")
  func interruptedRemoval() throws {
    var bench = try JournalHarness()
    for time in 0..<10 { bench.append(count: 60, size: 150, at: 1000 + Int64(time) * 1000) }
    bench.runUntilIdle()
    snapshot(&bench, at: Offset(500))
    bench.log.trim(before: Offset(.max), into: &bench.output)
    bench.collect()
    let steps = try #require(bench.waiting.last).operations
    #expect(steps.count > 6)
    for count in 0...steps.count {
      var disk = bench.disk
      for operation in steps.prefix(count) { try disk.perform(operation) }
      var reopened = try JournalHarness(disk: disk)
      #expect(reopened.verdict == .clean, "after \(count) steps")
      let found = try reopened.readAll()
      #expect(found == bench.appended.filter { $0.key >= reopened.log.first.value })
      #expect(reopened.log.first == (count < 1 ? Offset(1) : bench.log.first))
    }
  }

  @Test("Opening returns the newest intact snapshot and the entries after it")
  func snapshots() throws {
    var bench = try JournalHarness()
    for number in 1...5 as ClosedRange<UInt64> {
      bench.append(count: 20, size: 100)
      bench.runUntilIdle()
      snapshot(&bench, at: Offset(number * 20 - 5))
    }
    let files = bench.disk.files.keys.compactMap { if case .snapshot(let offset) = $0 { offset.value } else { nil } }
    #expect(files.sorted() == [75, 95])
    var disk = bench.disk
    var opening = try JournalLog.open(disk: &disk, settings: JournalHarness.small)
    #expect(opening.snapshot == Snapshot(offset: Offset(95), body: Bytes("state 95")))
    let found = try replayed(disk)
    #expect(found == bench.appended.filter { $0.key > 95 })
    for bit in 0..<disk.files[.snapshot(Offset(95))]!.bytes.count * 8 {
      disk = bench.disk
      disk.flip(.snapshot(Offset(95)), bit: bit)
      opening = try JournalLog.open(disk: &disk, settings: JournalHarness.small)
      #expect(opening.verdict == .clean && opening.snapshot?.offset == Offset(75))
      #expect(opening.replacedFiles == [.snapshot(Offset(95))])
    }
    let older = try replayed(disk)
    #expect(older == bench.appended.filter { $0.key > 75 })
  }

  @Test("A log is corrupt if no intact snapshot reaches its start")
  func noSnapshot() throws {
    var bench = try JournalHarness()
    for time in 0..<10 { bench.append(count: 60, size: 150, at: 1000 + Int64(time) * 1000) }
    bench.runUntilIdle()
    snapshot(&bench, at: Offset(500))
    trim(&bench)
    let first = bench.log.first
    bench.disk.flip(.snapshot(Offset(500)), bit: 300)
    try bench.reopen()
    #expect(bench.verdict == .corrupt(.noUsableSnapshot(logBegins: first)))
    #expect(bench.log.admission == .damaged(.noUsableSnapshot(logBegins: first)))
  }
}
