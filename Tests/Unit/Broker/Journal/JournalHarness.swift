import Core
import Journal
import Testing

/// A journal on a simulated disk, and the entries that it must not lose.
struct JournalHarness: ~Copyable {
  var disk: SimulatedDisk
  var log: JournalLog
  var verdict: JournalVerdict
  var output = JournalOutput()
  var facts: [JournalFact] = []
  /// The batches that were submitted but not performed.
  var waiting: [DiskBatch] = []
  /// Every appended entry that was not truncated, by offset.
  var appended: [UInt64: [UInt8]] = [:]
  /// The erased entries, as they were appended. They can still be on the disk.
  var erased: [UInt64: [UInt8]] = [:]
  /// The current term. Entries of different terms differ.
  var term: UInt64 = 1
  /// Other valid states after a crash, besides `appended`.
  var alternatives: [CrashOutcome] = []
  /// The last offset before the start of the log.
  var base: UInt64 = 0
  /// The snapshot with which the log began.
  var snapshot: Offset?
  /// The other results of the last opening.
  var hardState: RecoveredHardState
  var foundSnapshot: Snapshot?
  var foundCommitted: Offset
  var replaced: [JournalFileName]
  /// Changes batches before they are performed, to simulate errors in the journal.
  var sabotage: ((inout DiskBatch) -> Void)?
  let settings: JournalSettings

  /// Payloads repeat these bytes.
  private static let pattern = [UInt8](1...250)

  static var small: JournalSettings {
    var settings = JournalSettings()
    settings.firstReserveBytes = 4096
    settings.largestReserveBytes = 8192
    settings.segmentBytes = 16384
    settings.indexSpacingBytes = 512
    settings.indexSaveBytes = 6000
    settings.scanBytes = 1024
    return settings
  }

  init(disk: SimulatedDisk = SimulatedDisk(), settings: JournalSettings = JournalHarness.small) throws {
    var disk = disk
    disk.defersSyncs = false
    let opening = try JournalLog.open(disk: &disk, settings: settings)
    self.disk = disk
    self.settings = settings
    verdict = opening.verdict
    hardState = opening.hardState
    foundSnapshot = opening.snapshot
    foundCommitted = opening.committed
    replaced = opening.replacedFiles
    log = opening.log
  }

  /// Appends one batch with an entry for every payload.
  mutating func append(_ payloads: [[UInt8]], at time: Int64 = 1000, topic: String = "a/b") {
    var buffer = ByteBuffer()
    var offset = log.next
    for payload in payloads {
      let start = buffer.count
      RecordDraft().encode(topic: topic, payload: payload, into: &buffer)
      buffer.withUnsafeMutableBytes { all in
        RecordStamp(offset: offset, previous: .zero, time: WallTime(milliseconds: time), term: term)
          .stamp(all.baseAddress! + start)
        appended[offset.value] = Array(all[start...])
      }
      offset = offset.next
    }
    _ = log.append(buffer, into: &output)
    collect()
  }

  mutating func append(count: Int, size: Int = 20, at time: Int64 = 1000) {
    var pattern = Self.pattern
    while pattern.count < count + size { pattern += pattern }
    append((0..<count).map { Array(pattern[$0..<$0 + size]) }, at: time)
  }

  mutating func tick(milliseconds: Int) {
    log.tick(at: Instant.zero + .milliseconds(milliseconds), into: &output)
    collect()
  }

  /// Runs until no work is left.
  mutating func runUntilIdle() {
    run()
    tick(milliseconds: 100_000)
    run()
    tick(milliseconds: 200_000)
    run()
  }

  mutating func collect() {
    for var batch in output.batches {
      sabotage?(&batch)
      waiting.append(batch)
    }
    facts += output.facts
    output.removeAll()
  }

  /// Performs all pending batches, and those that result from them.
  mutating func run() {
    while !waiting.isEmpty { runOne() }
  }

  mutating func runOne() {
    runRound(of: 1)
  }

