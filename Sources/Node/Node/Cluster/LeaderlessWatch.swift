internal import Core

/// Detects shards that stay without a leader, as opposed to elections, which end within a second or two.
struct LeaderlessWatch {
  /// Elections are over by then, even if one or two rounds have no winner.
  static let electionTime = TimeSpan.seconds(3)

  private var since: [ShardID: Instant] = [:]
  private var reported: Set<ShardID> = []

  /// Returns what to report now, sorted by shard. Each loss is reported once, and so is its end.
  mutating func update(leaderless: [ShardID], at now: Instant) -> (lost: [ShardID], regained: [ShardID]) {
    since = Dictionary(uniqueKeysWithValues: leaderless.map { ($0, since[$0] ?? now) })
    let regained = reported.filter { since[$0] == nil }.sorted()
    reported.subtract(regained)
    let lost = since.filter { now - $0.value >= Self.electionTime && !reported.contains($0.key) }.keys.sorted()
    reported.formUnion(lost)
    return (lost, regained)
  }
}
