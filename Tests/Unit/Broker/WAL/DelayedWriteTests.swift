import Core
import Journal
import Testing

@testable import WAL

@Suite("Writes that are durable in the write-ahead log, and reach their files later")
struct DelayedWriteTests {
  private static let length = 100
  private let disk = PowerLossDisk(seed: 1)
  private let file = JournalFileName.segment(Offset(1))
  private let shards = [ShardID(0), ShardID(1)]
  private var commits: RoundCommitter<PowerLossDisk>
  private var rounds = 0

  init() throws {
    var settings = WALSettings()
    settings.length = 1 << 20
    commits = RoundCommitter(files: disk, settings: settings)
    for shard in shards {
      try disk.perform(.create(file, reserve: 4 * DelayedWrites.capacity), of: shard)
      commits.attach(ShardWriter(disk: directory(shard), shard: shard, key: JournalKey(set: 0, journal: shard.index)))
    }
  }

  private func directory(_ shard: ShardID) -> PowerLossDisk.ShardDisk {
    PowerLossDisk.ShardDisk(virtualDisk: disk, shard: shard)
  }

  /// Appends to both shards. Like a journal, each write overwrites the footer of the previous one. Returns whether all
  /// were confirmed.
  @discardableResult private mutating func append(rounds count: Int) -> Bool {
    let bytes = Bytes([UInt8](repeating: 7, count: Self.length) + [9, 9])
    var isConfirmed = true
    for round in rounds..<rounds + count {
      let batch = DiskBatch(
        ticket: JournalTicket(UInt64(round + 1)),
        operations: [.write(file, at: round * Self.length, bytes), .sync(file)])
      for shard in shards { commits.execute(batch, for: JournalKey(set: 0, journal: shard.index)) }
      commits.finishRound(at: .zero)
      commits.drainResults { if $0.results.contains(where: { $0.error != nil }) { isConfirmed = false } }
    }
    rounds += count
    return isConfirmed
  }

  /// What a reader of the first shard finds.
  private func read(_ range: Range<Int>) -> [UInt8] {
    var buffer = ByteBuffer()
    buffer.append(Array(disk.contents(.journal(shards[0], file))![range]))
    directory(shards[0]).withDelayedWrites { $0.part(in: range, of: file) }?.apply(
      to: &buffer, readFrom: range.lowerBound)
    return buffer.freeze().array
  }

  private var inFiles: [Int] { shards.map { disk.contents(.journal($0, file))!.count { $0 == 7 } / Self.length } }

  @Test("A small round costs one write and one sync, however many shards it has")
  mutating func operations() {
    let before = disk.operations
    append(rounds: 10)
    #expect(disk.operations - before == 20)
    commits.checkpoint()
    #expect(inFiles == [10, 10])
  }

  @Test("Readers find everything that was confirmed: in the file, in memory, or in both")
  mutating func reading() {
    append(rounds: 400)
    let end = 400 * Self.length
    let written = inFiles[0] * Self.length
    #expect((1..<end).contains(written))
    let expected = [UInt8](repeating: 7, count: end) + [9, 9, 0]
    for range in [0..<10, written - 5..<written + 5, written + 1..<end, 0..<end + 3, end + 2..<end + 3] {
      #expect(read(range) == Array(expected[range]), "\(range)")
    }
  }

  /// A shard whose journal has failed still serves reads, also while the node tries to replay the log.
  @Test("A replay that fails halfway leaves no old footer among the entries", arguments: 1...12)
  mutating func interruptedReplay(failingOperation: Int) {
    append(rounds: 200)
    #expect(inFiles[0] > 12)
    disk.failAt = disk.operations + 1
    commits.checkpoint()
    disk.failAt = disk.operations + failingOperation
    let replayed = try? WALReplay.run(disk)
    #expect(replayed == nil)
    #expect(read(0..<200 * Self.length).allSatisfy { $0 == 7 })
  }

  @Test(
    "If they cannot be written, the shard fails, readers still find them, and the next start takes them from the log")
  mutating func failure() throws {
    append(rounds: 10)
    disk.failAt = disk.operations + 1
    commits.checkpoint()
    #expect(!append(rounds: 1))
    #expect(read(0..<10 * Self.length).allSatisfy { $0 == 7 })
    commits.stop()
    disk.discardUnsynced()
    #expect(inFiles == [0, 0])
    _ = try WALReplay.run(disk)
    #expect(inFiles == [10, 10])
  }
}
