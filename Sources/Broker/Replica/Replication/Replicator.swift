internal import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Connects consensus to the other replicas and to the journal. It passes on their messages and results, and does what
/// consensus requests: writes, sends, commits and transfers.
final class Replicator {
  private let store: ReplicaStore
  private let role: ReplicaRole
  private let service: ShardService
  private let splits: SplitController
  private let health: HealthMonitor
  private let transfers: ReplicaTransfers
  private let maintenance: ReplicaMaintenance
  private let committer: Committer
  private var comparer: EntryComparer
  private var memberRepairs = MemberRepairs()
  /// Swapped with `ReplicaRole.consensus` in each step, so that no step allocates.
  private var spareConsensus: RaftOutput?

  init(
    _ role: ReplicaRole, _ service: ShardService, _ splits: SplitController, _ health: HealthMonitor,
    _ transfers: ReplicaTransfers, _ maintenance: ReplicaMaintenance
  ) {
    store = role.store
    self.role = role
    self.service = service
    self.splits = splits
    self.health = health
    self.transfers = transfers
    self.maintenance = maintenance
    committer = Committer(role, service, splits)
    comparer = EntryComparer(role.store)
  }

  private var repair: ReplicaRepair { role.repair }

  func tick(into output: inout ReplicaOutput) {
    guard role.failure == nil else { return }
    role.group.wallTime = role.time
    role.group.erasedUpTo = store.state.deletions.erasable?.upperBound ?? .zero
    role.group.mayLead = (role.isTimeUsable && !store.log.isBeingFilled) || role.isOnlyReplica
    if repair.isActive { return repair.request(from: role.group.membership, at: role.now, into: &output) }
    health.tickHandOver()
    role.group.tick(at: role.now, into: &role.consensus)
    guard role.isServing else { return }
    memberRepairs.promoteLearners(in: &role.group, except: health.damagedMembers, at: role.now, &role.consensus)
  }

  /// Handles the events of the journal, of consensus and of the features, until there are no more.
  func processEvents(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty || !role.consensus.isEmpty {
      if !output.disk.facts.isEmpty { processJournalFacts(into: &output) }
      processConsensus(into: &output)
    }
    assert(!role.isServing || role.group.role == .leader, "a replica serves although it does not lead")
    assert(!role.isServing || role.isParticipating, "a replica serves although it has stopped")
    service.features.beginReads(role.readContext, into: &output)
    service.features.sendReplies(into: &output)
  }

  // MARK: Messages

