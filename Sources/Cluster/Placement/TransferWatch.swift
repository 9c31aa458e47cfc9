public import Core

/// Pauses the balancing of leaders after a transfer has failed.
///
/// If all disks are slow, the target's election can time out while the votes are saved. The shard then has no leader
/// for seconds, another broker wins, and the planner wants the same transfer again. No broker is worse than the others,
/// so none has a `Handicap`, and the pause applies to all shards and targets.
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
    // Only time resets the pause. If a success did, a cluster in which every other transfer fails would never rest.
    if let dueAt = retry.dueAt, now - dueAt >= Self.longestPause { retry.succeeded() }
    for (shard, leader) in PlacementController.newestLeaders(reports) {
      guard let order = ordered[shard] else { continue }
      let hasElected = leader.term > order.term
      if hasElected, leader.node != order.target, retry.isDue(at: now) { retry.failed(at: now) }
      if hasElected || now - order.at >= Self.refusalTime { ordered[shard] = nil }
    }
  }

  /// Whether `leader` may be ordered to hand over for balance. If so, the outcome is awaited.
  mutating func admitTransfer(from leader: ReplicaView, to target: BrokerObservation, at now: Instant) -> Bool {
    // While the likely cause lasts, another attempt would be another outage. It waits until the failure is forgotten.
    if retry.dueAt != nil, let syncs = target.fitness.syncTimes, syncs.shortest >= NodeView.slowSync { return false }
    guard retry.isDue(at: now) else { return false }
    ordered[leader.shard] = (target.id, leader.term, now)
    return true
  }
}
