public import Core

/// Pauses leader balancing after a leadership transfer has failed.
///
/// If all disks are slow, the target's election can time out while the votes are being saved. The shard then has no
/// leader for seconds, another broker wins, and the planner orders the same transfer again. No broker is worse than the
/// others, so none has an `Impairment`. That is why the pause applies to all shards and all targets.
public struct TransferWatch: Sendable {
  private static let longestPause = TimeSpan.seconds(600)
  /// A leader that still reports its term this long after an order has refused it. A later election has another cause.
  private static let refusalTime = TimeSpan.seconds(4)

  private var ordered: [ShardID: (target: NodeID, term: UInt64, at: Instant)] = [:]
  private var retry = RetrySchedule(first: .seconds(30), longest: TransferWatch.longestPause)

  public init() {}

  public var awaitsOutcome: Bool { !ordered.isEmpty }

  /// Finds out how the ordered transfers have ended.
  public mutating func observe(_ reports: [ReplicaView], at now: Instant) {
    // Only time resets the backoff. If a success did, a cluster in which every second transfer fails would keep having
    // outages.
    if let dueAt = retry.dueAt, now - dueAt >= Self.longestPause { retry.succeeded() }
    for (shard, leader) in PlacementController.newestLeaders(reports) {
      guard let order = ordered[shard] else { continue }
      let hasElected = leader.term > order.term
      if hasElected, leader.node != order.target, retry.isDue(at: now) { retry.failed(at: now) }
      if hasElected || now - order.at >= Self.refusalTime { ordered[shard] = nil }
    }
  }

  /// Whether `leader` may be ordered to transfer its leadership for balance. If so, the order is recorded so that
  /// `observe` can check its outcome.
  mutating func admitTransfer(from leader: ReplicaView, to target: BrokerObservation, at now: Instant) -> Bool {
    // While the target's disk is still slow, another attempt would cause another outage. Wait until the backoff is
    // reset.
    if retry.dueAt != nil, let syncs = target.health.syncTimes, syncs.shortest >= NodeView.slowSync { return false }
    guard retry.isDue(at: now) else { return false }
    ordered[leader.shard] = (target.id, leader.term, now)
    return true
  }
}
