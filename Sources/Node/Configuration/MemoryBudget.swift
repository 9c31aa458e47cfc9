internal import Feeds

/// Divides a node's memory. Without that, the limits of a large machine would apply in a small container, and the kernel would end the node.
struct MemoryBudget {
  /// The memory of a node that cannot find out how much it has.
  static let assumedBytes = 4 << 30

  let bytes: Int

  /// Every broker may come to hold a replica of every shard.
  func shard(of shards: Int) -> ShardMemory { ShardMemory(bytes: bytes / max(1, shards)) }

  /// The default of `--user-memory`.
  var user: Int { part(16, within: 8 << 20...128 << 20) }
  /// What waits in the link to one node.
  func link(atMost most: Int) -> Int { part(16, within: min(most, 16 << 20)...most) }

  private func part(_ divisor: Int, within range: ClosedRange<Int>) -> Int { min(max(bytes / divisor, range.lowerBound), range.upperBound) }
}

extension NodeConfiguration {
  var memory: MemoryBudget { MemoryBudget(bytes: memoryBytes) }
}
