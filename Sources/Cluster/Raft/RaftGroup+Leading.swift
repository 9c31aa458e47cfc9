public import Core

/// The work of a leader: proposals, heartbeats and commits.
extension RaftGroup {
  mutating func becomeLeader(into output: inout RaftOutput) {
    assert(role == .candidate && vote == node, "only a candidate that has voted for itself can win")
    counters.leaderships += 1
    role = .leader
    leader = node
    electionsWithoutLeader = 0
    leadershipStart = log.last.next
    uncommitted.removeAll()
    uncommittedBytes = 0
    transfer = nil
    membershipChange = nil
    hasForfeitedLease = false
    followers = FollowerSet(settings: settings, term: term)
    followers.update(from: log, at: clock)
    if membership.voters == [node], !membership.isJoint {
      // As the only voter, this replica has committed everything that is durable, in any term. No other leader can
      // exist.
      leadershipStart = log.last
      output.facts.append(.becameLeader(term: term, opening: leadershipStart))
      commit(upTo: durable, into: &output)
      return sendHeartbeats(into: &output)
    }
    output.facts.append(.becameLeader(term: term, opening: leadershipStart))
    // Entries of earlier terms are committed only together with an entry of this term (§3.6.2).
    appendControlEntry(.noOp, body: ByteBuffer(), into: &output)
    sendHeartbeats(into: &output)
  }

  mutating func stopLeading(_ reason: StepDownReason, into output: inout RaftOutput) {
    if let transfer {
      output.facts.append(.transferEnded(to: transfer.target, isTaken: reason == .newerTerm))
      self.transfer = nil
    }
    membershipChange = nil
    leader = nil
    followers.progress = []
    uncommitted.removeAll()
    uncommittedBytes = 0
    // This replica was the leader of the term, so its log matches that leader's without a comparison.
    received = log.last
    acknowledged = .zero
    output.facts.append(.steppedDown(reason, term: term))
  }

  /// Returns why a proposal would be rejected now, or nil if it would be accepted.
  public func rejectionReason(at now: Instant) -> ProposalResult? {
    guard role == .leader else { return .notLeader(leader) }
    if let transfer { return .transferring(to: transfer.target) }
    if !hasQuorum(at: now) { return .noQuorum }
    return uncommittedBytes >= settings.maximumUncommittedBytes ? .overloaded : nil
  }

  /// Appends complete entries. The owner has stamped them with this term and with offsets from `last.next` on.
  ///
  /// If `isWritten` is true, the owner appends them to its log itself, and the output contains no write.
  public mutating func propose(
    _ entries: Bytes, isWritten: Bool = false, at now: Instant, into output: inout RaftOutput
  ) -> ProposalResult {
    clock = now
    if let refusal = rejectionReason(at: now) { return refusal }
    guard !entries.isEmpty else { return .accepted(last: log.last) }
    entries.withUnsafeBytes { memory in
      let first = RecordView(trusting: memory.baseAddress!)
      precondition(first.term == term, "the entries are stamped with another term")
    }
    appendAndReplicate(own: entries, isWritten: isWritten, into: &output)
    return .accepted(last: log.last)
  }

  private mutating func appendAndReplicate(own entries: Bytes, isWritten: Bool, into output: inout RaftOutput) {
    appendToLog(entries, isWritten: isWritten, into: &output)
    precondition(log.terms.startOfLastTerm >= leadershipStart, "the entries are stamped with another term")
    uncommitted.append((log.last, entries.count))
    uncommittedBytes += entries.count
    for index in followers.progress.indices {
      followers.replicate(to: index, from: log, at: clock, &counters, into: &output)
    }
  }

