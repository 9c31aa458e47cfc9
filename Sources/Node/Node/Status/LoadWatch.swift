internal import Core

/// A shard whose leader's event loop has little time left.
struct BusyShard: Sendable {
  let shard: ShardID
  /// How much of its time the loop works.
  let percent: Int
  let largestWork: LoopWork
  let messagesPerSecond: Int
  var prefixes: [(name: String, percent: Int)] = []

  var notice: String {
    let shares = prefixes.map { "\($0.name) has \($0.percent) %" }.joined(separator: ", ")
    return "shard \(shard): its event loop is \(percent) % busy with \(messagesPerSecond) messages a second"
      + (shares.isEmpty ? "" : ", of which \(shares)") + "; most of its time goes to \(largestWork)"
      + "; unless the messages all have the same topic, 'tidings shards split --shard \(shard)' divides them"
  }
}

/// What one event loop has done in the last period.
struct LoopLoad: Sendable {
  private static let busyPercent = 70

  let percent: Int
  let largestWork: LoopWork
  /// The cause that has taken most of the time.
  let cause: LoopWork.Cause
  var busyShard: BusyShard?

  var isBusy: Bool { percent >= Self.busyPercent }

  /// For a busy loop that a split would not relieve.
  func notice(about loop: String, storesShards: Bool) -> String? {
    guard isBusy, busyShard == nil else { return nil }
    let advice =
      switch (cause, storesShards) {
      case (.clients, _), (.shards, false): "; more edges would take clients from it"
      case (.links, false): "; more edges help if their clients want different topics"
      case (.links, true):
        "; more event loops share the links of edges, and more brokers help only if it has several shards"
      case (.shards, true): "; more brokers help only if it has several shards"
      case (.node, _): ""
      }
    return "\(loop) is \(percent) % busy, and most of its time goes to \(largestWork)\(advice)"
  }
}

/// Tells what keeps an event loop busy, and when the shards that it leads should be split.
struct LoadWatch {
  static let period = TimeSpan.seconds(10)

  private var sampledAt: Instant
  private var worked: [LoopWork: TimeSpan] = [:]
  private var published: [ShardID: UInt64] = [:]

  init(at now: Instant) { sampledAt = now }

  func isDue(at now: Instant) -> Bool { now - sampledAt >= Self.period }

  /// Takes totals since the start, for the shards that the loop leads, and returns the load since the last call.
  ///
  /// While the loop `isCopying` a shard to a new replica, that can be all its work, and it ends without a split.
  mutating func sample(
    worked: [LoopWork: TimeSpan], published: [(shard: ShardID, count: UInt64)], isCopying: Bool = false, at now: Instant
  ) -> LoopLoad {
    let span = now - exchange(&sampledAt, with: now)
    let workedBefore = exchange(&self.worked, with: worked)
    let publishedBefore = exchange(&self.published, with: Dictionary(uniqueKeysWithValues: published))
    func time(of work: LoopWork) -> Int64 { (worked[work]?.nanoseconds ?? 0) - (workedBefore[work]?.nanoseconds ?? 0) }
    func total(of cause: LoopWork.Cause) -> Int64 {
      LoopWork.allCases.filter { $0.cause == cause }.map(time).reduce(0, +)
    }
    var load = LoopLoad(
      percent: Int(min(100, 100 * LoopWork.allCases.map(time).reduce(0, +) / span.nanoseconds)),
      largestWork: LoopWork.allCases.max { time(of: $0) < time(of: $1) } ?? .mailbox,
      cause: LoopWork.Cause.allCases.max { total(of: $0) < total(of: $1) } ?? .node)
    // A split also divides the reads of resuming subscribers, however few messages there are. It does not relieve a
    // link, which stays on its event loop and carries the messages of both halves.
    guard load.isBusy, !isCopying, load.cause == .shards else { return load }
    let shards = published.map { shard, count in
      let added = max(0, Int(count) - Int(publishedBefore[shard] ?? 0))
      return BusyShard(
        shard: shard, percent: load.percent, largestWork: load.largestWork,
        messagesPerSecond: 1000 * added / span.milliseconds)
    }
    load.busyShard = shards.max { $0.messagesPerSecond < $1.messagesPerSecond }
    return load
  }
}
