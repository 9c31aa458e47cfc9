import Core
import Testing

@testable import Journal

/// Information from outside the log: it may lack entries, or a newer release wrote it.
@Suite struct InDoubtTests {
  private func log(of count: Int) throws -> SimulatedDisk {
    var disk = SimulatedDisk()
    var opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    var output = JournalOutput()
    for _ in 0..<count {
      var entry = ByteBuffer()
      RecordDraft().encode(topic: "t", payload: [UInt8](repeating: 7, count: 100), into: &entry)
      let next = opening.log.next
      entry.withUnsafeMutableBytes {
        RecordStamp(offset: next, previous: .zero, time: WallTime(milliseconds: 5), term: 1).stamp($0.baseAddress!)
      }
      _ = opening.log.append(entry, into: &output)
      try carryOut(&output, &opening.log, &disk)
    }
    return disk
  }

  private func carryOut(_ output: inout JournalOutput, _ log: inout JournalLog, _ disk: inout SimulatedDisk) throws {
    while !output.batches.isEmpty {
      let batches = output.batches
      output.removeAll()
      for batch in batches {
        for operation in batch.operations { try disk.perform(operation) }
        log.completed(batch.ticket, into: &output)
      }
    }
  }

  @Test("A log that may lack entries stays damaged after restarts, can be read to its end, and is intact after a reset")
  func inDoubt() throws {
    var disk = try log(of: 5)
    try disk.perform(.replace(.doubt, header: InDoubtFile.encode(reason: "group-0.log was damaged"), body: Bytes()))
    for _ in 0..<2 {
      let before = disk.files.mapValues(\.bytes)
      var opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
      #expect(opening.verdict == .corrupt(.inDoubt("group-0.log was damaged")))
      #expect(opening.log.durable == Offset(5))
      var count = 0
      do throws(ReplayError) {
        while let chunk = try opening.replay.next(disk: &disk) {
          chunk.withUnsafeBytes { for _ in RecordSequence(trusting: $0) { count += 1 } }
        }
        Issue.record("the replay reports no damage")
      } catch {
        #expect(error == .damage(.inDoubt("group-0.log was damaged")))
      }
      #expect(count == 5 && disk.files.mapValues(\.bytes) == before)
    }
    var opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    var output = JournalOutput()
    opening.log.reset(after: .zero, snapshot: nil, hardState: HardState(term: 3), into: &output)
    // If the reset is interrupted before its end, the log is still damaged.
    var cut = disk
    let operations = output.batches[0].operations
    for (number, operation) in operations.enumerated() {
      try cut.perform(operation)
      var copy = cut
      var settings = JournalSettings()
      settings.allowsNewLog = false
      let found = try JournalLog.open(disk: &copy, settings: settings)
      let isLast = number == operations.count - 1
      if case .corrupt = found.verdict {
        #expect(!isLast)
      } else {
        #expect(found.verdict == .clean && found.log.durable == .zero)
      }
    }
    try carryOut(&output, &opening.log, &disk)
    #expect(disk.files[.doubt] == nil)
    #expect(try JournalLog.open(disk: &disk, settings: JournalSettings()).verdict == .clean)
  }

  @Test("A file of a newer release is rejected, and nothing is changed", arguments: [JournalFileName.mark, .hardState])
  func newer(name: JournalFileName) throws {
    var disk = try log(of: 3)
    // The mark has two slots, and only one of them may be in use.
    for start in [0, 4096] where disk.files[name].map({ $0.bytes.count > start && $0.bytes[start] != 0 }) ?? false {
      disk.files[name]?.bytes.replaceSubrange(start + 8..<start + 12, with: [2, 2, 2, 2])
    }
    let before = disk.files.mapValues(\.bytes)
    do throws(DiskError) {
      _ = try JournalLog.open(disk: &disk, settings: JournalSettings())
      Issue.record("the journal was opened")
    } catch {
      #expect(error.kind == .newerRelease && "\(error)".contains("newer release"))
    }
    #expect(disk.files.mapValues(\.bytes) == before)
  }
}
