internal import Core

/// A shard whose leader's event loop has little time left.
struct BusyShard: Sendable {
  let shard: ShardID
  /// How much of its time the loop works.
  let percent: Int
  let messagesPerSecond: Int
  var prefixes: [(name: String, percent: Int)] = []

  var notice: String {
    let shares = prefixes.map { "\($0.name) has \($0.percent) %" }.joined(separator: ", ")
    return "shard \(shard): its event loop is \(percent) % busy with \(messagesPerSecond) messages a second"
      + (shares.isEmpty ? "" : ", of which \(shares)")
      + "; unless they are of one topic, 'tidings shards split --shard \(shard)' divides them"
  }
}

/// Tells when the shards that one event loop leads should be split.
struct LoadWatch {
  static let period = TimeSpan.seconds(10)
  private static let busyPercent = 70
  /// Fewer messages a second cannot be what keeps a loop busy. That is its clients, and a split would not help.
  private static let fewestMessagesPerSecond = 1000

  private var sampledAt: Instant
  private var busyTime = TimeSpan.zero
  private var published: [ShardID: UInt64] = [:]

  init(at now: Instant) { sampledAt = now }

  func isDue(at now: Instant) -> Bool { now - sampledAt >= Self.period }

  /// Takes totals since the start, and returns the shard with the most messages since the last call, if it is busy.
  mutating func sample(busyTime: TimeSpan, published: [(shard: ShardID, count: UInt64)], at now: Instant) -> BusyShard?
  {
    let milliseconds = (now - exchange(&sampledAt, with: now)).milliseconds
    let worked = busyTime.milliseconds - exchange(&self.busyTime, with: busyTime).milliseconds
    let before = exchange(&self.published, with: Dictionary(uniqueKeysWithValues: published))
    let percent = min(100, 100 * worked / milliseconds)
    guard percent >= Self.busyPercent else { return nil }
    let shards = published.map { shard, count in
      let added = Int(count) - Int(before[shard] ?? 0)
      return BusyShard(shard: shard, percent: percent, messagesPerSecond: 1000 * added / milliseconds)
    }
    return shards.filter { $0.messagesPerSecond >= Self.fewestMessagesPerSecond }
      .max { $0.messagesPerSecond < $1.messagesPerSecond }
  }
}
