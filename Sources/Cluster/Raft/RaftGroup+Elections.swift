internal import Core

/// Elections (§3.4), comparison of logs (§3.6.1), disruptive servers (§4.2.3) and pre-vote (§9.6).
extension RaftGroup {
  enum Campaign {
    case preVote
    case vote
    /// The leader requested the election. There is no pre-vote, and others may vote although they hear from that
    /// leader.
    case transfer
  }

  mutating func campaign(_ kind: Campaign, into output: inout RaftOutput) {
    tally = VoteTally()
    if kind == .preVote {
      counters.preVotes += 1
      role = .preCandidate
      resetElectionTimer()
      if leader != nil {
        leader = nil
        output.facts.append(.leaderChanged(nil, term: term))
      }
      tally.record(node, isGranted: true)
      let request = VoteRequest(term: term + 1, last: log.end)
      for voter in otherVoters { output.send(.preVote(request), to: voter) }
      if tally.isWon(in: membership) { campaign(.vote, into: &output) }
      return
    }
    counters.campaigns += 1
    role = .candidate
    enterTerm(term + 1, voteFor: node, into: &output)
    electionsWithoutLeader += 1
    resetElectionTimer()
    // A vote request promises nothing, so it is sent now. The replica's own vote counts once it is durable.
    let request = VoteRequest(term: term, last: log.end, isTransfer: kind == .transfer)
    for voter in otherVoters { output.send(.vote(request), to: voter) }
  }

  private var otherVoters: [NodeID] { membership.members.filter { $0 != node && membership.isVoter($0) } }

  /// Whether it is too early to vote for a new leader, because this replica leads or has recently heard from a leader.
  private var knowsLeader: Bool {
    role == .leader ? hasQuorum(at: clock) : clock - leaderHeardAt < settings.minimumElectionTimeout
  }

  private func isUpToDate(_ last: LogPosition) -> Bool { last >= log.end }

  mutating func handle(preVote request: VoteRequest, from node: NodeID, into output: inout RaftOutput) {
    if request.term > term, !isDisputed(candidate: node, request) {
      // A replica that is still saving its last vote could not give the next one in time.
      guard !knowsLeader, !abstains, isHardStateDurable else {
        counters.refused += 1
        return
      }
      if isUpToDate(request.last) {
        // A pre-vote promises nothing, so it is neither remembered nor saved.
        return output.send(.preVoteReply(VoteReply(term: request.term, isGranted: true)), to: node)
      }
    }
    output.send(.preVoteReply(VoteReply(term: term, isGranted: false)), to: node)
  }

  mutating func handle(preVoteReply reply: VoteReply, from node: NodeID, into output: inout RaftOutput) {
    if !reply.isGranted, reply.term > term { return becomeFollower(in: reply.term, into: &output) }
    guard role == .preCandidate, membership.isVoter(node), reply.term == (reply.isGranted ? term + 1 : term) else {
      counters.refused += 1
      return
    }
    tally.record(node, isGranted: reply.isGranted)
    if tally.isWon(in: membership) {
      campaign(.vote, into: &output)
    } else if tally.isLost(in: membership) {
      role = .follower
    }
  }

  mutating func handle(_ request: VoteRequest, from node: NodeID, into output: inout RaftOutput) {
    guard request.isTransfer || !knowsLeader else {
      counters.refused += 1
      return
    }
    if request.term > term { becomeFollower(in: request.term, into: &output) }
    guard request.term == term, role == .follower || role == .preCandidate, leader == nil, vote == nil || vote == node,
      !abstains, isUpToDate(request.last), !isDisputed(candidate: node, request)
    else {
      return output.send(.voteReply(VoteReply(term: term, isGranted: false)), to: node)
    }
    role = .follower
    if vote == nil {
      vote = node
      electionsWithoutLeader += 1
      saveHardState(into: &output)
    }
    resetElectionTimer()
    pendingVote = node
    if isHardStateDurable { voteIsDurable(into: &output) }
  }

  /// Sends the promised vote, and counts this replica's own vote, now that the term and vote are durable.
  mutating func voteIsDurable(into output: inout RaftOutput) {
    assert(isHardStateDurable, "a vote that a restart can forget must not count")
    if let candidate = pendingVote {
      assert(vote == candidate, "the promised vote is not the saved one")
      pendingVote = nil
      output.send(.voteReply(VoteReply(term: term, isGranted: true)), to: candidate)
    }
    if role == .candidate, vote == node {
      tally.record(node, isGranted: true)
      if tally.isWon(in: membership) { becomeLeader(into: &output) }
    }
  }

  mutating func handle(_ reply: VoteReply, from node: NodeID, into output: inout RaftOutput) {
    if reply.term > term { return becomeFollower(in: reply.term, into: &output) }
    guard role == .candidate, reply.term == term, membership.isVoter(node) else {
      counters.refused += 1
      return
    }
    tally.record(node, isGranted: reply.isGranted)
    if tally.isWon(in: membership) {
      becomeLeader(into: &output)
    } else if tally.isLost(in: membership) {
      role = .follower
    }
  }
}
