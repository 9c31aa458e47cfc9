import Core
import Journal
import Testing

@Suite struct TopicIndexTests {
  private static let levels = ["a", "b", "", "$c"]

  /// Names of up to ten levels, most of which share a prefix with others.
  private func name(_ random: inout SeededGenerator, wildcards: Bool = false) -> String {
    let count = [1, 2, 2, 3, 7, 8, 9, 10][random.below(8)]
    var levels = (0..<count).map { $0 < count - 2 ? "a" : Self.levels[random.below(Self.levels.count)] }
    while wildcards, random.below(5) < 2 { levels[random.below(count)] = "+" }
    if wildcards, random.below(3) == 0 { levels.append("#") }
    return levels == [""] ? "b" : levels.joined(separator: "/")
  }

  private func filled(_ count: Int, nodeBytes: Int, _ random: inout SeededGenerator) throws -> JournalHarness {
    var settings = JournalHarness.small
    settings.indexNodeBytes = nodeBytes
    settings.smallestIndexingBytes = 1
    var bench = try JournalHarness(settings: settings)
    for _ in 0..<count {
      bench.append([[UInt8](repeating: 1, count: random.below(40))], topic: name(&random))
      bench.run()
    }
    return bench
  }

  private func index(_ bench: inout JournalHarness, upTo committed: Offset, mask: UInt32 = .max) throws {
    let hasher = TopicHasher(seed: 7, mask: mask)
    while let step = bench.log.nextIndexingStep(
      committed: committed, hasher: hasher, maximumBytes: 900, accepts: { _, _ in true })
    {
      let entries = try step.plan?.perform(on: &bench.disk).get().entries()
      bench.log.finish(step.run(entries), into: &bench.output)
      bench.collect()
      bench.run()
    }
  }

  /// Returns the offsets of the matching records that narrowed plans find, and whether an index has failed.
  private func select(_ filters: [Filter], from start: Offset, bytes: Int, records: Int, in bench: inout JournalHarness)
    throws -> (offsets: [UInt64], hasFailed: Bool)
  {
    var result: (offsets: [UInt64], hasFailed: Bool) = ([], false)
    var next = start
    while let plain = bench.log.plan(from: next, maximumBytes: 4000) {
      let plan = bench.log.narrow(
        plain, to: filters, committed: bench.log.durable, maximumBytes: bytes, maximumRecords: records)
      let read = try plan.perform(on: &bench.disk).get()
      let entries = try read.entries()
      try #require(entries.next.offset > next)
      result.offsets += entries.bytes.records.filter { matches(filters, $0.bytes) }.map(\.offset)
      result.hasFailed = result.hasFailed || read.isIndexUnusable
      next = entries.next.offset
    }
    return result
  }

  private func matches(_ filters: [Filter], _ entry: [UInt8]) -> Bool {
    entry.withUnsafeBytes { bytes in
      let entry = RecordView(trusting: bytes.baseAddress!)
      return entry.kind == .record && filters.contains { $0.matches(entry.topic) }
    }
  }

  private func scan(_ filters: [Filter], from start: Offset, in bench: borrowing JournalHarness) -> [UInt64] {
    bench.appended.filter { $0.key >= start.value && matches(filters, $0.value) }.keys.sorted()
  }

  @Test("A selection finds what a scan finds, also if hashes collide", arguments: [1, 60, 1000], [1, 3, UInt32.max])
  func sameAsScan(nodeBytes: Int, mask: UInt32) throws {
    var random = SeededGenerator(seed: UInt64(nodeBytes) + UInt64(mask))
    var bench = try filled(450, nodeBytes: nodeBytes, &random)
    try index(&bench, upTo: Offset(430), mask: mask)
    for _ in 0..<60 {
      let filters = try (0...random.below(4)).map { _ in try Filter(name(&random, wildcards: true)) }
      let start = Offset(UInt64(1 + random.below(450)))
      let (bytes, records) = ([100, 700, 1 << 20][random.below(3)], [2, 1000][random.below(2)])
      let found = try select(filters, from: start, bytes: bytes, records: records, in: &bench)
      let expected = scan(filters, from: start, in: bench)
      #expect(found.offsets == expected && !found.hasFailed, "\(filters) from \(start)")
    }
  }

