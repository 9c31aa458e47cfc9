import Core
import ShardAPI
import Testing

@testable import Wire

@Suite("One push for all event loops of an edge")
struct SharedPushTests {
  /// The runs of records that a loop wants, as a shard slices them.
  private func pieces(of batch: Bytes, wanting isWanted: () -> Bool) -> [Bytes] {
    var runs: [Range<Int>] = []
    var start = 0
    for length in batch.withUnsafeBytes({ RecordSequence(trusting: $0).map(\.length) }) {
      defer { start += length }
      guard isWanted() else { continue }
      let first = runs.last?.upperBound == start ? runs.removeLast().lowerBound : start
      runs.append(first..<start + length)
    }
    return runs.map(batch.slice)
  }

  @Test(
    "Each loop gets exactly its records, and each record is sent once", arguments: [false, true], [1, 300, 100_000])
  func model(isUnstored: Bool, limit: Int) throws {
    for seed in UInt64(1)...40 {
      var source = MessageSource(seed: seed)
      let batches =
        isUnstored
        ? [Bytes(joining: (0..<4).map { _ in source.unstoredRecords() })]
        : [source.records(6, from: 1), source.records(1, from: 9), source.records(5, from: 10)]
      let pushes = (0..<UInt32(2 + seed % 5)).map { loop in
        let quarters = source.random.below(5)
        let wanted = batches.flatMap { pieces(of: $0) { source.random.below(4) < quarters } }
        return (loop: EdgeLoopID(loop), push: FeedPush(shard: ShardID(2), pieces: wanted, upTo: Offset(20)))
      }
      var received: [EdgeLoopID: [FeedPush]] = [:]
      var sentBytes = 0
      for part in SharedPush(pushes, isUnstored: isUnstored).parts(ofAtMost: limit) {
        guard case .sharedPush(let shared) = try decoded(encoded(.sharedPush(part))).get() else { continue }
        sentBytes += Bytes(joining: shared.whole.pieces).count
        shared.forEach { loop, reply in
          if case .push(let push) = reply, !isUnstored { received[loop, default: []].append(push) }
          if case .unstored(let push) = reply, isUnstored { received[loop, default: []].append(push) }
        }
      }
      var wantedBytes: Set<UnsafeRawPointer> = []
      for (loop, push) in pushes {
        let parts = try #require(received[loop])
        #expect(Bytes(joining: parts.flatMap(\.pieces)) == Bytes(joining: push.pieces), "seed \(seed)")
        #expect(parts.last?.upTo == push.upTo)
        for piece in push.pieces { wantedBytes.formUnion((0..<piece.count).map { piece.readPointer + $0 }) }
      }
      #expect(sentBytes == wantedBytes.count, "seed \(seed)")
    }
  }

  @Test("A range that divides a record, or lies beyond the last, is refused", arguments: [24, 27, 28, 31])
  func wrongRange(position: Int) throws {
    var source = MessageSource(seed: 1)
    let push = FeedPush(shard: ShardID(2), pieces: [source.records(2, from: 1)], upTo: Offset(2))
    var bytes = try encoded(.sharedPush(SharedPush([(EdgeLoopID(0), push)], isUnstored: false)))
    #expect(decoded(bytes).failure == nil)
    bytes[position] ^= 1
    #expect(decoded(bytes).failure == .contradiction)
  }
}
