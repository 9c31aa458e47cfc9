import Core
import Reading
import ShardAPI
import Testing

/// Records as a shard pushes them.
enum Pushes {
  static func record(_ offset: UInt64, _ topic: String, bytes: Int = 10) -> Bytes {
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: topic, payload: [UInt8](repeating: 1, count: bytes), into: &buffer)
    buffer.withUnsafeMutableBytes {
      RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 0), term: 1).stamp(
        $0.baseAddress.unsafelyUnwrapped)
    }
    return buffer.freeze()
  }
}

@Suite("Recent cache")
struct RecentCacheTests {
  private func offsets(_ cache: RecentCache, after offset: UInt64, most: Int = .max) -> [UInt64] {
    var found: [UInt64] = []
    cache.forEach(after: Offset(offset)) { record in
      found.append(record.offset.value)
      return found.count < most
    }
    return found
  }

  @Test("The cache contains the newest records after its floor, within its size limit", arguments: 1...10)
  func model(seed: UInt64) {
    var chance = SeededGenerator(seed: seed)
    let bound = 1000 + chance.below(4000)
    var cache = RecentCache(maximumBytes: bound)
    var pushed: [UInt64] = []
    var next: UInt64 = 1
    for _ in 0..<500 {
      if chance.below(60) == 0 {
        next += UInt64(chance.below(5))
        cache.restart(at: Offset(next - 1))
        pushed.removeAll()
        #expect(cache.byteCount == 0 && cache.floor == Offset(next - 1))
        continue
      }
      var pieces: [Bytes] = []
      for _ in 0..<chance.below(4) {
        var piece = ByteBuffer()
        for _ in 0...chance.below(3) {
          next += UInt64(chance.below(3))
          piece.append(Pushes.record(next, "t", bytes: chance.below(300)))
          pushed.append(next)
          next += 1
        }
        pieces.append(piece.freeze())
      }
      next += UInt64(chance.below(3))
      cache.append(pieces, upTo: Offset(next - 1))
      #expect(cache.byteCount <= bound)
      let from = cache.floor.value + UInt64(chance.below(Int(next - cache.floor.value) + 2))
      #expect(offsets(cache, after: from) == pushed.filter { $0 > from }, "seed \(seed)")
      #expect(
        offsets(cache, after: cache.floor.value, most: 3) == Array(pushed.filter { $0 > cache.floor.value }.prefix(3)))
    }
  }

  @Test("A small message does not keep the large batch in memory in which it arrived")
  func smallPart() {
    let small = Pushes.record(1, "quiet")
    let batch = Bytes(joining: [small, Pushes.record(2, "busy", bytes: 40_000)])
    var cache = RecentCache()
    cache.append([batch.slice(0..<small.count)], upTo: Offset(2))
    let kept = cache.records(after: .zero, maximumBytes: .max).pieces
    #expect(kept == [small])
    #expect(kept.first?.readPointer != batch.readPointer)
    extendLifetime(batch)
  }

  @Test("If only the first part of a push is removed, the cache starts directly before the rest")
  func partOfPush() {
    let records = [3, 7].map { Pushes.record($0, "a", bytes: 300) }
    var cache = RecentCache(maximumBytes: 500)
    cache.append(records, upTo: Offset(9))
    #expect(cache.floor == Offset(6) && offsets(cache, after: 6) == [7])
    #expect(cache.hasPushes(after: Offset(6)) && !cache.hasPushes(after: Offset(9)))
  }

  @Test("After a push that is larger than the cache, the cache is empty and still works")
  func tooLarge() {
    var cache = RecentCache(maximumBytes: 500)
    cache.append([Pushes.record(1, "a")], upTo: Offset(1))
    cache.append([Pushes.record(2, "a", bytes: 1000)], upTo: Offset(5))
    #expect(cache.byteCount == 0 && cache.floor == Offset(5))
    cache.append([Pushes.record(6, "a")], upTo: Offset(6))
    #expect(offsets(cache, after: 5) == [6])
  }
}
