internal import Core
internal import Placement
internal import Raft

extension Membership {
  /// Nil if the step does not change the members, or cannot.
  func after(_ step: PlacementStep) -> Membership? {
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
