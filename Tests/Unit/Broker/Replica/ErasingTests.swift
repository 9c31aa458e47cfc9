import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite struct ErasingTests {
  @Test("After a split, the other half is hidden at once, and leaves the disk when the split is complete")
  func otherHalf() throws {
    let harness = try Harness()
    let map = harness.settings.shardMap
    let topics = (0..<100).flatMap { ["own/\($0)", "other/\($0)"] }.filter { map.shard(of: Bytes($0)) == Harness.shard }
    harness.publish(topics.map { Draft($0, String(repeating: ".", count: 1000)) })
    harness.settle()
    func run(seconds: Int) {
      for _ in 0..<4 * seconds {
        harness.tick(after: 250)
        harness.settle()
      }
    }
    var settings = ClusterSettings()
    settings.version = 2
    settings.plannedMap = try ShardMap(splits: map.splits + [.init(Harness.shard, by: .filter(Filter("other/#")))])
    harness.replica.learn(settings)
    run(seconds: 3)
    try #require(harness.replica.splits.hasUnbornChild)
    harness.replica.splits.endBirth(hasFailed: false, at: harness.now)
    run(seconds: 60)
    let others = topics.count { $0.hasPrefix("other") }
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).count == topics.count - others)
    #expect(harness.replica.status.counters.erasedBytes == 0 && harness.replica.firstUndivided != nil)

    harness.replica.learn(harness.replica.store.map.completed())
    run(seconds: 60)
    #expect(harness.replica.status.counters.erasedBytes >= 1000 * others)
    #expect(harness.replica.firstUndivided == nil)
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).count == topics.count - others)
  }

  @Test("After a deletion, its messages leave the disk, and every other read returns the same as before")
  func reads() throws {
    let harness = try Harness {
      $0.recentTailBytes = 0
      $0.readChunkBytes = 1000
      $0.smallestErasure = 1000
      $0.examinedBytesPerErasure = 3000
    }
    for number in 0..<300 {
      harness.publish([Draft(number % 3 == 0 ? "kept" : "deleted", "\(number)" + String(repeating: ".", count: 100))])
      harness.settle()
    }
    harness.delete("deleted")
    func answers() throws -> [[Seen]] {
      var found: [[Seen]] = []
      for offset in stride(from: 0, to: 300, by: 7) as StrideTo<UInt64> {
        for filter in ["#", "kept", "deleted"] {
          let page = try harness.page(.after(Offset(offset)), [filter])
          #expect(page.gap == nil)
          found.append(Seen.all(page.pieces))
        }
        found.append(try harness.history("kept", before: offset + 1).flatMap { Seen.all([$0]) })
      }
      found.append(Seen.all(try harness.page(.time(WallTime(milliseconds: 0)), ["#"]).pieces))
      return found
    }
    let before = try answers()
    harness.index()
    #expect(try answers() == before)
    let bytes = harness.replica.status.bytes
    for _ in 0..<40 {
      harness.tick(after: 1000)
      harness.settle()
    }
    #expect(harness.replica.status.bytes < bytes / 2)
    #expect(harness.replica.status.counters.erasedBytes > 20_000)
    #expect(try answers() == before)
    // The index of an erased segment has gone with it.
    for case .topics(let first, let version) in harness.disk.files.keys {
      #expect(harness.disk.files[.segment(first, version: version)] != nil)
    }
    harness.index()
    #expect(try answers() == before)
    try harness.reopen()
    harness.settle()
    #expect(try answers() == before)

    // Without a snapshot, the log alone no longer contains everything.
    for (name, file) in harness.disk.files where name.text.hasSuffix(".snapshot") {
      harness.disk.files[name]!.content[file.content.count / 2] ^= 1
    }
    try harness.reopen()
    #expect(
      harness.facts.contains { if case .damaged(let reason) = $0 { reason.contains("was erased") } else { false } })
  }

  @Test("The snapshots before erasing wait for the turn of the shard, which lasts while they are written")
  func turns() throws {
    let harness = try Harness { $0.smallestErasure = 15_000 }
    func run(mayErase: Bool) {
      harness.replica.allow(MaintenanceAllowance(mayErase: mayErase))
      for _ in 0..<60 {
        harness.tick(after: 1000)
        harness.settle()
      }
    }
    harness.publish([Draft("kept"), Draft("deleted", String(repeating: ".", count: 20_000))])
    harness.settle()
    harness.delete("deleted")
    run(mayErase: false)
    #expect(!harness.replica.isErasing)
    #expect(!harness.disk.files.keys.contains { $0.text.hasSuffix(".snapshot") })

    // The disk does not answer.
    harness.replica.allow(MaintenanceAllowance(mayErase: true))
    for _ in 0..<5 {
      harness.tick()
      #expect(harness.replica.isErasing)
    }
    run(mayErase: true)
    #expect(!harness.replica.isErasing && harness.replica.status.counters.erasedBytes > 19_000)
  }

  @Test(
    "A shard whose child waits for its birth lets the other shards erase, whenever the split comes", arguments: 0..<4)
  func splitWhileErasing(afterTicks delay: Int) throws {
    let harness = try Harness { $0.smallestErasure = 1000 }
    for number in 0..<300 {
      harness.publish([Draft(number % 3 == 0 ? "kept" : "deleted", String(repeating: ".", count: 100))])
      harness.settle()
    }
    harness.delete("deleted")
    for _ in 0..<100 where harness.reads.isEmpty {
      harness.endTurn()
      while !harness.batches.isEmpty { harness.write() }
      harness.tick(after: 1000)
    }
    try #require(harness.replica.maintenance.eraser.isErasing)
    while !harness.batches.isEmpty { harness.write() }
    // The eraser's read ends while the disk still writes a mark, so the new segment must wait.
    func step() {
      harness.publish([Draft("kept")])
      harness.endTurn()
      harness.replica.store.log.requestMark()
      harness.tick(after: 5000)
      harness.write()
      while !harness.reads.isEmpty { harness.read() }
      harness.settle()
    }
    for _ in 0..<delay { step() }
    var settings = ClusterSettings()
    settings.version = 2
    let split = ShardMap.Split(Harness.shard, by: .filter(try Filter("other/#")))
    settings.plannedMap = try ShardMap(splits: harness.settings.shardMap.splits + [split])
    harness.replica.learn(settings)
    for _ in 0..<5 { step() }
    try #require(harness.replica.splits.hasUnbornChild)
    #expect(!harness.replica.maintenance.eraser.isErasing)
  }

  @Test("A few large messages among many small ones leave the disk within a minute, also after an earlier deletion")
  func largeMessages() throws {
    let harness = try Harness { $0.smallestErasure = 15_000 }
    harness.publish((0..<300).map { Draft("kept", "\($0)") })
    for topic in ["first", "second"] { harness.publish([Draft(topic, String(repeating: ".", count: 20_000))]) }
    harness.settle()
    for topic in ["first", "second"] {
      let before = harness.replica.status.bytes
      harness.delete(topic)
      for _ in 0..<60 {
        harness.tick(after: 1000)
        harness.settle()
      }
      #expect(harness.replica.status.bytes < before - 19_000, "\(topic)")
    }
  }
}

extension Harness {
  /// Deletes a topic, as `tidings topics delete` does.
  func delete(_ topic: String) {
    let batch = PublishBatch()
    var draft = RecordDraft()
    draft.flags = .noMessage
    var change = ByteBuffer()
    TopicChange(.delete).encode(into: &change)
    draft.encode(topic: topic, properties: change.freeze().array, payload: [], into: &batch.records)
    batch.entries.append(PublishEntry(ticket: ticket(), length: batch.records.count, wantsAnswer: true))
    receive(ShardRequest(edge: EdgeLoopID(1), ticket: .none, .publish(batch)))
    endTurn()
    settle()
  }
}
