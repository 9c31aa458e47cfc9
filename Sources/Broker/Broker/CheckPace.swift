internal import Core
internal import Replica

/// Throttles the background check of the shards' files (`DiskCheck`). The shards of an event loop are checked one at a
/// time, slowly enough to leave the disk free for other work.
struct CheckPace {
  /// The read rate for all event loops of a broker together.
  static let bytesPerSecond = 5 << 20

  private var current = 0
  private var nextReadAt = Instant.zero

  /// Requests at most one read. Returns the shard that has done so. `loops` is the number of event loops with shards.
  mutating func advance(_ shards: [HostedShard], loops: Int, at now: Instant, into output: inout ReplicaOutput)
    -> HostedShard?
  {
    guard now >= nextReadAt else { return nil }
    for index in current..<current + shards.count {
      let shard = shards[index % shards.count]
      if index == current, shard.replica.isChecking { return nil }
      guard let bytes = shard.replica.continueCheck(at: now, into: &output) else { continue }
      current = index % shards.count
      nextReadAt = now + .milliseconds(bytes * loops * 1000 / Self.bytesPerSecond)
      return shard
    }
    return nil
  }
}
