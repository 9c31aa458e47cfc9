/// Derives the sizes of a node's buffers and limits from its memory. Otherwise limits that suit a large machine would
/// apply in a small container, and the kernel would kill the node.
package struct MemoryPlan {
  /// The memory of a node that cannot find out how much it has.
  static let assumedBytes = 4 << 30

  package let bytes: Int

  package init(bytes: Int) { self.bytes = bytes }

  /// The size that the process must stay below, at least 64 MiB. The program alone needs about half of that, so a node
  /// with a lower limit would refuse all clients.
  package var process: Int { max(bytes, 64 << 20) }
  /// The default of `--user-memory`.
  package var user: Int { part(16, within: 8 << 20...128 << 20) }
  /// For all clients together. It leaves room for two users that use all of their budgets.
  package func clients(perUser: Int) -> Int { max(bytes / 4, 4 * perUser) }
  /// The default of `--max-connections`. A connection takes up to 32 KiB with TLS and its part of the kernel.
  var connections: Int { part(32 << 10, within: 4096...1_000_000) }
  /// The limit for the publishes of one event loop that wait for their shards. Users must be throttled before a shard's
  /// queue is full, or one user's flood would get other users refused.
  package func unanswered(loops: Int, hasUsers: Bool) -> Int {
    part(16 * loops, within: 8 << 20...(hasUsers ? 8 << 20 : .max))
  }
  /// How many pages each event loop requests from a shard at a time. A page with one large message has a MiB.
  package func pages(routes: Int, atMost most: Int) -> Int {
    part((8 << 20) * max(1, routes), within: min(most, 4)...most)
  }
  package func waitingPages(loops: Int, atMost most: Int) -> Int { part(32 * loops, within: 4 << 20...most) }
  /// For the tokens that one event loop remembers.
  package func credentials(loops: Int) -> Int { part(128 * loops, within: 1 << 20...64 << 20) }

  /// Erasing holds a whole segment in memory.
  package func segment(atMost most: Int) -> Int { part(32, within: 4 << 20...most) }
  /// The limit for the queued bytes of the link to one node.
  package func link(atMost most: Int) -> Int { part(16, within: min(most, 16 << 20)...most) }
  /// The limit for the queued bytes of all links together.
  package func links(atMost most: Int) -> Int { part(8, within: min(most, 32 << 20)...most) }

  private func part(_ divisor: Int, within range: ClosedRange<Int>) -> Int {
    min(max(bytes / divisor, range.lowerBound), range.upperBound)
  }
}

extension NodeConfiguration {
  package var memory: MemoryPlan { MemoryPlan(bytes: memoryBytes) }
}
