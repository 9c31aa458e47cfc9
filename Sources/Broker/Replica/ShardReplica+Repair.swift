internal import Core
internal import Feeds
internal import Journal
internal import Raft

/// Why this replica cannot be trusted, and the progress of its repair.
struct RepairState {
  let reason: String
  let incident: UInt64
  var requestedAt: Instant?
  /// The leader that was heard of since then.
  var leader: NodeID?
  /// The leader has agreed, and the log is being deleted.
  var isRestarting = false
  /// Set if the disk is not damaged, but the leader lacks entries that are committed here. See `ShardReplica+Divergence`.
  var divergence: Divergence?

  /// The replica waits for an operator. It requests no repair and deletes nothing.
  var isDiverged: Bool { divergence.map { !$0.acceptsClusterVersion } ?? false }
}

/// The repair of a replica that may lack what it acknowledged, or may have forgotten its vote. It does not vote, acknowledge or serve. The other
/// replicas remove its vote, and it copies the whole log from them.
extension ShardReplica {
  /// Handles damage to the log, or to the stored term and vote.
  func handleDamage(_ reason: String, into output: inout ReplicaOutput) {
    // A single replica has no source for a repair. Its intact data can still be read.
    if !isOnlyReplica { beginRepair(reason, into: &output) }
  }

  func beginRepair(_ reason: String, into output: inout ReplicaOutput) {
    guard repair == nil, failure == nil else { return }
    stopParticipating(RepairState(reason: reason, incident: random.next()), into: &output)
    output.facts.append(.damaged(reason))
  }

  /// Copies the whole log, because the other replicas have erased an entry that this one has never had. This happens to a replica that was removed
  /// from the shard and returns later.
  func startOver(_ reason: String, into output: inout ReplicaOutput) {
    guard repair == nil, failure == nil else { return }
    stopParticipating(RepairState(reason: reason, incident: random.next()), into: &output)
    output.facts.append(.outdated(reason))
  }

  /// Ends this replica's participation in the shard.
  func stopParticipating(_ repair: RepairState, into output: inout ReplicaOutput) {
    stopServing(into: &output)
    endFeeds(into: &output)
    self.repair = repair
    while !queue.isEmpty { refuse(queue.removeFirst().pendingReplies, .unknownOutcome, into: &output) }
    flushAnswers(into: &output)
    pendingBytes = 0
  }

  /// Requests the repair from the other replicas. The leader starts it by removing this replica's vote.
  func requestRepair(at now: Instant, into output: inout ReplicaOutput) {
    guard let known = repair, !known.isRestarting, !known.isDiverged else { return }
    if let requestedAt = known.requestedAt, now - requestedAt < settings.repairRequestInterval { return }
    repair?.requestedAt = now
    var others = group.membership.members
    for member in settings.members.members where !others.contains(member) { others.append(member) }
    if let leader = known.leader, !others.contains(leader) { others.append(leader) }
    for member in others where member != settings.node {
      output.messages.append(AddressedReplicaMessage(to: member, message: .repair(.request(incident: known.incident))))
    }
  }

  /// Handles another replica's request for a repair. Only a leader can help.
  func repairMember(_ node: NodeID, _ incident: UInt64, into output: inout ReplicaOutput) {
    guard isServing, repair == nil, node != settings.node else { return }
    let membership = group.membership
    if membership.isVoter(node) {
      membersInRepair.removeAll { $0.node == node }
      membersInRepair.append((node, incident))
      let rest = membership.voters.filter { $0 != node }
      let target = Membership(voters: rest, learners: membership.learners + [node])
      // While another change is in progress, this one is refused. The replica repeats its request.
      if !membership.isJoint { _ = group.changeMembership(to: target, at: clock, into: &consensus) }
      return
    }
    guard membership.contains(node), !membership.isJoint, group.isMembershipCommitted else { return }
    forgetAcknowledgements(of: node, incident)
    let answer = RepairMessage.begin(term: group.term, incident: incident, last: group.last)
    output.messages.append(AddressedReplicaMessage(to: node, message: .repair(answer)))
  }

  /// Deletes the log, because the leader no longer relies on anything that this replica had.
  func wipeLog(
    _ term: Term, after last: Offset, under leader: NodeID, _ incident: UInt64, into output: inout ReplicaOutput
  ) {
    guard let known = repair, known.incident == incident, !known.isRestarting, !known.isDiverged else { return }
    // The journal resets itself only once at a time. The request for the repair is repeated.
    guard installing == nil else { return }
    // The disk is damaged, but only this replica has some of what was acknowledged, so the log is not deleted. A leader with an older term than this
    // replica has seen may not know about these entries.
    if known.divergence == nil, term >= group.term, last < log.provenCommitted {
      return diverge(Divergence(offset: last.next, leader: leader, term: term), into: &output)
    }
    repair?.isRestarting = true
    // The replica follows this leader, so its vote in this term belongs to the leader. If the replica has seen a later term, it may have voted for
    // any node in it. It then votes only for itself.
    let state = HardState(term: max(term, group.term), vote: term >= group.term ? leader : settings.node)
    restartState = state
    repairsUntil = last
    log.reset(after: .zero, snapshot: nil, hardState: state, into: &output.disk)
  }

  /// Joins the shard again with an empty log.
  func rejoinAfterWipe(into output: inout ReplicaOutput) {
    guard let hardState = restartState else { preconditionFailure("the log was deleted without a request") }
    self.restartState = nil
    repair = nil
    ownIncarnation = 0
    consensus.removeAll()
    transfers.removeAll()
    let summary = LogSummary(membership: Membership(voters: []), time: WallTime(milliseconds: 0))
    group = RaftGroup(settings.raft, hardState: hardState, log: summary, seed: random.next(), at: clock)
    output.facts.append(.rebuilding)
  }

  /// Discards the acknowledgements of a replica without a vote. This happens once per incident, because a repeated request may arrive late.
  private func forgetAcknowledgements(of node: NodeID, _ incident: UInt64) {
    membersInRepair.removeAll { $0.node == node }
    let session = UInt32(truncatingIfNeeded: incident) | 1
    guard incarnations.of(node) != session else { return }
    incarnations.set(node, session)
    group.resetProgress(of: node)
  }

  /// Lets learners vote that have the log.
  func promoteLearners(into output: inout ReplicaOutput) {
    guard isServing else { return }
    if !membersInRepair.isEmpty, !group.membership.isJoint, group.isMembershipCommitted {
      for (node, incident) in membersInRepair where !group.membership.isVoter(node) { forgetAcknowledgements(of: node, incident) }
    }
    let ready = group.promotableLearners.filter { learner in !membersInRepair.contains { $0.node == learner } }
    guard !ready.isEmpty else { return }
    let membership = group.membership
    let target = Membership(voters: membership.voters + ready, learners: membership.learners.filter { !ready.contains($0) })
    _ = group.changeMembership(to: target, at: clock, into: &consensus)
  }
}
