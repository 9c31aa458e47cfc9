internal import Core
internal import Placement
internal import Raft

/// Tracks the members of a shard that have found damage in their committed entries but still vote, and moves them
/// towards a repair.
///
/// ```
///  damaged ── damageFound ──▶ all members   a damaged leader hands over
///                             the leader    removes the vote, when the others make a majority without it
///  without a vote, the replica requests its repair, see `RepairMessage`
/// ```
///
/// Such a replica still has its term, its vote and the end of its log, so it is as safe as before it found the damage.
/// If it stopped at once, a shard that is in the middle of replacing another replica would lose its majority.
struct DamagedMembers {
  private static var reportInterval: TimeSpan { .milliseconds(500) }
  private static var validity: TimeSpan { .seconds(3) }

  /// How long a stored entry counts as proof that a member's disk works.
  private static var proofValidity: TimeSpan { .seconds(5) }

  /// The entry that the remaining voters must store before a vote is removed. Without this test, a member of an idle
  /// shard would look healthy even if its disk hangs.
  private var proof: (offset: Offset, at: Instant)?
  private var reports: [(node: NodeID, at: Instant)] = []
  private var nextReportAt = Instant.zero
  private var handOver = RetrySchedule(first: .seconds(1), longest: .seconds(8))
  /// Whether a subscriber or a follower has asked for the damaged entries.
  var isDataNeeded = false

  var isEmpty: Bool { reports.isEmpty }

  func contains(_ node: NodeID) -> Bool { reports.contains { $0.node == node } }

  mutating func note(_ node: NodeID, at now: Instant) {
    remove(node)
    reports.append((node, now))
  }

  mutating func remove(_ node: NodeID) { reports.removeAll { $0.node == node } }

  mutating func expire(at now: Instant) { if !reports.isEmpty { reports.removeAll { now - $0.at >= Self.validity } } }

  /// As a damaged replica: tells all members, because any of them can be the next leader.
  mutating func report(to group: borrowing RaftGroup, at now: Instant, into output: inout ReplicaOutput) {
    guard now >= nextReportAt else { return }
    nextReportAt = now + Self.reportInterval
    let own = group.node
    for member in group.membership.members where member != own { output.send(.damageFound, to: member) }
  }

  /// As a damaged leader: transfers the leadership to an intact voter. If there is none and the damaged entries are
  /// needed, it tries another damaged voter, whose damage may be in other entries.
  mutating func handOverLeadership(
    of group: inout RaftGroup, avoiding unhealthy: [UnhealthyMember], at now: Instant, _ consensus: inout RaftOutput
  ) {
    guard handOver.isDue(at: now) else { return }
    let able = Self.workingVoters(of: group, avoiding: unhealthy)
    let intact = able.filter { !contains($0.node) }
    // Damaged voters take turns, so that each is tried.
    let own = group.node
    let next = isDataNeeded ? able.first { $0.node > own } ?? able.first : nil
    guard let successor = intact.max(by: { $0.match < $1.match }) ?? next else { return }
    // A change of members can be waiting for a new voter, which is waiting for the damaged entries.
    guard case .started = group.transferLeadership(to: successor.node, evenIfJoint: true, at: now, into: &consensus)
    else { return }
    isDataNeeded = false
    handOver.failed(at: now)
  }

  /// As an intact leader: makes one damaged voter a learner, if the shard can do without it. Returns true if it needs a
  /// new entry to find that out.
  mutating func removeVote(
    in group: inout RaftGroup, avoiding unhealthy: [UnhealthyMember], at now: Instant, _ consensus: inout RaftOutput
  ) -> Bool {
    let membership = group.membership
    guard !membership.isJoint, membership.learners.isEmpty else { return false }
    let working = Self.workingVoters(of: group, avoiding: unhealthy)
    guard spareVoter(of: membership, given: working.map(\.node) + [group.node]) != nil else { return false }
    guard let proof, now - proof.at < Self.proofValidity else {
      self.proof = (group.last.next, now)
      return true
    }
    let proven =
      working.filter { $0.match >= proof.offset }.map(\.node) + (group.durable >= proof.offset ? [group.node] : [])
    guard let spare = spareVoter(of: membership, given: proven) else { return false }
    // If this is refused, the next tick repeats it.
    _ = group.changeMembership(
      to: Membership(voters: membership.voters.filter { $0 != spare }, learners: [spare]), at: now, into: &consensus)
    return false
  }

  /// Returns a damaged voter that can be spared, because the `working` voters form a majority without it.
  private func spareVoter(of membership: Membership, given working: [NodeID]) -> NodeID? {
    membership.voters.first { voter in contains(voter) && membership.isQuorum { $0 != voter && working.contains($0) } }
  }

  /// The other voters that can store new entries, even if some of their old entries are damaged.
  private static func workingVoters(of group: borrowing RaftGroup, avoiding unhealthy: [UnhealthyMember]) -> [RaftStatus
    .Member]
  {
    group.status.members.filter { member in
      member.isVoter && !unhealthy.contains { $0.node == member.node && $0.reason != .damaged }
    }
  }
}
