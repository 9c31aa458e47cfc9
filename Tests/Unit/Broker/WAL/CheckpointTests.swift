import Core
import Journal
import Testing

@testable import WAL

@Suite("Checkpoints")
struct CheckpointTests {
  @Test("The syncs of a checkpoint overlap, up to a limit, and all files survive a power cut", arguments: [3, 32])
  func overlappingSyncs(limit: Int) throws {
    let disk = PowerLossDisk(seed: 1)
    let shards = (0..<7).map { (index: Int) in ShardID(index) }
    let file = JournalFileName.segment(Offset(1))
    var settings = WALSettings()
    settings.length = 256 << 10
    settings.concurrentSyncs = limit
    var commits = RoundCommitter(files: disk, settings: settings)
    for shard in shards {
      let key = JournalKey(set: 0, journal: shard.index)
      try disk.perform(.create(file, reserve: 1), of: shard)
      commits.attach(
        ShardWriter(disk: PowerLossDisk.ShardDisk(virtualDisk: disk, shard: shard), shard: shard, key: key))
      commits.execute(DiskBatch(ticket: JournalTicket(1), .append(file, at: 0, Bytes("x"))), for: key)
    }
    commits.finishRound(at: .zero)
    commits.checkpoint()
    #expect(disk.pendingSyncs.most == min(limit, shards.count))
    disk.discardUnsynced()
    for shard in shards { #expect(disk.contents(.journal(shard, file)) == [UInt8(ascii: "x")]) }
  }

  @Test("A message leaves a log that is never idle and never full within 40 s")
  func messagesLeave() throws {
    let disk = PowerLossDisk(seed: 1)
    let shards = [ShardID(0), ShardID(1)]
    let file = JournalFileName.segment(Offset(1))
    var settings = WALSettings()
    settings.length = 1 << 20
    var commits = RoundCommitter(files: disk, settings: settings)
    for shard in shards {
      try disk.perform(.create(file, reserve: 4096), of: shard)
      let key = JournalKey(set: 0, journal: shard.index)
      commits.attach(
        ShardWriter(disk: PowerLossDisk.ShardDisk(virtualDisk: disk, shard: shard), shard: shard, key: key))
    }
    func write(_ text: String, second: Int) {
      for shard in shards {
        let batch = DiskBatch(ticket: JournalTicket(1), .append(file, at: 10 * second, Bytes(text)))
        commits.execute(batch, for: JournalKey(set: 0, journal: shard.index))
      }
      commits.finishRound(at: .zero + .seconds(second))
    }
    func logHasSecret() -> Bool {
      String(decoding: disk.contents(.log(.log(0))) ?? [], as: UTF8.self).contains("secret")
    }
    for second in 0..<10 { write("other", second: second) }
    write("secret", second: 10)
    #expect(logHasSecret())
    for second in 11...50 { write("other", second: second) }
    #expect(!logHasSecret())
  }
}
