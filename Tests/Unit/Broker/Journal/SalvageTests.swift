import Core
import Journal
import Testing

/// What an export, a restore from a data directory and the background check find in damaged files.
@Suite struct SalvageTests {
  private struct Salvaged: Equatable {
    var entries: [UInt64: [UInt8]] = [:]
    var lost: [ClosedRange<UInt64>] = []
  }

  /// 80 entries in several segments, and snapshots at 5 and 9.
  private func filledJournal() throws -> JournalHarness {
    var bench = try JournalHarness()
    for _ in 0..<8 { bench.append(count: 10, size: 500) }
    bench.runUntilIdle()
    for offset in [5, 9] as [UInt64] {
      let snapshot = Snapshot(offset: Offset(offset), body: Bytes("the state at \(offset)"))
      bench.log.writeSnapshot(snapshot, into: &bench.output)
      bench.collect()
      bench.run()
    }
    return bench
  }

  private func segmentStarts(on disk: SimulatedDisk) -> [UInt64] {
    disk.files.keys.compactMap { name -> UInt64? in
      if case .segment(let first, _) = name { first.value } else { nil }
    }.sorted()
  }

  private func salvage(_ disk: SimulatedDisk, from offset: Offset = .zero) throws -> Salvaged {
    var disk = disk
    var salvage = try LogSalvage(disk: &disk)
    salvage.skip(to: offset)
    var found = Salvaged()
    while let finding = try salvage.next(disk: &disk) {
      switch finding {
      case .entries(let bytes): for entry in bytes.records { found.entries[entry.offset] = entry.bytes }
      case .lost(let from, let through): found.lost.append(from.value...through.value)
      }
    }
    return found
  }

  @Test("An intact log is salvaged completely, or from the segment that contains an offset")
  func intact() throws {
    let bench = try filledJournal()
    let (disk, appended) = (bench.disk, bench.appended)
    #expect(try salvage(disk) == Salvaged(entries: appended))
    let second = segmentStarts(on: disk)[1]
    #expect(try salvage(disk, from: Offset(second)) == Salvaged(entries: appended.filter { $0.key >= second }))
    #expect(try salvage(disk, from: Offset(second - 1)) == Salvaged(entries: appended))
  }

  @Test("A damaged entry is reported as lost, and all others are salvaged, wherever it is in its segment")
  func damagedEntry() throws {
    let bench = try filledJournal()
    let appended = bench.appended
    let starts = segmentStarts(on: bench.disk)
    for offset in [1, 2, starts[1] - 1, starts[1], 79, 80] {
      var disk = bench.disk
      let segment = JournalFileName.segment(Offset(starts.last { $0 <= offset }!))
      let place = try #require(disk.files[segment]!.bytes.firstRange(of: appended[offset]!))
      disk.flip(segment, bit: (place.upperBound - 100) * 8)
      let expected = Salvaged(entries: appended.filter { $0.key != offset }, lost: [offset...offset])
      #expect(try salvage(disk) == expected, "entry \(offset)")
    }
  }

  @Test("The entries of a missing segment are reported as lost, also at the end of the log")
  func missingSegment() throws {
    let bench = try filledJournal()
    let appended = bench.appended
    let starts = segmentStarts(on: bench.disk).filter { $0 <= 80 }
    try #require(starts.count >= 3)
    for range in [starts[1]...(starts[2] - 1), starts[starts.count - 1]...80] {
      var disk = bench.disk
      disk.files[.segment(Offset(range.lowerBound))] = nil
      #expect(try salvage(disk) == Salvaged(entries: appended.filter { !range.contains($0.key) }, lost: [range]))
    }
  }

  @Test("The newest intact snapshot is salvaged")
  func snapshot() throws {
    let bench = try filledJournal()
    var disk = bench.disk
    var found = [try LogSalvage(disk: &disk).snapshot?.offset]
    for damaged in [Offset(9), Offset(5)] {
      disk.flip(.snapshot(damaged), bit: 200)
      found.append(try LogSalvage(disk: &disk).snapshot?.offset)
    }
    #expect(found == [Offset(9), Offset(5), nil])
  }

  @Test("The background check notices any damaged byte of a snapshot, in parts of any size", arguments: [1, 40, 1000])
  func snapshotCheck(partBytes: Int) throws {
    var bench = try filledJournal()
    let intact = bench.disk
    let newest = bench.log.snapshotChecks.last!
    let bytes = intact.files[.snapshot(newest.offset)]!.bytes.indices
    for damaged in [nil] + bytes.map(Int?.some) {
      bench.disk = intact
      if let damaged { bench.disk.flip(.snapshot(newest.offset), bit: damaged * 8) }
      var check = newest
      var isIntact: Bool?
      while isIntact == nil {
        let part = try bench.read(check.nextPlan(maximumBytes: partBytes))
        isIntact = check.add(part)
      }
      #expect(isIntact == (damaged == nil), "byte \(damaged ?? -1)")
    }
  }
}
