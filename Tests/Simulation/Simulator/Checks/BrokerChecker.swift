internal import Broker
internal import Core
internal import Journal
internal import MQTTSessions
internal import Node
internal import Raft
internal import Replica
internal import Shard
internal import ShardAPI

/// Watches the replicas of one process, and compares what they commit and answer with the ledger.
final class BrokerChecker: BrokerObserver, @unchecked Sendable {
  private struct Request: Hashable {
    let shard: ShardID
    let edge: EdgeLoopID
    let ticket: Ticket
  }

  private unowned let process: SimulatedProcess
  private var brokers: [() -> BrokerLoop?] = []
  /// The highest committed offset of each replica since it was opened. Like the following tables, it is only used for
  /// lookup.
  private var committed: [ShardID: Offset] = [:]
  /// Replicas that have given up their log for a good reason, until they are repaired.
  private var withoutLog: Set<ShardID> = []
  private var excuses = DiskExcuses()
  private var reads: [Request: PageCheck] = [:]
  private var backwardReads: [Request: BackwardPageCheck] = [:]
  private var freshness: [Request: FreshnessCheck] = [:]
  private var leadsSince: [ShardID: Instant] = [:]
  private var logEndRecordedAt: [ShardID: Instant] = [:]
  private var sessionRequests: [Request: SessionChange] = [:]
  /// The correct time at which a majority had confirmed the time of this node.
  private(set) var clockConfirmedAt: WallTime?

  init(of process: SimulatedProcess) { self.process = process }

  private var cluster: SimulatedCluster { process.cluster }
  private var machine: SimulatedMachine { process.computer }

  var hasStarted: Bool { !brokers.isEmpty }

  func status(of shard: Int) -> ReplicaStatus? { brokers.lazy.compactMap { $0()?.status(of: ShardID(shard)) }.first }

  func started(_ broker: BrokerLoop) { brokers.append { [weak broker] in broker } }

  func finishedRead(of shard: ShardID, report: @escaping @Sendable () -> Void) {
    guard let slowJobs = cluster.slowJobs, cluster.injectsFaults else { return report() }
    slowJobs.delay(readOf: shard, cluster) { [process] in if process.isAlive { report() } }
  }

  func check(_ map: ShardMap) {
    do { try cluster.ledger.learn(map, from: machine.name) } catch { cluster.fail(error.text) }
  }

  func received(_ request: ShardRequest, for shard: ShardID) {
    if case .read(let read) = request.operation {
      reads[Request(shard: shard, edge: request.edge, ticket: request.ticket)] = PageCheck(read)
    }
    if let check = FreshnessCheck(request.operation, of: shard, cluster.ledger) {
      // A request that is sent again can still get the reply to its first attempt.
      let key = Request(shard: shard, edge: request.edge, ticket: request.ticket)
      if freshness[key] == nil { freshness[key] = check }
    }
    if let check = BackwardPageCheck(request.operation) {
      backwardReads[Request(shard: shard, edge: request.edge, ticket: request.ticket)] = check
    }
    guard case .feature(let feature) = request.operation, feature.feature == SessionOperation.feature else { return }
    do throws(CodingError) {
      guard case .change(let change) = try feature.message.decode(as: SessionOperation.self) else { return }
      sessionRequests[Request(shard: shard, edge: request.edge, ticket: request.ticket)] = change
    } catch { cluster.fail("\(machine.name) has received a request about a session that it cannot decode: \(error)") }
  }