  /// Appends an entry that consensus itself creates.
  mutating func appendControlEntry(_ kind: EntryKind, body: consuming ByteBuffer, into output: inout RaftOutput) {
    var buffer = ByteBuffer(capacity: RecordLayout.entryHeaderSize + body.count)
    let stamp = RecordStamp(offset: log.last.next, previous: .zero, time: max(log.newestTime, wallTime), term: term)
    body.withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: stamp, into: &buffer) }
    appendAndReplicate(own: buffer.freeze(), isWritten: false, into: &output)
  }

  /// Performs the periodic work of a leader.
  mutating func tickLeader(into output: inout RaftOutput) {
    guard hasQuorum(at: clock) else {
      return becomeFollower(in: term, reason: .lostQuorum, into: &output)
    }
    if let transfer, clock >= transfer.deadline {
      output.facts.append(.transferEnded(to: transfer.target, isTaken: false))
      self.transfer = nil
    }
    if hasForfeitedLease, transfer == nil, canCampaign {
      // The transfer has timed out, but `timeoutNow` may still arrive, and the others would then vote despite the
      // lease. This leader can never trust a lease in this term again. In a new term, that message is outdated.
      becomeFollower(in: term, reason: .transferFailed, into: &output)
      return campaign(.transfer, into: &output)
    }
    if clock.nanoseconds / settings.heartbeatInterval.nanoseconds != lastHeartbeatInterval {
      sendHeartbeats(into: &output)
    }
    for index in followers.progress.indices { followers.retrySnapshot(index, at: clock, into: &output) }
    checkMembershipChange(into: &output)
  }

  /// As a leader: tells the followers what is committed, without waiting for the next heartbeat.
  public mutating func announceCommit(into output: inout RaftOutput) {
    if role == .leader { sendHeartbeats(into: &output) }
  }

  mutating func sendHeartbeats(into output: inout RaftOutput) {
    lastHeartbeatInterval = clock.nanoseconds / settings.heartbeatInterval.nanoseconds
    followers.sendHeartbeats(committed: committed, at: clock, into: &output)
  }

  /// Handles the result of a fetch: complete, checked entries from `fetch.from` on.
  ///
  /// `entries` is nil if they could not be read, for example because they were trimmed.
  public mutating func fetched(_ fetch: EntryFetch, _ entries: Bytes?, at now: Instant, into output: inout RaftOutput) {
    clock = now
    followers.fetched(fetch, entries, from: log, at: clock, &counters, into: &output)
  }

  mutating func handle(_ reply: AppendReply, fromFollower index: Int, into output: inout RaftOutput) {
    guard reply.received <= log.last, reply.durable <= reply.received else {
      counters.refused += 1
      return
    }
    followers.note(reply, of: index)
    acknowledge(reply.durable, by: index, into: &output)
  }

  mutating func handle(_ reply: HeartbeatReply, fromFollower index: Int, into output: inout RaftOutput) {
    guard reply.sentAt <= clock, reply.received <= log.last, reply.durable <= reply.received else {
      counters.refused += 1
      return
    }
    if let membershipChange, reply.sentAt + settings.membersAnswerTimeout >= membershipChange.deadline {
      followers.progress[index].answeredAt = reply.sentAt
    }
    followers.note(reply, of: index, base: log.base.offset, &counters)
    acknowledge(reply.durable, by: index, into: &output)
    checkMembershipChange(into: &output)
  }

  /// Records that the follower's log is durable up to `offset`, and continues to send.
  private mutating func acknowledge(_ offset: Offset, by index: Int, into output: inout RaftOutput) {
    var current = index
    if followers.acknowledge(offset, by: index) {
      let node = followers.progress[index].node
      commitReplicatedEntries(into: &output)
      // The commit may have changed the membership or ended this leadership.
      guard let found = followers.index(of: node) else { return }
      current = found
      continueTransfer(current, into: &output)
    }
    followers.replicate(to: current, from: log, at: clock, &counters, into: &output)
  }

  /// Commits the entries that a majority has, if the newest of them is of this term.
  ///
  /// An older entry can still be replaced, no matter how many replicas have it (§3.6.2, figure 3.7).
  mutating func commitReplicatedEntries(into output: inout RaftOutput) {
    let agreed = Offset(followers.quorum(of: log.memberships, own: durable.value) { $0.match.value })
    guard agreed > committed, agreed >= leadershipStart else { return }
    commit(upTo: agreed, into: &output)
    while let oldest = uncommitted.first, oldest.last <= committed {
      uncommitted.removeFirst()
      uncommittedBytes -= oldest.bytes
    }
    finishMembershipChange(into: &output)
  }
}