  /// Handles a message from another replica of this shard.
  func receive(_ message: ReplicaMessage, from node: NodeID, into output: inout ReplicaOutput) {
    guard role.failure == nil else { return }
    switch message {
    case .raft(let message, let incarnation):
      if repair.isActive {
        if message.isFromLeader { repair.noteLeader(node) }
        return
      }
      if message.isAcknowledgement, incarnation != memberRepairs.incarnation(of: node) {
        store.counters.strayMessages += 1
        return
      }
      if case .append(let append) = message, !compare(append, from: node, incarnation: incarnation, into: &output) {
        break
      }
      // Committed entries that wait would be applied while the snapshot replaces their log, and one can be a split.
      if case .snapshotChunk = message, splits.isLogNeededForBirth || store.hasCommitBacklog { break }
      if case .timeoutNow(let term) = message, term == role.group.term, role.group.membership.voters.isEmpty {
        // The leader takes this replica for a voter with the whole log, but it knows no members, and could never
        // campaign. The first members are only in the first snapshot. This replica has lost that, or its broker was
        // stopped while the cluster was formed.
        service.beginRepair(.outdated(.firstMembersUnknown), into: &output)
        break
      }
      if message.isFromLeader { repair.incarnation = incarnation }
      if case .append(let append) = message, store.isBackfilling {
        store.copiedAt = max(store.copiedAt, append.committed)
      }
      role.group.receive(message, from: node, at: role.now, into: &role.consensus)
    case .repair(.diskFull(let level, let logBytes)):
      if role.group.membership.contains(node) {
        role.space.noteFullDisk(of: node, level, logBytes: logBytes, at: role.now)
      }
    case .repair(.damageFound):
      if role.group.membership.contains(node) { health.damageReported(by: node) }
    case .repair(.prove(let term, let round)):
      if term == role.group.term, role.group.leader == node { service.proof.owe(round: round, to: node, in: term) }
    case .repair(.proven(let term, let round)): service.proof.noteProven(by: node, term: term, round: round)
    case .repair(.startOver(let term)):
      guard term == role.group.term, role.group.leader == node, store.log.isFull, !splits.isLogNeededForBirth else {
        break
      }
      service.beginRepair(.outdated(.diskFull), into: &output)
    case .repair(.request(let incident)):
      health.repairRequested(by: node)
      if role.isServing, !repair.isActive {
        memberRepairs.repair(node, incident, in: &role.group, at: role.now, &role.consensus, into: &output)
      }
    case .repair(.missing(let term, let upTo, let incarnation)):
      // Within one term, acknowledged entries are never truncated. If they are missing, the disk has lost them.
      guard !repair.isActive, term == role.group.term, incarnation == repair.incarnation, role.group.leader == node,
        store.lastAppended < upTo
      else { break }
      service.handleDamage(
        "the log ends at offset \(store.lastAppended), but entries up to \(upTo) were acknowledged", into: &output)
    case .repair(.begin(let term, let incident, let last)):
      // The journal resets itself only once at a time. The request for the repair is repeated.
      if !transfers.isInstalling, !splits.isLogNeededForBirth,
        let divergence = repair.wipeLog(
          term, after: last, under: node, incident, ownTerm: role.group.term, into: &output.disk)
      {
        service.beginRepair(repair.cause(of: divergence), into: &output)
      }
    }
    processEvents(into: &output)
  }

