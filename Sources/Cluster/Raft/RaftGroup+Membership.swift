public import Core

/// Membership changes: learners (§4.2.1), removed leaders (§4.2.2) and joint consensus (§4.3).
extension RaftGroup {
  /// Starts to replace the membership with `target`, which must not be joint.
  ///
  /// If the voters differ, a joint membership comes first. Its leader then continues to `target` automatically, even if
  /// that is a new leader.
  ///
  /// A membership is in force as soon as it is appended. If it depended on a node that has just failed, it could be
  /// neither committed nor undone. So if the voters differ, the leader first sends a heartbeat to the future voters and
  /// returns `asking`. It appends the entry when they have answered. Otherwise `RaftFact.membershipChangeFailed`
  /// reports the failure, and nothing has changed.
  public mutating func changeMembership(
    to target: Membership, at now: Instant, into output: inout RaftOutput
  ) -> MembershipChangeResult {
    clock = now
    if let refusal = rejectionReason(of: target) { return refusal }
    guard membershipChange == nil else { return .busy }
    guard target.voters != membership.voters else {
      append(target, into: &output)
      return .accepted(log.last)
    }
    membershipChange = MembershipChange(target: target, deadline: clock + settings.membersAnswerTimeout)
    for index in followers.progress.indices { followers.progress[index].answeredAt = nil }
    sendHeartbeats(into: &output)
    return continueMembershipChange(into: &output) ?? .asking
  }

  /// Returns why the members cannot be changed to `target` now, regardless of who answers.
  private func rejectionReason(of target: Membership) -> MembershipChangeResult? {
    guard role == .leader else { return .notLeader(leader) }
    guard !target.isJoint, !target.voters.isEmpty,
      membership.nextStep(towards: target).members.count <= Membership.maximumMembers
    else {
      return .invalid
    }
    guard !membership.isJoint, log.memberships.currentOffset <= committed, committed >= leadershipStart, transfer == nil
    else { return .busy }
    guard target != membership else { return .unchanged }
    let behind = target.voters.filter { !membership.isVoter($0) && !followers.isCaughtUp($0, with: log) }
    return behind.isEmpty ? nil : .behind(behind)
  }

  /// Appends the pending change once all required members have answered. Returns the result, or nil while it is
  /// pending.
  private mutating func continueMembershipChange(into output: inout RaftOutput) -> MembershipChangeResult? {
    guard let membershipChange else { return nil }
    let target = membershipChange.target
    if let refusal = rejectionReason(of: target) {
      self.membershipChange = nil
      return refusal
    }
    let step = membership.nextStep(towards: target)
    let silent = step.members.filter { step.isVoter($0) && !hasAnswered($0) }
    let joining = target.voters.filter { !membership.isVoter($0) }
    guard step.isQuorum({ !silent.contains($0) }), !joining.contains(where: silent.contains) else {
      guard clock >= membershipChange.deadline else { return nil }
      self.membershipChange = nil
      return .unanswered(silent)
    }
    self.membershipChange = nil
    append(step, into: &output)
    return .accepted(log.last)
  }

  /// Continues a pending change after a reply or after some time.
  mutating func checkMembershipChange(into output: inout RaftOutput) {
    guard let target = membershipChange?.target, let verdict = continueMembershipChange(into: &output) else { return }
    if case .accepted = verdict { return }
    output.facts.append(.membershipChangeFailed(target, verdict))
  }

  /// Returns whether `node` has answered a heartbeat that was sent after the change was requested.
  private func hasAnswered(_ node: NodeID) -> Bool {
    if node == self.node { return true }
    return followers.index(of: node).map { followers.progress[$0].answeredAt != nil } ?? false
  }

  private mutating func append(_ membership: Membership, into output: inout RaftOutput) {
    var body = ByteBuffer()
    membership.encode(into: &body)
    appendControlEntry(.membership, body: body, into: &output)
  }

  /// Handles a membership that was appended or truncated. The newest one in the log is in force (§4.1).
  mutating func membershipChanged(into output: inout RaftOutput) {
    output.facts.append(.membershipChanged(membership, at: log.memberships.currentOffset))
    if role == .leader { followers.update(from: log, at: clock) }
  }

  /// Forgets what `node` has acknowledged, because it has an empty log or a new disk.
  ///
  /// This is only allowed for a node that does not vote, because commits may have counted it.
  public mutating func resetProgress(of node: NodeID) {
    precondition(!membership.isVoter(node), "the node votes, so its acknowledgements count")
    followers.reset(node, in: log)
  }

  /// The learners that lack few enough entries to become voters.
  public var promotableLearners: [NodeID] {
    guard role == .leader, !membership.isJoint, log.memberships.currentOffset <= committed else { return [] }
    return membership.learners.filter { followers.isCaughtUp($0, with: log) }
  }

  /// Whether the current membership is committed, so that it cannot be undone.
  public var isMembershipCommitted: Bool { log.memberships.currentOffset <= committed }

  /// After a commit, completes a joint membership, or steps down if this leader was removed.
  mutating func finishMembershipChange(into output: inout RaftOutput) {
    guard log.memberships.currentOffset <= committed, committed >= leadershipStart else { return }
    if membership.isJoint {
      append(membership.final, into: &output)
    } else if !membership.isVoter(node) {
      if let successor = followers.mostUpToDateVoter, followers.progress[successor].match == log.last {
        output.send(.timeoutNow(term: term), to: followers.progress[successor].node)
      }
      becomeFollower(in: term, reason: .removed, into: &output)
    }
  }
}

/// A change of voters that waits for replies from the members.
struct MembershipChange {
  let target: Membership
  let deadline: Instant
}
