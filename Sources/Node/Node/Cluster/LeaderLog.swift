internal import Configuration
internal import Core
internal import Logging
internal import Placement

/// Logs shards that have no leader, or whose leader this broker cannot reach.
struct LeaderLog {
  private var leaderless = LeaderlessWatch()
  /// Shards whose leader other nodes can reach, but this broker cannot.
  private var unreachableLeaders = LeaderlessWatch()

  mutating func update(from own: NodeReport, _ health: ClusterHealth, of plan: NodePlan, at now: Instant) {
    guard plan.configuration.isClustered, !plan.sharedState.isStopping else { return }
    let (stopped, resumed) = leaderless.update(leaderless: health.leaderless, at: now)
    if !stopped.isEmpty, let reason = health.stoppedPublishing {
      plan.log.warning("no-majority", reason, ["shards": list(stopped)])
    }
    if !resumed.isEmpty {
      plan.log.info(
        "majority-again", "These shards have a leader again. Publishing resumes.", ["shards": list(resumed)])
    }

    // Other brokers have a leader that this broker cannot reach. No publish is refused, but the replicas of this broker
    // fall behind.
    let unheard = own.shards.filter { $0.leader == nil && $0.condition == .ok && !health.leaderless.contains($0.id) }
      .map(\.id)
    let (cutOff, back) = unreachableLeaders.update(leaderless: unheard, at: now)
    if !cutOff.isEmpty {
      plan.log.warning(
        "leaders-unreachable",
        "This broker cannot reach the leaders of some shards, so its replicas fall behind. Publishing continues on the other brokers."
          + " Check the network between the brokers.",
        ["shards": list(cutOff)])
    }
    if !back.isEmpty {
      plan.log.info(
        "leaders-unreachable", "This broker reaches the leaders of these shards again.", ["shards": list(back)])
    }
  }

  private func list(_ shards: [ShardID]) -> LogValue { LogValue(shards.map { "\($0)" }.joined(separator: ",")) }
}
