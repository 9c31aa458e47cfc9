public import Core
public import Placement
internal import Raft

extension ShardReplica {
  /// Performs a placement step as the leader of the shard. Refusals are not reported, because the placement controller examines the shard again and
  /// makes a new plan.
  public func perform(_ step: PlacementStep, at now: Instant, into output: inout ReplicaOutput) {
    let members = group.membership
    guard isServing, !members.isJoint else { return }
    var voters = members.voters
    var learners = members.learners
    switch step {
    case .addLearner(_, let node): learners.append(node)
    case .promote(_, let node):
      guard learners.contains(node) else { return }
      voters.append(node)
    case .remove(_, let node):
      voters.removeAll { $0 == node }
      learners.removeAll { $0 == node }
    case .transferLeadership(_, let node):
      if node != settings.node { _ = transferLeadership(to: node, at: now, into: &output) }
      return
    }
    guard !voters.isEmpty else { return }
    _ = changeMembership(to: Membership(voters: voters, learners: learners), at: now, into: &output)
  }
}
