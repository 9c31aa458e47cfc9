import Core
import Journal
import Testing

@testable import Disks
@testable import WAL
@testable import Simulator

/// A journal with its real writer and write-ahead log, on a disk that counts its syncs.
private final class WrittenJournal {
  let disk = SimulatedDisk(capacity: 4 << 20)
  private(set) var log: JournalLog
  private var commits: RoundCommitter<WALDirectory>
  private var output = JournalOutput()
  private let root: DirectoryHandle
  private let key = JournalKey(set: 0, journal: 0)

  init() throws {
    root = try DirectoryHandle(path: "/", in: SimulatedFileSystem(disk: disk, operatorFiles: OperatorFiles()))
    let directory = try root.directory(of: ShardID(0), creating: true)
    var files = JournalDisk(directory: directory)
    let opened = try JournalLog.open(disk: &files, settings: Self.settings)
    log = opened.log
    var settings = WALSettings()
    (settings.length, settings.quickRounds) = (256 << 10, 0)
    commits = RoundCommitter(files: WALDirectory(root: root), settings: settings)
    commits.attach(ShardWriter(disk: JournalDisk(directory: directory), shard: ShardID(0), key: key))
  }

  private static var settings: JournalSettings {
    var settings = JournalSettings()
    (settings.segmentBytes, settings.firstReserveBytes) = (4096, 4096)
    return settings
  }

  var segmentSizes: [Int] {
    disk.folder(at: "shards/0")?.files.filter { $0.name.hasSuffix(".log") }.map(\.file.size) ?? []
  }

  /// Three entries fill a segment. Returns the syncs until the entry is durable.
  @discardableResult func append(endingInheritance: Bool = false) -> Int {
    let before = disk.syncCount
    var entry = ByteBuffer()
    let stamp = RecordStamp(offset: log.next, previous: .zero, time: WallTime(milliseconds: 0), term: 1)
    let body = [UInt8](repeating: 1, count: 1200)
    body.withUnsafeBytes { ControlEntry.append(.noOp, body: $0, stamp: stamp, into: &entry) }
    _ = log.append(entry, into: &output)
    if endingInheritance { log.endSegment(forInheritance: true, into: &output) }
    while !output.batches.isEmpty {
      for batch in exchange(&output.batches, with: []) { commits.execute(batch, for: key) }
      commits.finishRound(at: .zero)
      var results: [DiskBatchResult] = []
      commits.drainResults { results += $0.results }
      for result in results {
        if let error = result.error {
          log.failed(result.ticket, error, into: &output)
        } else {
          log.completed(result.ticket, into: &output)
        }
      }
    }
    return disk.syncCount - before
  }

  func rest() { while commits.idleAfter != nil, log.isAccepting, !disk.isOff { commits.handleIdle() } }

  /// Returns the last entry that is left.
  func cutPower(seed: UInt64, replaysLog: Bool = true) throws -> Offset {
    var random = SeededGenerator(seed: seed)
    disk.restart(afterPowerLoss: true, &random)
    if replaysLog { #expect(try WALReplay.run(WALDirectory(root: root)).inDoubt.isEmpty) }
    var files = JournalDisk(directory: try root.directory(of: ShardID(0)))
    let opened = try JournalLog.open(disk: &files, settings: Self.settings)
    let (isAccepting, durable) = (opened.log.isAccepting, opened.log.durable)
    #expect(isAccepting, "seed \(seed)")
    return durable
  }
}

@Suite("Closing a segment", .optimised)
struct SegmentClosingScenarios {
  @Test("The entry that begins a segment waits for one sync more than the others, and the space is freed later")
  func syncs() throws {
    let journal = try WrittenJournal()
    #expect((0..<7).map { _ in journal.append() } == [1, 1, 1, 2, 1, 1, 2])
    #expect(journal.segmentSizes == [4096, 4096, 4096])
    journal.rest()
    #expect(journal.segmentSizes.map { $0 < 4096 } == [true, true, false])
  }

  @Test("A power cut at any operation loses no durable entry, and leaves no damage")
  func powerCuts() throws {
    for operations in 0... {
      let journal = try WrittenJournal()
      journal.disk.scheduleStop(after: operations / 3, seed: UInt64(operations))
      for number in 0..<9 where journal.log.isAccepting {
        journal.append()
        if number == 4 { journal.rest() }
      }
      let (durable, wasCut) = (journal.log.durable, journal.disk.isOff)
      #expect(try journal.cutPower(seed: UInt64(operations)) >= durable)
      guard wasCut else { return #expect(operations > 30) }
    }
  }

  @Test(
    "The segments that a child inherits are complete without the write-ahead log", arguments: [0, 1, 2, 3] as [UInt64])
  func inherited(seed: UInt64) throws {
    let journal = try WrittenJournal()
    for _ in 0..<4 { journal.append() }
    journal.append(endingInheritance: true)
    let isReady = journal.log.inheritance(upTo: Offset(5)) != nil
    #expect(isReady)
    #expect(try journal.cutPower(seed: seed, replaysLog: false) == Offset(5))
  }
}
