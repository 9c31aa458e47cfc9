internal import Core
internal import Raft

/// The leader's part in the repair of other replicas: it removes their votes, lets them start again, and returns the
/// votes when they have the log.
struct MemberRepairs {
  /// The members that requested a repair and still had a vote at the last check.
  private var waiting: [(node: NodeID, incident: UInt64)] = []
  /// This leader's numbers for members that have started again with an empty log. All other members have the number 0.
  private var incarnations: [(node: NodeID, incarnation: UInt32)] = []

  func incarnation(of node: NodeID) -> UInt32 {
    for entry in incarnations where entry.node == node { return entry.incarnation }
    return 0
  }

  mutating func beginLeading() { incarnations = [] }

  /// Handles another replica's request for a repair.
  mutating func repair(
    _ node: NodeID, _ incident: UInt64, in group: inout RaftGroup, at now: Instant, _ consensus: inout RaftOutput,
    into output: inout ReplicaOutput
  ) {
    guard node != group.node else { return }
    let membership = group.membership
    if membership.isVoter(node) {
      waiting.removeAll { $0.node == node }
      waiting.append((node, incident))
      let rest = membership.voters.filter { $0 != node }
      let target = Membership(voters: rest, learners: membership.learners + [node])
      // While another change is in progress, this one is refused. The replica repeats its request.
      if !membership.isJoint { _ = group.changeMembership(to: target, at: now, into: &consensus) }
      return
    }
    guard membership.contains(node), !membership.isJoint, group.isMembershipCommitted else { return }
    forgetAcknowledgements(of: node, incident, in: &group)
    output.send(.begin(term: group.term, incident: incident, last: group.last), to: node)
  }

  /// Discards the acknowledgements of a replica without a vote. This happens once per incident, because a repeated
  /// request may arrive late.
  private mutating func forgetAcknowledgements(of node: NodeID, _ incident: UInt64, in group: inout RaftGroup) {
    waiting.removeAll { $0.node == node }
    let number = UInt32(truncatingIfNeeded: incident) | 1
    guard incarnation(of: node) != number else { return }
    incarnations.removeAll { $0.node == node }
    incarnations.append((node, number))
    group.resetProgress(of: node)
  }

  /// Lets learners vote that have the log, unless it is damaged.
  mutating func promoteLearners(
    in group: inout RaftGroup, except damaged: DamagedMembers, at now: Instant, _ consensus: inout RaftOutput
  ) {
    if !waiting.isEmpty, !group.membership.isJoint, group.isMembershipCommitted {
      for (node, incident) in waiting where !group.membership.isVoter(node) {
        forgetAcknowledgements(of: node, incident, in: &group)
      }
    }
    guard group.hasLearners else { return }
    let ready = group.promotableLearners.filter { learner in
      !damaged.contains(learner) && !waiting.contains { $0.node == learner }
    }
    guard !ready.isEmpty else { return }
    let membership = group.membership
    let target = Membership(
      voters: membership.voters + ready, learners: membership.learners.filter { !ready.contains($0) })
    _ = group.changeMembership(to: target, at: now, into: &consensus)
  }
}
