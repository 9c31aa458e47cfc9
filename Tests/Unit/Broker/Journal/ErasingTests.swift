import Core
import Journal
import Testing

@Suite struct ErasingTests {
  /// A log of several segments, with entries of two terms.
  func log() throws -> JournalHarness {
    var bench = try JournalHarness()
    for batch in 0..<12 {
      if batch == 5 { bench.term = 2 }
      bench.append(count: 20, size: 150, at: 1000 + Int64(batch) * 1000)
    }
    bench.runUntilIdle()
    return bench
  }

  @Test("Erased entries leave the disk, and all others remain readable")
  func erasing() throws {
    var bench = try log()
    let before = bench.disk.used
    let text = Array("needle".utf8)
    bench.append([text])
    bench.append(count: 100, size: 150)
    bench.runUntilIdle()
    var segments = 0
    var next: UInt64 = 1
    while next <= 241, try bench.erase(in: next...241, where: { $0 % 50 != 0 }) {
      segments += 1
      bench.runUntilIdle()
      next = bench.log.extent(holding: Offset(next)).offsets.upperBound.value + 1
    }
    #expect(segments > 2)
    let released = bench.facts.reduce(0) { if case .erased(let bytes) = $1 { $0 + bytes } else { $0 } }
    #expect(released > 20_000 && bench.disk.used < before)
    #expect(!bench.disk.files.values.contains { $0.bytes.contains(text) }, "an erased payload is still on the disk")
    let found = try bench.readAll()
    #expect(found == bench.appended)
    // A read can begin inside of erased entries, or read only one of them.
    for offset in bench.log.first.value...bench.log.durable.value {
      let found = bench.log.plan(from: Offset(offset), maximumBytes: 300)
      let plan = try #require(found)
      let entries = try plan.parse(bench.read(plan))
      let every = entries.bytes.entries(from: Offset(offset))
      #expect(every.records.first?.offset == offset)
      #expect(entries.next.offset > Offset(offset))
    }
    try bench.reopen()
    #expect(bench.verdict == .clean)
    let remaining = try bench.readAll()
    #expect(remaining == bench.appended)
  }

  @Test("A segment is final when it is closed, its successor exists, and a new leader cannot truncate it")
  func finalSegments() throws {
    var bench = try log()
    let first = bench.log.activeSegment.first
    let last = bench.log.durable
    var answers = [bench.log.isFinal(upTo: first, committed: last)]
    bench.log.closeActiveSegment(ifStartsBy: first, into: &bench.output)
    answers.append(bench.log.isFinal(upTo: first, committed: last))
    bench.collect()
    bench.runUntilIdle()
    answers += [
      bench.log.isFinal(upTo: first, committed: Offset(last.value - 1)),
      bench.log.isFinal(upTo: first, committed: last),
    ]
    #expect(answers == [false, false, false, true])
  }

  @Test(
    "After a crash at any step, the journal uses one complete version of the segment", arguments: [false, true],
    [false, true])
  func crashes(isDiskFull: Bool, joinsSegments: Bool) throws {
    var bench = try log()
    if isDiskFull { bench.disk.capacity = bench.disk.used + 4096 }
    let isErasing = try bench.erase(in: 1...150, merging: joinsSegments) { $0 % 3 != 0 }
    #expect(isErasing)
    var problems: [String] = []
    var step: UInt64 = 0
    while !bench.waiting.isEmpty {
      bench.runRound(of: 1) { bench in
        step += 1
        if let problem = bench.problemAfterCrash(seed: step) { problems.append("step \(step): \(problem)") }
      }
    }
    #expect(step > 3 && problems.isEmpty, "\(problems)")
    #expect(bench.facts.contains(.erasingFailed(from: Offset(1))) == isDiskFull)
    let versions = bench.disk.files.keys.filter { if case .segment(Offset(1), _) = $0 { true } else { false } }
    #expect(versions == [.segment(Offset(1), version: isDiskFull ? 0 : 1)])
    let remaining = try bench.readAll()
    #expect(remaining == bench.appended)
  }

  @Test("An active segment that is still empty stays when the one before it is replaced")
  func emptySuccessor() throws {
    var bench = try log()
    let next = bench.log.next
    bench.log.endSegment(into: &bench.output)
    bench.collect()
    bench.runUntilIdle()
    let isErasing = try bench.erase(in: next.value - 1...next.value - 1) { _ in true }
    bench.runUntilIdle()
    let first = bench.log.activeSegment.first
    #expect(isErasing && first == next)
  }

  @Test("Entries can be erased again from a segment, and retention deletes its newest version")
  func repeatedly() throws {
    var bench = try log()
    for round in 1...4 as ClosedRange<UInt64> {
      let isErasing = try bench.erase(in: 1...60) { $0 % 5 < round }
      #expect(isErasing)
      bench.runUntilIdle()
      let remaining = try bench.readAll()
      #expect(remaining == bench.appended)
    }
    bench.log.writeSnapshot(Snapshot(offset: Offset(200), body: Bytes("state")), into: &bench.output)
    bench.collect()
    bench.runUntilIdle()
    bench.log.trim(before: Offset(.max), into: &bench.output)
    bench.collect()
    bench.runUntilIdle()
    #expect(bench.log.first > Offset(60))
    #expect(!bench.disk.files.keys.contains { if case .segment(Offset(1), _) = $0 { true } else { false } })
  }

  @Test("Names of files with a version are read back", arguments: [0, 1, 4_294_967_295] as [UInt32])
  func names(version: UInt32) {
    for name in [JournalFileName.segment(Offset(7), version: version), .index(Offset(7), version: version)] {
      #expect(JournalFileName(name.text) == name)
    }
    for text in [".0.log", ".01.log", ".+1.log", "..log", ".1.snapshot", ".1", ".1.2.log"] {
      #expect(JournalFileName("00000000000000000007" + text) == nil, "\(text)")
    }
  }
}
