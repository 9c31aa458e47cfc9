public import Core
public import Placement
internal import Raft

extension ShardReplica {
  /// The brokers that would be better leaders than this one, the best first. Those in one list are equally good. The
  /// owner keeps it up to date.
  public var fitterBrokers: [[NodeID]] {
    get { handOver.fitterBrokers }
    set { handOver.fitterBrokers = newValue }
  }

  /// Performs a placement step as the leader of the shard. Refusals are not reported, because the placement controller
  /// examines the shard again and makes a new plan.
  public func perform(_ step: PlacementStep, at now: Instant, into output: inout ReplicaOutput) {
    guard isServing, !group.membership.isJoint, !isSplitting else { return }
    if case .transferLeadership(_, let node) = step, node != settings.node {
      _ = transferLeadership(to: node, at: now, into: &output)
    }
    if let target = group.membership.after(step) { _ = changeMembership(to: target, at: now, into: &output) }
  }
}

extension Membership {
  /// Nil if the step does not change the members, or cannot.
  fileprivate func after(_ step: PlacementStep) -> Membership? {
    switch step {
    case .addLearner(_, let node): Membership(voters: voters, learners: learners + [node])
    case .promote(_, let node): learners.contains(node) ? Membership(voters: voters + [node], learners: learners) : nil
    case .remove(_, let node):
      voters == [node]
        ? nil : Membership(voters: voters.filter { $0 != node }, learners: learners.filter { $0 != node })
    case .transferLeadership: nil
    }
  }
}
