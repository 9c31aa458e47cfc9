public import Core

/// Decides which brokers hold each shard. The result depends only on the arguments, so a new leader of shard 0
/// continues where the previous one stopped.
public enum PlacementPlanner {
  /// Returns the next steps, at most one per shard, sorted by shard. The result is empty when the placement is as
  /// wanted.
  ///
  /// O(shards · brokers) for each balancing move.
  public static func steps(
    brokers: [BrokerStatus], shards: [ShardStatus], policy: PlacementPolicy, at now: Instant
  ) -> [PlacementStep] {
    precondition(policy.replicas > 0, "each shard needs at least one replica")
    var state = PlanningState(brokers: brokers, shards: shards, policy: policy, at: now)
    state.assignCurrentReplicas()
    state.removeExcessReplicas()
    let isWhole = state.assignMissingReplicas()
    if isWhole { state.balance() }

    var steps: [Int: PlacementStep] = [:]
    for index in state.shards.indices {
      if let step = state.nextStep(of: index) { steps[index] = step }
    }
    for (index, leader) in state.leadershipMoves(excluding: { steps[$0] != nil }) {
      steps[index] = .transferLeadership(state.shards[index].id, to: state.brokers[leader].id)
    }
    return state.shards.indices.compactMap { steps[$0] }
  }

  /// Places the shards of a new cluster. Returns the voters of each shard; the first one should lead.
  public static func initial(brokers: [BrokerStatus], shards: Int, policy: PlacementPolicy) -> [[NodeID]] {
    let empty = (0..<shards).map { ShardStatus(shard: ShardID($0), voters: []) }
    var state = PlanningState(brokers: brokers, shards: empty, policy: policy, at: .zero)
    _ = state.assignMissingReplicas()
    // Rotate each list by the shard's number. Otherwise the first broker would lead every shard that it holds.
    return state.targets.enumerated().map { index, holders in
      holders.indices.map { state.brokers[holders[($0 + index) % holders.count]].id }
    }
  }
}