  /// Performs some batches, completes the delayed syncs, and reports all results.
  mutating func runRound(of count: Int, afterEach check: ((borrowing JournalHarness) -> Void)? = nil) {
    let round = waiting.prefix(count)
    waiting.removeFirst(round.count)
    var answers: [(JournalTicket, DiskError?)] = []
    for batch in round {
      var failure: DiskError?
      for operation in batch.operations where failure == nil {
        do throws(DiskError) { try disk.perform(operation) } catch { failure = error }
        check?(self)
      }
      answers.append((batch.ticket, failure))
      // After a fatal error, the state of the disk is unknown, so nothing after it is performed.
      if let failure, failure.kind != .noSpace { break }
    }
    do throws(DiskError) { try disk.sync() } catch { Issue.record("a sync failed: \(error)") }
    for (ticket, error) in answers {
      alternatives.removeAll { $0.until == ticket && error == nil }
      if let error { log.failed(ticket, error, into: &output) } else { log.completed(ticket, into: &output) }
    }
    if output.facts.contains(where: { if case .resetDone = $0 { true } else { false } }) { alternatives = [] }
    collect()
    check?(self)
  }

  /// Performs only the first operations of the next batch, like a crash in the middle.
  mutating func runPart(_ count: Int) throws {
    guard let batch = waiting.first else { return }
    for operation in batch.operations.prefix(count) {
      do throws(DiskError) { try disk.perform(operation) } catch {
        guard error.kind == .noSpace else { throw error }
        return
      }
    }
  }

  mutating func reopen() throws {
    waiting = []
    alternatives = []
    output.removeAll()
    // Opening waits for every sync.
    let putsSyncsOff = disk.defersSyncs
    disk.defersSyncs = false
    defer { disk.defersSyncs = putsSyncsOff }
    let opening = try JournalLog.open(disk: &disk, settings: settings)
    verdict = opening.verdict
    hardState = opening.hardState
    foundSnapshot = opening.snapshot
    foundCommitted = opening.committed
    replaced = opening.replacedFiles
    log = opening.log
  }

  mutating func read(_ plan: ReadPlan) throws -> Bytes {
    var buffer = ByteBuffer()
    try disk.read(plan.file, at: plan.position, count: plan.length, into: &buffer)
    return buffer.freeze()
  }

  /// Erases entries of the first closed segment with entries in `range`. Returns false if there is no such segment.
  mutating func erase(in range: ClosedRange<UInt64>, merging: Bool = false, where isErased: (UInt64) -> Bool) throws
    -> Bool
  {
    guard var new = log.replacement(forEntriesIn: Offset(range.lowerBound)...Offset(range.upperBound), merging: merging)
    else {
      return false
    }
    while !new.isComplete {
      let plan = log.plan(from: new.next, maximumBytes: 700)!
      let entries = try plan.parse(read(plan))
      entries.bytes.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) where !new.isComplete {
          guard entry.kind == .erased || (range.contains(entry.offset.value) && isErased(entry.offset.value)) else {
            new.keep(entry)
            continue
          }
          if entry.kind != .erased { erased[entry.offset.value] = appended[entry.offset.value] }
          new.erase(entry)
        }
      }
    }
    log.replace(with: new, into: &output)
    collect()
    return true
  }

  /// Returns every durable entry, read with read plans. Erased entries are returned as they were appended. Throws
  /// `JournalDamage` if an entry is wrong.
  mutating func readAll(maximumBytes: Int = 700) throws -> [UInt64: [UInt8]] {
    var found: [UInt64: [UInt8]] = [:]
    var place: ReadPosition?
    while let plan = place.map({ log.plan(continuing: $0, maximumBytes: maximumBytes) })
      ?? (place == nil ? log.plan(from: log.first, maximumBytes: maximumBytes) : nil)
    {
      let entries = try plan.parse(read(plan))
      #expect(entries.count > 0)
      entries.bytes.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) {
          for offset in entry.offset.value...entry.lastOffset.value {
            found[offset] = entry.kind == .erased ? erased[offset] ?? [] : Array(entry.encoded)
          }
        }
      }
      place = entries.next
    }
    return found
  }
}

extension Bytes {
  var records: [(offset: UInt64, bytes: [UInt8])] {
    withUnsafeBytes { all in
      RecordSequence(trusting: all).map { ($0.offset.value, Array($0.encoded)) }
    }
  }
}

/// Returns the entries after the snapshot, or throws the damage that is found.
func replayed(_ disk: SimulatedDisk, _ settings: JournalSettings = JournalHarness.small) throws -> [UInt64: [UInt8]] {
  var disk = disk
  var opening = try JournalLog.open(disk: &disk, settings: settings)
  var found: [UInt64: [UInt8]] = [:]
  while let chunk = try opening.replay.next(disk: &disk) {
    for entry in chunk.records { found[entry.offset] = entry.bytes }
  }
  return found
}
