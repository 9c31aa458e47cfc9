public import Core

/// The work of a leader: proposals, heartbeats and commits.
extension RaftGroup {
  mutating func becomeLeader(into output: inout RaftOutput) {
    counters.leaderships += 1
    role = .leader
    leader = node
    leadershipStart = log.last.next
    uncommitted.removeAll()
    uncommittedBytes = 0
    transfer = nil
    membershipChange = nil
    hasForfeitedLease = false
    followers = []
    updateFollowers()
    if membership.voters == [node], !membership.isJoint {
      // As the only voter, this replica has committed everything that is durable, in any term. No other leader can exist.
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
    followers = []
    uncommitted.removeAll()
    uncommittedBytes = 0
    // The whole log now counts as that of this term.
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
    precondition(log.startOfLastTerm >= leadershipStart, "the entries are stamped with another term")
    uncommitted.append((log.last, entries.count))
    uncommittedBytes += entries.count
    for index in followers.indices { replicate(to: index, into: &output) }
  }

  /// Appends an entry that consensus itself creates.
  mutating func appendControlEntry(_ kind: EntryKind, body: consuming ByteBuffer, into output: inout RaftOutput) {
    var buffer = ByteBuffer(capacity: RecordLayout.entryHeaderSize + body.count)
    let stamp = RecordStamp(offset: log.last.next, previous: .zero, time: max(newestTime, wallTime), term: term)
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
      // The target was asked to campaign, and may still do so in this term. In a new term, this replica can have a lease again.
      becomeFollower(in: term, reason: .transferFailed, into: &output)
      return campaign(.transfer, into: &output)
    }
    if clock.nanoseconds / settings.heartbeatInterval.nanoseconds != lastHeartbeatInterval { sendHeartbeats(into: &output) }
    for index in followers.indices { retrySnapshot(index, into: &output) }
    checkMembershipChange(into: &output)
  }

  mutating func sendHeartbeats(into output: inout RaftOutput) {
    lastHeartbeatInterval = clock.nanoseconds / settings.heartbeatInterval.nanoseconds
    let heartbeat = Heartbeat(term: term, committed: committed, sentAt: clock)
    for index in followers.indices {
      followers[index].measureLag(committed: committed, limit: settings.minimumElectionTimeout, at: clock)
      if followers[index].heartbeatMark.map({ clock - $0.sentAt >= settings.minimumElectionTimeout }) ?? true {
        followers[index].heartbeatMark = (clock, Offset(followers[index].next.value - 1))
      }
      output.heartbeats.append(AddressedHeartbeat(to: followers[index].node, heartbeat: heartbeat))
    }
  }

  /// Commits the entries that a majority has, if the newest of them is of this term.
  ///
  /// An older entry can still be replaced, no matter how many replicas have it (§3.6.2, figure 3.7).
  mutating func commitReplicatedEntries(into output: inout RaftOutput) {
    let agreed = Offset(quorum(own: durable.value) { $0.match.value })
    guard agreed > committed, agreed >= leadershipStart else { return }
    commit(upTo: agreed, into: &output)
    while let oldest = uncommitted.first, oldest.last <= committed {
      uncommitted.removeFirst()
      uncommittedBytes -= oldest.bytes
    }
    finishMembershipChange(into: &output)
  }
}