  func produced(_ output: borrowing ReplicaOutput, by shard: ShardID, committed offset: Offset) {
    guard process.isAlive else { return }
    excuses.observe(machine, at: cluster.now)
    if clockConfirmedAt == nil, process.node?.isClockSettled == true {
      clockConfirmedAt = SimulatedMachine.correctTime(cluster.now)
    }
    if output.disk.batches.contains(where: \.deletesLogFirst) { machine.disk.resetShards.insert(shard) }
    if output.disk.batches.contains(where: \.deletes) { recordStart(of: shard) }
    do throws(CheckError) {
      for bytes in output.commits {
        try cluster.ledger.checkCommit(bytes, shard: shard.index, by: machine.name)
      }
      for bytes in output.commits { try cluster.retentionCheck.add(bytes, of: shard.index, at: cluster.now) }
      if !output.commits.isEmpty, let state = brokers.lazy.compactMap({ $0()?.state(of: shard) }).first {
        try cluster.retentionCheck.observe(
          state, of: shard, on: machine.name, &cluster.ledger, mayLackOld: cluster.report.restores > 0)
      }
      if cluster.upgrader.hasTriedFeature {
        for bytes in output.commits { try NextRelease.checkLevel(of: bytes, on: machine) }
      }
      for fact in output.facts { try check(fact, of: shard) }
      for addressed in output.messages { machine.disk.promises.record(addressed.message, of: shard) }
      for addressed in output.replies {
        if case .read(let reply) = addressed.reply { try check(reply, for: addressed.edge, of: shard) }
        try checkFreshness(of: addressed.reply, for: addressed.edge, committed: offset)
        if addressed.reply.progress != nil { try check(backwardPage: addressed.reply, for: addressed.edge) }
        if cluster.plan.pollsAsWorker { observeJobs(in: addressed.reply, of: shard) }
        guard let reply = SessionReply(addressed.reply) else { continue }
        try check(
          reply,
          to: sessionRequests.removeValue(forKey: Request(shard: shard, edge: addressed.edge, ticket: reply.ticket)))
      }
      if let before = committed.updateValue(offset, forKey: shard), offset < before, !mayBeDamaged(shard) {
        throw CheckError(
          "\(machine.name) moved the committed offset of shard \(shard) back from \(before) to \(offset)")
      }
      recordLogEnd(of: shard)
      if !output.commits.isEmpty { observeLogForJobs(of: shard) }
    } catch { cluster.fail(error.text) }
    cluster.slowJobs?.observe(output, of: shard, on: machine, cluster)
    if let splitter = cluster.splitter, cluster.injectsFaults { reportSteps(in: output, of: shard, to: splitter) }
  }

  private func observeJobs(in reply: ShardReply, of shard: ShardID) {
    guard let since = leadsSince[shard] else { return }
    let map = cluster.ledger.map
    cluster.ledger.attempts.observe(reply, of: .init(shard: shard, since: since), in: map, at: cluster.now)
  }

  private func observeLogForJobs(of shard: ShardID) {
    guard let since = leadsSince[shard] else { return }
    let (leader, map) = (AttemptCheck.Leader(shard: shard, since: since), cluster.ledger.map)
    guard cluster.ledger.attempts.awaitsLog(of: leader), let status = status(of: shard.index), status.isServing
    else { return }
    cluster.ledger.attempts.observeLog(
      of: leader, last: status.raft.last, committed: status.committed, in: map, at: cluster.now)
  }

  private func check(_ reply: ReadReply, for edge: EdgeLoopID, of shard: ShardID) throws(CheckError) {
    guard let read = reads.removeValue(forKey: Request(shard: shard, edge: edge, ticket: reply.ticket)),
      case .success(let page) = reply.result, let state = brokers.lazy.compactMap({ $0()?.state(of: shard) }).first,
      let first = status(of: shard.index)?.first
    else { return }
    cluster.slowSearches?.note(page, of: shard, for: read.request.filters, at: edge)
    try read.check(page, of: shard, state, first: first, cluster.retentionCheck)
  }

  private func checkFreshness(of reply: ShardReply, for edge: EdgeLoopID, committed: Offset) throws(CheckError) {
    let ticket: Ticket
    switch reply {
    case .published(let shard, let results):
      for result in results {
        guard case .accepted(let offset, _) = result.outcome else { continue }
        cluster.ledger.newestAcknowledged[shard] = max(offset, cluster.ledger.newestAcknowledged[shard] ?? .zero)
      }
      return
    case .read(let read): ticket = read.ticket
    case .history(let history): ticket = history.ticket
    default: return
    }
    let read = freshness.removeValue(forKey: Request(shard: reply.shard, edge: edge, ticket: ticket))
    try read?.check(reply, committed: committed, by: machine.name)
  }

  private func check(backwardPage reply: ShardReply, for edge: EdgeLoopID) throws(CheckError) {
    let ticket =
      switch reply {
      case .read(let read): read.ticket
      case .history(let history): history.ticket
      default: Ticket.none
      }
    let request = Request(shard: reply.shard, edge: edge, ticket: ticket)
    guard let read = backwardReads[request], read.isAnswered(by: reply),
      let state = brokers.lazy.compactMap({ $0()?.state(of: reply.shard) }).first,
      let first = status(of: reply.shard.index)?.first
    else { return }
    backwardReads[request] = nil
    try read.check(reply, state, first: first, cluster.retentionCheck)
  }

