import Core
import Journal
import Testing

@testable import WAL

@Suite("Rounds with a single file")
struct SingleFileTests {
  @Test(
    "Only frequent small writes are logged, and all survive a power cut",
    arguments: [(1, 300, true), (200, 300, false), (1, 40_000, false)])
  func logging(milliseconds: Int, length: Int, isLogged: Bool) throws {
    let disk = PowerLossDisk(seed: 1)
    let shard = ShardID(0)
    let key = JournalKey(set: 0, journal: 0)
    let file = JournalFileName.segment(Offset(1))
    try disk.perform(.create(file, reserve: 12 * length), of: shard)
    var settings = WALSettings()
    settings.length = 256 << 10
    var commits = RoundCommitter(files: disk, settings: settings)
    commits.attach(ShardWriter(disk: PowerLossDisk.ShardDisk(virtualDisk: disk, shard: shard), shard: shard, key: key))
    let bytes = Bytes([UInt8](repeating: 7, count: length))
    for round in 0..<12 {
      commits.execute(
        DiskBatch(ticket: JournalTicket(UInt64(round + 1)), .append(file, at: round * length, bytes)), for: key)
      commits.finishRound(at: .zero + .milliseconds(round * milliseconds))
    }
    #expect(commits.loggedShards.isEmpty != isLogged)
    disk.discardUnsynced()
    _ = try WALReplay.run(disk)
    #expect(disk.contents(.journal(shard, file))?.count { $0 == 7 } == 12 * length)
  }
}
