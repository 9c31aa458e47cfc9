internal import Clocks
public import Core
internal import Journal
public import Raft
internal import ShardAPI

/// Consensus: handles the messages of other replicas, and does what Raft requests.
extension ShardReplica {
  /// Handles a message from another replica of this shard.
  public func receive(_ message: ReplicaMessage, from node: NodeID, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    guard failure == nil else { return }
    switch message {
    case .raft(let message, let incarnation):
      if repair.isActive {
        if message.isFromLeader { repair.noteLeader(node) }
        return
      }
      if message.isAcknowledgement, incarnation != memberRepairs.incarnation(of: node) {
        counters.strayMessages += 1
        return
      }
      if case .append(let append) = message, !compare(append, from: node, incarnation: incarnation, into: &output) {
        break
      }
      if case .snapshotChunk = message, isLogNeededForBirth { break }
      if case .timeoutNow(let term) = message, term == group.term, group.membership.voters.isEmpty {
        // Only a voter with the whole log is asked to lead. If no entry names the members, its first snapshot did. This
        // replica has lost that, or has never had it, because its broker was stopped while the cluster was formed.
        beginRepair(.outdated("the first members of the shard are unknown"), into: &output)
        break
      }
      if message.isFromLeader { repair.incarnation = incarnation }
      group.receive(message, from: node, at: now, into: &consensus)
    case .repair(.diskFull(let level, let logBytes)):
      if group.membership.contains(node) { space.noteFullDisk(of: node, level, logBytes: logBytes, at: now) }
    case .repair(.damageFound):
      if group.membership.contains(node) { damagedMembers.note(node, at: now) }
    case .repair(.prove(let term, let round)):
      if term == group.term, group.leader == node { proof.owe(round: round, to: node, in: term, store) }
    case .repair(.proven(let term, let round)): noteProven(by: node, term: term, round: round)
    case .repair(.startOver(let term)):
      guard term == group.term, group.leader == node, store.log.isFull, !isLogNeededForBirth else { break }
      beginRepair(.outdated("the disk is full, and the log of the leader is smaller"), into: &output)
    case .repair(.request(let incident)):
      damagedMembers.remove(node)
      if isServing, !repair.isActive {
        memberRepairs.repair(node, incident, in: &group, at: now, &consensus, into: &output)
      }
    case .repair(.missing(let term, let upTo, let incarnation)):
      // Within one term, acknowledged entries are never truncated.
      guard !repair.isActive, term == group.term, incarnation == repair.incarnation, group.leader == node,
        store.lastAppended < upTo
      else { break }
      handleDamage(
        "the log ends at offset \(store.lastAppended), but entries up to \(upTo) were acknowledged", into: &output)
    case .repair(.begin(let term, let incident, let last)):
      // The journal resets itself only once at a time. The request for the repair is repeated.
      if !transfers.isInstalling, !isLogNeededForBirth,
        let divergence = repair.wipeLog(
          term, after: last, under: node, incident, ownTerm: group.term, into: &output.disk)
      {
        beginRepair(repair.cause(of: divergence), into: &output)
      }
    }
    processEvents(into: &output)
  }

  /// Whether consensus can handle the message now. If not, the leader is disputed, or this replica must first read its
  /// own entry.
  private func compare(
    _ append: AppendEntries, from node: NodeID, incarnation: UInt32, into output: inout ReplicaOutput
  ) -> Bool {
    guard let shared = group.sharedEntry(in: append) else { return true }
    switch comparer.compare(append, at: shared, in: group) {
    case .equal: return true
    case .differs(let offset): group.reject(append, from: node, differingFrom: offset, at: clock, into: &consensus)
    // One waiting message is sufficient, because the leader repeats it.
    case .unknown where transfers.isComparing: break
    case .unknown(let plan):
      guard let plan else { return true }
      transfers.read(
        plan, for: .comparison(HeldAppend(entry: shared, append: append, from: node, incarnation: incarnation)),
        into: &output)
    }
    return false
  }

  /// Replaces the members by `target`. Voters without the log must be learners first. The leader lets learners vote as
  /// soon as they have the log.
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
    guard case .accepted(let last) = verdict, last == store.lastAppended else {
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
    if !isServing, group.isReadyToServe, isParticipating, !isDividing { beginServing(into: &output) }
  }

  private func perform(_ step: borrowing RaftOutput, into output: inout ReplicaOutput) {
    if let state = step.hardState { save(state, into: &output) }
    for write in step.writes {
      if let cut = write.truncateFrom { truncate(from: cut, into: &output) }
      if !write.entries.isEmpty { store.append(write, into: &output.disk) }
    }
    for fact in step.facts { note(fact, into: &output) }
    for addressed in step.messages { post(addressed.message, to: addressed.to, into: &output) }
    for addressed in step.heartbeats { post(.heartbeat(addressed.heartbeat), to: addressed.to, into: &output) }
    for addressed in step.heartbeatReplies { post(.heartbeatReply(addressed.reply), to: addressed.to, into: &output) }
    if let committed = step.committed {
      store.log.note(committed: committed)
      commit(upTo: committed, into: &output)
    }
    if !step.fetches.isEmpty || !step.snapshotReads.isEmpty || !step.snapshotWrites.isEmpty {
      transfers.begin(step, of: &group, settings, at: clock, &consensus, into: &output)
      installDecodedSnapshot(into: &output)
    }
  }

