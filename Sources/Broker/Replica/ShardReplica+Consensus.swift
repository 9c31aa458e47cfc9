public import Core
internal import Feeds
internal import Journal
public import Raft

/// Consensus: handles the messages of other replicas, and does what Raft requests.
extension ShardReplica {
  /// Handles a message from another replica of this shard.
  public func receive(_ message: ReplicaMessage, from node: NodeID, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    guard failure == nil else { return }
    switch message {
    case .raft(let message, let incarnation):
      guard repair == nil else {
        if message.isFromLeader { repair?.leader = node }
        return
      }
      if message.isAcknowledgement, incarnation != incarnations.of(node) {
        counters.strayMessages += 1
        return
      }
      if case .append(let append) = message, !compare(append, from: node, incarnation: incarnation, into: &output) { break }
      if case .timeoutNow(let term) = message, term == group.term, group.membership.voters.isEmpty {
        // Only a voter with the whole log is asked to lead. If no entry names the members, its first snapshot did. This replica has lost that, or
        // has never had it, because its broker was stopped while the cluster was formed.
        startOver("the first members of the shard are unknown", into: &output)
        break
      }
      if message.isFromLeader { ownIncarnation = incarnation }
      group.receive(message, from: node, at: now, into: &consensus)
    case .repair(.diskFull(let level, let logBytes)): noteFullDisk(of: node, level, logBytes: logBytes)
    case .repair(.startOver(let term)):
      guard term == group.term, group.leader == node, log.admission == .full else { break }
      startOver("the disk is full, and the log of the leader is smaller", into: &output)
    case .repair(.request(let incident)): repairMember(node, incident, into: &output)
    case .repair(.missing(let term, let upTo, let incarnation)):
      // Within one term, acknowledged entries are never truncated.
      guard repair == nil, term == group.term, incarnation == ownIncarnation, group.leader == node, lastAppended < upTo else { break }
      handleDamage("the log ends at offset \(lastAppended), but entries up to \(upTo) were acknowledged", into: &output)
    case .repair(.begin(let term, let incident, let last)): wipeLog(term, after: last, under: node, incident, into: &output)
    }
    processEvents(into: &output)
  }

  /// Replaces the members by `target`. Voters without the log must be learners first. The leader lets learners vote as soon as they have the log.
  public func changeMembership(
    to target: Membership, at now: Instant, into output: inout ReplicaOutput
  ) -> MembershipChangeResult {
    clock = now
    guard isServing else { return .notLeader(group.leader) }
    let verdict = group.changeMembership(to: target, at: now, into: &consensus)
    processEvents(into: &output)
    return verdict
  }

  /// Transfers the leadership to `target`, or to the voter with the most complete log.
  public func transferLeadership(
    to target: NodeID? = nil, at now: Instant, into output: inout ReplicaOutput
  ) -> TransferResult {
    clock = now
    guard isServing else { return .notLeader(group.leader) }
    let verdict = group.transferLeadership(to: target, at: now, into: &consensus)
    processEvents(into: &output)
    return verdict
  }

  /// Proposes entries that this replica has already appended to its log.
  func propose(_ entries: Bytes) {
    let verdict = group.propose(entries, isWritten: true, at: clock, into: &consensus)
    guard case .accepted(let last) = verdict, last == lastAppended else {
      preconditionFailure("consensus refused entries that were already appended: \(verdict)")
    }
  }

  /// Does everything that consensus requests, until it requests nothing more.
  func processConsensus(into output: inout ReplicaOutput) {
    while !consensus.isEmpty {
      var step = spareConsensus.take() ?? RaftOutput()
      swap(&step, &consensus)
      perform(step, into: &output)
      step.removeAll()
      spareConsensus = consume step
    }
    if group.isReadyToServe, !isServing, failure == nil, repair == nil { beginServing(into: &output) }
  }

  private func perform(_ step: borrowing RaftOutput, into output: inout ReplicaOutput) {
    if let state = step.hardState { save(state, into: &output) }
    for write in step.writes { handle(write, into: &output) }
    for fact in step.facts { note(fact, into: &output) }
    for addressed in step.messages { post(addressed.message, to: addressed.to, into: &output) }
    for addressed in step.heartbeats { post(.heartbeat(addressed.heartbeat), to: addressed.to, into: &output) }
    for addressed in step.heartbeatReplies { post(.heartbeatReply(addressed.reply), to: addressed.to, into: &output) }
    if let committed = step.committed {
      log.note(committed: committed)
      commit(upTo: committed, into: &output)
    }
    for fetch in step.fetches { begin(fetch, into: &output) }
    for read in step.snapshotReads { begin(read, into: &output) }
    for piece in step.snapshotWrites { handle(piece, into: &output) }
  }

  private func post(_ message: RaftMessage, to node: NodeID, into output: inout ReplicaOutput) {
    let incarnation = group.role == .leader ? incarnations.of(node) : ownIncarnation
    output.messages.append(AddressedReplicaMessage(to: node, message: .raft(message, incarnation: incarnation)))
  }

  private func save(_ state: HardState, into output: inout ReplicaOutput) {
    log.saveHardState(state, into: &output.disk)
    // The entries of a single replica contain its term, and there is no other candidate for its vote.
    if !settings.waitsForDisk || isOnlyReplica { group.hardStateSaved(state, at: clock, into: &consensus) }
  }

  private func note(_ fact: RaftFact, into output: inout ReplicaOutput) {
    switch fact {
    case .becameLeader:
      incarnations = ReplicaIncarnations()
    case .steppedDown:
      stopServing(into: &output)
    case .leaderChanged(let leader, let term):
      if let leader, leader != settings.node { endFeeds(into: &output) }
      output.facts.append(.leaderChanged(leader, term: term))
    case .membershipChanged(let membership, _):
      output.facts.append(.membershipChanged(membership))
    case .membershipCommitted(let membership, let offset):
      if let last = repairsUntil, offset > last, membership.isVoter(settings.node), !membership.isJoint {
        repairsUntil = nil
        output.facts.append(.repaired)
      }
    case .snapshotNeeded: wantsSnapshot = true
    case .snapshotInstalled(let mark): output.facts.append(.snapshotInstalled(mark.state))
    case .acknowledgementContradicted(let member, let acknowledged):
      let answer = RepairMessage.missing(term: group.term, upTo: acknowledged, incarnation: incarnations.of(member))
      output.messages.append(AddressedReplicaMessage(to: member, message: .repair(answer)))
    case .disputed(let offset, let node): output.facts.append(.disputed(at: offset, from: node))
    case .diverged(let offset, let node): diverge(Divergence(offset: offset, leader: node, term: group.term), into: &output)
    case .leaderContradictsItself(let offset, let node): output.facts.append(.leaderContradictsItself(at: offset, from: node))
    case .membershipChangeFailed(_, .unanswered(let nodes)): output.facts.append(.membersUnreachable(nodes))
    case .transferEnded, .membershipChangeFailed: break
    }
  }
}

/// The leader's numbers for members that have started again with an empty log. All other members have the number 0.
struct ReplicaIncarnations {
  private var known: [(node: NodeID, incarnation: UInt32)] = []

  func of(_ node: NodeID) -> UInt32 {
    for entry in known where entry.node == node { return entry.incarnation }
    return 0
  }

  mutating func set(_ node: NodeID, _ incarnation: UInt32) {
    known.removeAll { $0.node == node }
    known.append((node, incarnation))
  }
}