  @Test(
    "A wildcard at any level fetches only the records that match all other levels",
    arguments: ["devices/+/alarm", "+/+/alarm", "+/7/alarm/#", "devices/+/+/+", "+/news"])
  func wildcardAtAnyLevel(filter: String) throws {
    var settings = JournalHarness.small
    settings.smallestIndexingBytes = 1
    var bench = try JournalHarness(settings: settings)
    for number in 0..<400 {
      let kind = number % 100 == 7 ? "alarm" : "temperature"
      bench.append([[UInt8](repeating: 1, count: 200)], topic: "devices/\(number % 50)/\(kind)")
      bench.run()
    }
    try index(&bench, upTo: Offset(400))
    let filters = [try Filter(filter)]
    var fetched: [UInt64] = []
    var next = Offset(1)
    while let plain = bench.log.plan(from: next, maximumBytes: 4000) {
      let plan = bench.log.narrow(
        plain, to: filters, committed: Offset(400), maximumBytes: 1 << 20, maximumRecords: 1000)
      let entries = try plan.perform(on: &bench.disk).get().entries()
      fetched += try entries.bytes.records.filter { try matches([Filter("#")], $0.bytes) }.map(\.offset)
      next = entries.next.offset
    }
    #expect(fetched == scan(filters, from: Offset(1), in: bench))
  }

  @Test("A selection of offsets returns these entries and few others")
  func offsets() throws {
    var random = SeededGenerator(seed: 1)
    var bench = try filled(300, nodeBytes: 250, &random)
    try index(&bench, upTo: Offset(300))
    for offset in 1...300 as ClosedRange<UInt64> {
      let first = max(bench.log.extent(holding: Offset(offset)).offsets.lowerBound.value, offset - offset % 5)
      let plain = bench.log.plan(from: Offset(first), maximumBytes: 0)!
      let plan = bench.log.narrow(plain, upTo: Offset(offset), maximumBytes: 1 << 20)
      let found = try plan.perform(on: &bench.disk).get().entries().bytes.records.map(\.offset)
      #expect(Set(found).isSuperset(of: first...offset) && found.count < 12)
    }
  }

  @Test("No damaged byte of an index, and no index of other entries, changes what is found")
  func damaged() throws {
    var random = SeededGenerator(seed: 2)
    func closedLog() throws -> JournalHarness {
      var bench = try filled(25, nodeBytes: 60, &random)
      bench.log.endSegment(into: &bench.output)
      bench.collect()
      bench.runUntilIdle()
      try index(&bench, upTo: Offset(25))
      try bench.reopen()
      return bench
    }
    var bench = try closedLog()
    let name = JournalFileName.topics(Offset(1))
    let intact = bench.disk.files[name]!.bytes
    var versions = [try closedLog().disk.files[name]!.bytes, []]
    for position in intact.indices {
      versions.append(intact)
      versions[versions.count - 1][position] ^= 1 << (position % 8)
    }
    let filters = [try Filter("a/#"), try Filter("b/#")]
    let expected = scan(filters, from: Offset(1), in: bench)
    var failures = 0
    for bytes in versions {
      bench.disk.files[name]!.bytes = bytes
      let found = try select(filters, from: Offset(1), bytes: 1 << 20, records: 1000, in: &bench)
      #expect(found.offsets == expected)
      if found.hasFailed { failures += 1 }
    }
    #expect(failures > versions.count / 2)
  }

  @Test("An index is deleted with its segment, and an opening deletes one that has none")
  func files() throws {
    var random = SeededGenerator(seed: 3)
    var bench = try filled(450, nodeBytes: 1000, &random)
    try index(&bench, upTo: Offset(450))
    let first = JournalFileName.topics(Offset(1))
    let file = bench.disk.files[first]
    #expect(file != nil)
    _ = try bench.erase(in: 1...5) { _ in true }
    bench.runUntilIdle()
    #expect(bench.disk.files[first] == nil)

    let active = JournalFileName.topics(bench.log.activeSegment.first)
    (bench.disk.files[first], bench.disk.files[active]) = (file, file)
    try bench.reopen()
    #expect(bench.verdict == .clean && bench.disk.files[first] == nil && bench.disk.files[active] == nil)

    bench.log.reset(after: .zero, snapshot: nil, hardState: HardState(), into: &bench.output)
    bench.collect()
    bench.run()
    let left = bench.disk.files.keys.filter { $0.text.hasSuffix(".topics") }
    #expect(left.isEmpty)
  }
}