  func installDecodedSnapshot(into output: inout ReplicaOutput) {
    // The replica can have stopped while the snapshot was decoded.
    let isWanted = isParticipating && !maintenance.isClosing
    transfers.installIfDecoded(in: &group, isWanted: isWanted, freeBytes: space.disk.freeBytes, into: &output.disk)
  }

  /// Removes entries that the new leader does not have.
  private func truncate(from cut: Offset, into output: inout ReplicaOutput) {
    // Another replica may still have them and become the leader.
    for waiting in store.truncate(from: cut, into: &output.disk) { answers.refuse(waiting, .unknownOutcome) }
    answers.flush(into: &output)
    // The times of the removed entries must not live on in those that this replica writes later.
    shardClock = ShardClock(at: clock)
    // An append of which only the first part was committed is now complete.
    commit(upTo: group.committed, into: &output)
  }

  func finish(_ transfer: Transfer, with read: FinishedRead, into output: inout ReplicaOutput) {
    switch transfer {
    case .entries(let fetch):
      group.fetched(fetch, read.entries?.bytes, at: clock, into: &consensus)
    case .snapshot(let part, let isLast):
      group.snapshotRead(part, read.snapshotPart, isLast: isLast, at: clock, into: &consensus)
      // Consensus forgets a snapshot that it could not read, and an idle shard takes no other one.
      if read.snapshotPart == nil, check.snapshotDamage == nil, let newest = store.log.snapshotOffset {
        group.snapshotTaken(newest)
      }
      // The follower rejects a damaged snapshot, but cannot know whose fault that is.
      if isLast { check.verifySoon(snapshot: part.state) }
    case .erasure:
      if read.hasFailed { maintenance.eraser.pause(at: clock) }
      // An unborn child needs the segments as they are.
      maintenance.eraser.examine(
        store.births.isEmpty && !transfers.isInstalling ? read.entries : nil, into: &output.disk)
      if !read.hasFailed { maintenance.continueErasing(at: clock, into: &output) }
    case .comparison(let held):
      // Without its own entry, this replica can acknowledge nothing more, so it has no reason to keep its vote.
      if case .damaged(let reason, _) = read.outcome { handleDamage(reason, into: &output) }
      guard comparer.add(read.entries?.bytes, for: held) else { return }
      receive(.raft(.append(held.append), incarnation: held.incarnation), from: held.from, at: clock, into: &output)
    }
  }

  private func post(_ message: RaftMessage, to node: NodeID, into output: inout ReplicaOutput) {
    let incarnation = group.role == .leader ? memberRepairs.incarnation(of: node) : repair.incarnation
    output.messages.append(AddressedReplicaMessage(to: node, message: .raft(message, incarnation: incarnation)))
  }

  private func save(_ state: HardState, into output: inout ReplicaOutput) {
    store.log.saveHardState(state, into: &output.disk)
    // The entries of a single replica contain its term, and there is no other candidate for its vote.
    if isOnlyReplica { group.hardStateSaved(state, at: clock, into: &consensus) }
  }

  private func note(_ fact: RaftFact, into output: inout ReplicaOutput) {
    switch fact {
    case .becameLeader:
      memberRepairs.beginLeading()
    case .steppedDown:
      stopServing(into: &output)
    case .leaderChanged(let leader, let term):
      if let leader, leader != settings.node { endFeeds(into: &output) }
      output.facts.append(.leaderChanged(leader, term: term))
    case .membershipChanged(let membership, _):
      output.facts.append(.membershipChanged(membership))
    case .membershipCommitted(let membership, let offset):
      repair.membershipCommitted(membership, at: offset, into: &output)
    case .snapshotNeeded: store.snapshots.isWanted = true
    case .snapshotInstalled(let mark): output.facts.append(.snapshotInstalled(mark.state))
    case .acknowledgementContradicted(let member, let acknowledged):
      output.send(
        .missing(term: group.term, upTo: acknowledged, incarnation: memberRepairs.incarnation(of: member)), to: member)
    case .disputed(let offset, let node): output.facts.append(.disputed(at: offset, from: node))
    case .diverged(let offset, let node):
      beginRepair(repair.cause(of: Divergence(offset: offset, leader: node, term: group.term)), into: &output)
    case .leaderContradictsItself(let offset, let node):
      output.facts.append(.leaderContradictsItself(at: offset, from: node))
    case .membershipChangeFailed(_, .unanswered(let nodes)): output.facts.append(.membersUnreachable(nodes))
    case .transferEnded, .membershipChangeFailed: break
    }
  }
}