  /// A status after every event would slow the simulation down, and a second is exact enough.
  private func recordLogEnd(of shard: ShardID) {
    if let last = logEndRecordedAt[shard], cluster.now - last < .seconds(1) { return }
    logEndRecordedAt[shard] = cluster.now
    if cluster.lacksCorrectMajority { cluster.ledger.areTimesGuaranteed = false }
    guard clockConfirmedAt != nil, let status = status(of: shard.index), status.isServing else { return }
    cluster.ledger.recordLogEnd(status.raft.last, shard: shard.index, term: status.raft.term)
  }

  private func reportSteps(in output: borrowing ReplicaOutput, of shard: ShardID, to splitter: SimulatedSplitter) {
    for addressed in output.messages {
      guard case .raft(.append(let append), _) = addressed.message else { continue }
      append.entries.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) {
          if let split = ShardSplit(in: entry) { splitter.reached(.appended, of: split.child, on: machine, cluster) }
        }
      }
    }
    let isChild = cluster.ledger.map.inherited(by: shard) > .zero
    for fact in output.facts {
      switch fact {
      case .mapLearned(let map):
        splitter.reached(map.isComplete ? .complete : .committed, of: ShardID(map.count - 1), on: machine, cluster)
      case .opened where isChild: splitter.reached(.born, of: shard, on: machine, cluster)
      case .becameLeader where isChild: splitter.reached(.elected, of: shard, on: machine, cluster)
      default: break
      }
    }
  }

  /// The status of a replica can be read when its broker has finished the turn.
  private func checkPromises(of shard: ShardID) {
    cluster.after(.zero) { [self, process] () throws(CheckError) in
      if process.isAlive, let status = status(of: shard.index) {
        try machine.disk.promises.check(status, of: shard, on: machine.name)
      }
    }
  }

  /// Readers get a gap before the disk has deleted the files.
  private func recordStart(of shard: ShardID) {
    cluster.after(.zero) { [self, process] () throws(CheckError) in
      if process.isAlive, let status = status(of: shard.index) { try checkStart(status.first, of: shard) }
    }
  }

  private func checkStart(_ first: Offset, of shard: ShardID) throws(CheckError) {
    guard first > Offset(1) else { return }
    let clock = max(machine.systemTime(cluster.now), SimulatedMachine.correctTime(cluster.now))
    try cluster.retentionCheck.observe(start: first, of: shard, on: machine.name, clock: clock, &cluster.ledger)
  }

  private func mayBeDamaged(_ shard: ShardID) -> Bool { machine.disk.isDamaged || withoutLog.contains(shard) }

  private var mayDiskFail: Bool { machine.disk.isDamaged || machine.disk.isFull || excuses.holds(.error) }

  private func mayGiveUpLog(of shard: ShardID, because reason: OutdatedReason) -> Bool {
    switch reason {
    case .firstMembersUnknown: return true
    // The replica loses its vote before it deletes its log.
    case .diskFull: return machine.disk.isFull || excuses.holds(.noSpace)
    // The journal treats any error of a file that it can do without like a lack of space.
    case .noSpaceForSnapshot: return machine.disk.isFull || excuses.holds(.noSpace) || excuses.holds(.error)
    case .erased:
      // The replica's own log may contain older members.
      guard let node = machine.disk.nodeID else { return true }
      return cluster.leader(of: shard.index)?.status.raft.membership.isVoter(node) != true
    }
  }

  private func check(_ fact: ReplicaFact, of shard: ShardID) throws(CheckError) {
    let name = machine.name
    cluster.log("\(name), shard \(shard): \(fact)")
    switch fact {
    case .becameLeader(let term):
      cluster.lastElection = cluster.now
      leadsSince[shard] = cluster.now
      try cluster.ledger.recordLeader(name, shard: shard.index, term: term)
    case .opened(let verdict, _, _):
      committed[shard] = nil
      if verdict == .fresh { machine.disk.promises.remove(shard) } else { checkPromises(of: shard) }
      if verdict == .fresh { cluster.ambush(machine, percent: cluster.plan.ambushPercent) }
      if verdict == .corrupt(.unfinishedReset), machine.disk.resetShards.contains(shard) { withoutLog.insert(shard) }
    case .readFailed(let reason):
      guard excuses.holds(.error) else {
        throw CheckError("\(name) cannot read shard \(shard), but its disk works: \(reason)")
      }
    case .damaged(let reason), .snapshotDamaged(let reason):
      guard mayBeDamaged(shard) else {
        throw CheckError("\(name) reports damage to shard \(shard), but no fault has damaged its disk: \(reason)")
      }
      cluster.report.damageFound += 1
    case .outdated(let reason):
      guard mayGiveUpLog(of: shard, because: reason) else {
        throw CheckError("\(name) has no reason to give up its log of shard \(shard), but says: \(reason)")
      }
      withoutLog.insert(shard)
    case .unreadable(let reason):
      guard mayDiskFail else {
        throw CheckError("\(name) cannot read shard \(shard), but no fault has damaged its disk: \(reason)")
      }
    case .journalFailed(let reason):
      guard mayDiskFail else {
        throw CheckError("the journal of shard \(shard) on \(name) has failed: \(reason)")
      }
      if machine.firstFailures[shard] == nil { machine.firstFailures[shard] = cluster.now }
    case .rebuilding: cluster.ambush(machine, percent: cluster.plan.ambushPercent)
    // Every replica reports several of these.
    case .membershipChanged: cluster.ambush(machine, percent: cluster.plan.ambushPercent / 10)
    case .mapLearned(let map):
      check(map)
      guard !map.isComplete, cluster.injectsFaults, let operations = machine.operationsAfterSplit.take() else { break }
      machine.disk.scheduleStop(after: operations, seed: cluster.random.next())
    case .trimmed(let first): try checkStart(first, of: shard)
    case .snapshotInstalled: cluster.report.statesTaken += 1
    case .repaired:
      withoutLog.remove(shard)
      cluster.report.repaired += 1
    case .erased(let bytes): cluster.report.erasedBytes += bytes
    case .diverged(let divergence):
      throw CheckError("\(name) has committed offset \(divergence.offset) of shard \(shard), but its leader lacks it")
    case .disputed(let offset, _):
      throw CheckError("\(name) has committed offset \(offset) of shard \(shard), but its leader lacks it")
    case .leaderContradictsItself(let offset, _):
      throw CheckError("\(name) received contradictory entries at offset \(offset) of shard \(shard)")
    default: break
    }
  }

  /// Checks what a shard confirms about sessions.
  private func check(_ reply: SessionReply, to change: SessionChange?) throws(CheckError) {
    guard !cluster.ledger.haveSessionsAged, let change, case .success(let answer) = reply.result else { return }
    switch (change, answer) {
    case (.open(let opening), .opened(let opened)): try cluster.ledger.sessionChecker.checkOpened(opened, of: opening)
    case (.save(let save), _): try cluster.ledger.sessionChecker.checkSaved(save.claim, number: save.number)
    case (.removeWill, _): cluster.report.wills += 1
    default: break
    }
  }
}