  /// Whether consensus can handle the message now. If not, the leader is disputed, or this replica must first read its
  /// own entry.
  private func compare(
    _ append: AppendEntries, from node: NodeID, incarnation: UInt32, into output: inout ReplicaOutput
  ) -> Bool {
    guard let shared = role.group.sharedEntry(in: append) else { return true }
    switch comparer.compare(append, at: shared, in: role.group) {
    case .equal: return true
    case .differs(let offset):
      role.group.reject(append, from: node, differingFrom: offset, at: role.now, into: &role.consensus)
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

  private func post(_ message: RaftMessage, to node: NodeID, into output: inout ReplicaOutput) {
    let incarnation = role.group.role == .leader ? memberRepairs.incarnation(of: node) : repair.incarnation
    output.messages.append(AddressedReplicaMessage(to: node, message: .raft(message, incarnation: incarnation)))
  }

  // MARK: Requests of consensus

  /// Does everything that consensus requests, until it requests nothing more.
  private func processConsensus(into output: inout ReplicaOutput) {
    while !role.consensus.isEmpty {
      var step = spareConsensus.take() ?? RaftOutput()
      swap(&step, &role.consensus)
      perform(step, into: &output)
      step.removeAll()
      spareConsensus = consume step
    }
    if !role.isServing, role.group.isReadyToServe, role.isParticipating, !store.isDividing, !store.hasCommitBacklog {
      service.beginServing(into: &output)
    }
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
      committer.commit(upTo: committed, into: &output)
    }
    if !step.fetches.isEmpty || !step.snapshotReads.isEmpty || !step.snapshotWrites.isEmpty {
      transfers.begin(step, of: &role.group, role.settings, at: role.now, &role.consensus, into: &output)
      installDecodedSnapshot(into: &output)
    }
  }

  /// Removes entries that the new leader does not have.
  private func truncate(from cut: Offset, into output: inout ReplicaOutput) {
    // Their outcome is unknown, because another replica may still have them, become the leader and commit them.
    for waiting in store.truncate(from: cut, into: &output.disk) {
      service.writer.answers.refuse(waiting, .unknownOutcome)
    }
    service.writer.answers.flush(into: &output)
    role.forgetTimesOfTruncatedEntries()
    // An append is applied as a whole. If the cut has removed its uncommitted end, the rest can be applied now.
    committer.commit(upTo: role.group.committed, into: &output)
  }

  private func save(_ state: HardState, into output: inout ReplicaOutput) {
    store.log.saveHardState(state, into: &output.disk)
    // The entries of a single replica contain its term, and there is no other candidate for its vote.
    if role.isOnlyReplica { role.group.hardStateSaved(state, at: role.now, into: &role.consensus) }
  }

  private func note(_ fact: RaftFact, into output: inout ReplicaOutput) {
    switch fact {
    case .becameLeader:
      memberRepairs.beginLeading()
    case .steppedDown:
      service.stopServing(into: &output)
    case .leaderChanged(let leader, let term):
      if let leader, leader != role.node { service.feeds.endAll(into: &output) }
      output.facts.append(.leaderChanged(leader, term: term))
    case .membershipChanged(let membership, _):
      output.facts.append(.membershipChanged(membership))
    case .membershipCommitted(let membership, let offset):
      repair.membershipCommitted(membership, at: offset, into: &output)
    case .snapshotNeeded: store.snapshots.isWanted = true
    case .snapshotInstalled(let mark): output.facts.append(.snapshotInstalled(mark.state))
    case .acknowledgementContradicted(let member, let acknowledged):
      output.send(
        .missing(term: role.group.term, upTo: acknowledged, incarnation: memberRepairs.incarnation(of: member)),
        to: member)
    case .disputed(let offset, let node): output.facts.append(.disputed(at: offset, from: node))
    case .diverged(let offset, let node):
      service.beginRepair(
        repair.cause(of: Divergence(offset: offset, leader: node, term: role.group.term)), into: &output)
    case .leaderContradictsItself(let offset, let node):
      output.facts.append(.leaderContradictsItself(at: offset, from: node))
    case .membershipChangeFailed(_, .unanswered(let nodes)): output.facts.append(.membersUnreachable(nodes))
    case .transferEnded, .membershipChangeFailed: break
    }
  }

  // MARK: Results of the disk and of other threads

  private func processJournalFacts(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty {
      switch output.disk.facts.removeFirst() {
      case .durable(let offset):
        if !repair.isActive {
          role.group.persisted(upTo: offset, generation: role.group.generation, at: role.now, into: &role.consensus)
        }
        role.group.readable(upTo: offset)
        store.tail.shrink(durable: offset)
      case .full, .spaceAvailable: role.space.announce(store, into: &output)
      case .snapshotWritten(let offset) where transfers.isAdopting(offset): stateReplaced(into: &output)
      case .snapshotFailed(let offset) where transfers.isAdopting(offset):
        if let snapshot = transfers.endInstalling() { role.group.snapshotInstallFailed(snapshot.mark) }
      case .snapshotWritten(let offset):
        store.snapshots.written(offset)
        health.check.snapshotWritten(into: &output)
        if !repair.isActive { role.group.snapshotTaken(offset) }
        store.counters.snapshots += 1
        output.facts.append(.snapshotWritten(offset))
      case .snapshotFailed(let offset):
        store.snapshots.refused(at: role.now)
        output.facts.append(.snapshotRefused(offset))
      case .trimmed(let first): output.facts.append(.trimmed(first: first))
      case .erased(let bytes):
        store.counters.erasedBytes += UInt64(max(0, bytes))
        output.facts.append(.erased(bytes: bytes))
        if role.isParticipating { maintenance.continueErasing(at: role.now, into: &output) }
      case .erasingFailed(let first): maintenance.eraser.retry(from: first, at: role.now)
      case .indexingFailed(let file): maintenance.indexer.pause(file, at: role.now)
      case .failed(let error): service.fail("\(error)", into: &output)
      case .hardStateSaved(let state):
        if !repair.isActive { role.group.hardStateSaved(state, at: role.now, into: &role.consensus) }
      case .hardStateFailed: maintenance.needsHardStateSave = true
      case .divergenceFailed: repair.divergenceRefused(at: role.now)
      case .resetDone:
        service.writer.answers.refuseUncommitted(.unknownOutcome, into: &output)
        stateReplaced(into: &output)
      case .resetFailed: logRestartRefused(into: &output)
      }
    }
  }

  /// Continues when the disk has a snapshot of the leader, or an empty log for a repair.
  private func stateReplaced(into output: inout ReplicaOutput) {
    comparer = EntryComparer(store)
    health.check = DiskCheck(role.settings, store, at: role.now)
    maintenance.restart()
    let snapshot = transfers.endInstalling()
    store.restart(with: snapshot?.state ?? ShardState(tables: role.settings.emptyTables), role.settings, at: role.now)
    splits.learnMapOfLog(into: &output)
    service.endEpochIfSplit(into: &output)
    if let snapshot {
      return role.group.snapshotInstalled(snapshot.mark, time: snapshot.state.time, at: role.now, into: &role.consensus)
    }
    role.consensus.removeAll()
    transfers.cancelReads()
    role.group = repair.rejoin(at: role.now, into: &output)
  }

  private func logRestartRefused(into output: inout ReplicaOutput) {
    guard let snapshot = transfers.endInstalling() else { return repair.wipeRefused() }
    role.group.snapshotInstallFailed(snapshot.mark)
    service.beginRepair(.outdated(.noSpaceForSnapshot), into: &output)
  }

  func finish(_ transfer: Transfer, with read: FinishedRead, into output: inout ReplicaOutput) {
    switch transfer {
    case .entries(let fetch):
      role.group.fetched(fetch, read.entries?.bytes, at: role.now, into: &role.consensus)
    case .snapshot(let part, let isLast):
      role.group.snapshotRead(part, read.snapshotPart, isLast: isLast, at: role.now, into: &role.consensus)
      // Consensus forgets a snapshot after one failed read. An idle shard takes no other one, so the follower would wait
      // for ever. Offer it again, unless it is damaged.
      if read.snapshotPart == nil, health.check.snapshotDamage == nil, let newest = store.log.snapshotOffset {
        role.group.snapshotTaken(newest)
      }
      // If the file is damaged here, the follower rejects it, and would get the same bytes again and again.
      if isLast { health.check.verifySoon(snapshot: part.state) }
    case .erasure:
      if read.hasFailed { maintenance.eraser.pause(at: role.now) }
      // An unborn child needs the segments as they are.
      maintenance.eraser.examine(
        store.births.isEmpty && !transfers.isInstalling ? read.entries : nil, of: read.ticket, into: &output.disk)
      if !read.hasFailed { maintenance.continueErasing(at: role.now, into: &output) }
    case .comparison(let held):
      // Without its own entry, this replica can acknowledge nothing more, so it has no reason to keep its vote.
      if case .damaged(let reason, _) = read.outcome { service.handleDamage(reason, into: &output) }
      guard comparer.add(read.entries?.bytes, for: held) else { return }
      receive(.raft(.append(held.append), incarnation: held.incarnation), from: held.from, into: &output)
    }
  }

  /// Continues a split or the installation of a snapshot, if it has waited for another thread.
  func resumeAfterBackgroundWork(into output: inout ReplicaOutput) {
    if store.isDividing { continueCommit(into: &output) }
    installDecodedSnapshot(into: &output)
    maintenance.finishIndexing(isParticipating: role.isParticipating, into: &output.disk)
  }

  func continueCommit(into output: inout ReplicaOutput) {
    store.hasCommitBacklog = false
    guard role.isParticipating else { return }
    committer.commit(upTo: role.group.committed, hasTime: true, into: &output)
    processConsensus(into: &output)
  }

  private func installDecodedSnapshot(into output: inout ReplicaOutput) {
    // The replica can have stopped while the snapshot was decoded.
    let isWanted = role.isParticipating && !store.isClosing
    transfers.installIfDecoded(
      in: &role.group, isWanted: isWanted, freeBytes: role.space.disk.freeBytes, into: &output.disk)
  }
}
