public import Core

extension RaftGroup {
  /// Handles a message of this group from another node.
  public mutating func receive(
    _ message: RaftMessage, from node: NodeID, at now: Instant, into output: inout RaftOutput
  ) {
    clock = now
    counters.received += 1
    guard node != self.node else {
      counters.refused += 1
      return
    }
    switch message {
    case .preVote(let request): handle(preVote: request, from: node, into: &output)
    case .preVoteReply(let reply): handle(preVoteReply: reply, from: node, into: &output)
    case .vote(let request): handle(request, from: node, into: &output)
    case .voteReply(let reply): handle(reply, from: node, into: &output)
    case .append(let entries):
      if acceptLeader(node, term: entries.term, into: &output) { handle(entries, from: node, into: &output) }
    case .heartbeat(let heartbeat):
      if acceptLeader(node, term: heartbeat.term, into: &output) { handle(heartbeat, from: node, into: &output) }
    case .snapshotChunk(let chunk):
      if acceptLeader(node, term: chunk.term, into: &output) { handle(chunk, from: node, into: &output) }
    case .appendReply(let reply):
      if let index = followerIndex(node, term: reply.term, into: &output) {
        handle(reply, fromFollower: index, into: &output)
      }
    case .appendRejection(let rejection):
      if let index = followerIndex(node, term: rejection.term, into: &output) {
        followers.handle(rejection, of: index, from: log, at: clock, &counters, into: &output)
      }
    case .heartbeatReply(let reply):
      if let index = followerIndex(node, term: reply.term, heartbeat: reply.sentAt, into: &output) {
        handle(reply, fromFollower: index, into: &output)
      }
    case .snapshotReply(let reply):
      if let index = followerIndex(node, term: reply.term, into: &output) {
        followers.handle(reply, of: index, into: &output)
      }
    case .timeoutNow(let term):
      guard term >= self.term, log.memberships.allowsCampaign(by: self.node, committed: committed) else {
        counters.refused += 1
        return
      }
      if acceptLeader(node, term: term, into: &output), canCampaign { campaign(.transfer, into: &output) }
    }
  }

  /// Handles a sender that acts as the leader of `term`. Returns true if it is the leader.
  mutating func acceptLeader(_ node: NodeID, term: Term, into output: inout RaftOutput) -> Bool {
    if term < self.term {
      // This replica has raised its term in an election that it lost, and the others still follow the old leader. It
      // can neither follow that leader nor win a pre-vote, and would stay isolated. The newer term in this reply makes
      // the leader step down (§9.6).
      counters.refused += 1
      let reply = HeartbeatReply(term: self.term, sentAt: .zero, received: .zero, durable: .zero)
      output.heartbeatReplies.append(AddressedHeartbeatReply(to: node, reply: reply))
      return false
    }
    if isDisputed(node, term, into: &output) { return false }
    if term == self.term, role == .leader || (leader != nil && leader != node) {
      counters.refused += 1
      output.facts.append(.leaderContradictsItself(at: committed, from: node))
      return false
    }
    if term > self.term || role != .follower { becomeFollower(in: term, into: &output) }
    if leader != node {
      leader = node
      output.facts.append(.leaderChanged(node, term: term))
    }
    leaderHeardAt = clock
    electionsWithoutLeader = 0
    resetElectionTimer()
    return true
  }

  /// Returns the index of a follower that replies in the term that this replica leads, otherwise nil.
  private mutating func followerIndex(
    _ node: NodeID, term: Term, heartbeat: Instant = .zero, into output: inout RaftOutput
  ) -> Int? {
    if term > self.term {
      becomeFollower(in: term, into: &output)
      return nil
    }
    guard term == self.term, role == .leader, let index = followers.index(of: node),
      followers.progress[index].returnedAt.map({ heartbeat > $0 }) ?? true
    else {
      counters.refused += 1
      return nil
    }
    followers.progress[index].returnedAt = nil
    followers.progress[index].heardAt = clock
    return index
  }

  /// Becomes a follower. In a new term, all votes, promises and acknowledgements of the old one are void.
  mutating func becomeFollower(in newTerm: Term, reason: StepDownReason = .newerTerm, into output: inout RaftOutput) {
    let wasLeading = role == .leader
    if wasLeading { stopLeading(reason, into: &output) }
    role = .follower
    if newTerm > term {
      enterTerm(newTerm, voteFor: nil, into: &output)
    }
    if wasLeading { resetElectionTimer() }
  }

  mutating func enterTerm(_ newTerm: Term, voteFor candidate: NodeID?, into output: inout RaftOutput) {
    assert(newTerm > term, "entering a term again would forget its vote")
    term = newTerm
    vote = candidate
    if leader != nil { output.facts.append(.leaderChanged(nil, term: newTerm)) }
    leader = nil
    pendingVote = nil
    hasPendingReply = false
    // Another leader's snapshot of the same state can have different bytes, so never combine two.
    if incomingSnapshot?.isInstalling != true { incomingSnapshot = nil }
    received = .zero
    acknowledged = .zero
    saveHardState(into: &output)
  }

  mutating func saveHardState(into output: inout RaftOutput) {
    savingSince = savingSince ?? clock
    output.hardState = hardState
  }
}