extension DiskBatch {
  fileprivate var deletes: Bool { operations.contains { if case .delete = $0 { true } else { false } } }

  /// Whether the batch resets the log without keeping the old one. Only such a reset writes the term and vote after a
  /// deletion.
  fileprivate var deletesLogFirst: Bool {
    operations.drop { if case .delete = $0 { false } else { true } }.contains { $0.file == .hardState }
  }
}

extension SimulatedCluster {
  /// The replicas of a shard on the brokers that are running.
  func replicas(of shard: Int) -> [(machine: SimulatedMachine, status: ReplicaStatus)] {
    brokers.compactMap { machine in machine.process?.checker.status(of: shard).map { (machine, $0) } }
  }

  func leader(of shard: Int) -> (machine: SimulatedMachine, status: ReplicaStatus)? {
    replicas(of: shard).filter(\.status.isServing).max { $0.status.raft.term < $1.status.raft.term }
  }

  /// Whether too few voters are undamaged to elect a leader. The shard then stops until an operator decides which data
  /// to keep. A replica in repair votes only when it has everything again.
  func isStoppedByDamage(_ shard: Int) -> Bool {
    guard plan.damagesMajority else { return false }
    let sound = replicas(of: shard).filter(\.status.isWorking)
    // If all have damaged entries, they go on serving what they can, but none can repair the others.
    if sound.allSatisfy(\.status.isDamaged) { return true }
    guard
      let membership = sound.map(\.status).filter({ !$0.raft.membership.voters.isEmpty }).max(by: {
        $0.raft.last < $1.raft.last
      })?.raft.membership
    else { return true }
    // A replica that has lost the record of its members looks sound. It votes, but it cannot be elected, also if it has
    // the longest log.
    if leader(of: shard) == nil,
      sound.max(by: { $0.status.raft.last < $1.status.raft.last })?.status.raft.membership.voters == []
    {
      return true
    }
    return !membership.isQuorum { voter in sound.contains { $0.machine.disk.nodeID == voter } }
  }
}
