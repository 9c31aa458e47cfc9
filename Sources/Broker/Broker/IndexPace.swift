internal import Replica

/// Throttles topic indexing for the shards of one event loop. This bounds the memory, and leaves disk and CPU time for
/// other work while an existing data directory is being indexed.
struct IndexPace {
  /// The budget for all event loops of a broker together. With a tick every 50 ms, that is 80 MiB per second.
  private static let bytesPerTick = 4 << 20
  /// The largest read of one indexing step. A subscriber's read may have to wait behind it.
  private static let largestStep = 1 << 20

  /// The shard that is asked first.
  private var first = 0
  private var allowance = 0
  /// The bytes that may still be indexed in this tick.
  private var credit = 0

  /// `loops` is the number of event loops with shards.
  mutating func beginTick(_ shards: [HostedShard], loops: Int) {
    allowance = Self.bytesPerTick / max(1, loops)
    credit = allowance - shards.reduce(0) { $0 + $1.replica.indexingBytes }
  }

  /// Offers a step to one shard after the other, while there is credit. Call this also when a step has ended.
  mutating func advance(_ shards: [HostedShard], offer: (HostedShard, _ maximumBytes: Int) -> Void) {
    for index in first..<first + shards.count where credit > 0 {
      let shard = shards[index % shards.count]
      guard shard.replica.indexingBytes == 0 else { continue }
      offer(shard, min(allowance, Self.largestStep))
      credit -= shard.replica.indexingBytes
      first = (index + 1) % shards.count
    }
  }
}
