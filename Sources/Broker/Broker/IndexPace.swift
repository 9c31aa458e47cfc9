internal import Replica

/// Limits how much of their logs the shards of an event loop index by topic at a time. That bounds the memory, and leaves
/// the disk and a processor to other work while an old data directory gets its index.
struct IndexPace {
  /// For all event loops of a broker together. With a tick every 50 ms, that is 80 MiB a second.
  private static let bytesPerTick = 4 << 20
  /// A reader can wait for one such read.
  private static let largestStep = 1 << 20

  /// The shard that is asked first.
  private var first = 0
  private var allowance = 0
  /// What is left of it in this tick.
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
