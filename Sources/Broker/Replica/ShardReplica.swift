internal import Clocks
public import Core
internal import FeatureKit
public import Journal
internal import Raft
public import Shard
public import ShardAPI

/// One replica of one shard. It connects the journal, consensus, the state and the feeds, and delays every reply until
/// the data is committed.
///
/// ```
///            publish ──▶ gate ──▶ journal ──▶ queue ─ ─ ─ committed? ─ ─▶ state ──▶ answers
///                                                                          ├──────▶ recent tail ──▶ reads
///                                                                          └──────▶ feeds ──▶ pushes
/// ```
///
/// Consensus decides what is committed. A single replica commits what its journal reports as durable. If it does not
/// wait for the disk, it commits what was appended, at the end of the turn.
///
/// Invariant: no reply contains anything beyond `committed`.
///
/// It is a class, because the compiler needs minutes to check the moves of a noncopyable struct of this size.
public final class ShardReplica {
  public let settings: ReplicaSettings

  let store: ReplicaStore
  var group: RaftGroup
  /// What consensus has requested and is not done yet. Empty between calls.
  var consensus = RaftOutput()
  var spareConsensus: RaftOutput?
  var admission: PublishAdmission
  let answers: PendingAnswers
  var feeds = FeedTable()
  var epoch = EpochState()
  var commandBatch = CommandBatch()
  /// The limit in a command that is not applied yet.
  var proposedMemory: ShardMemory?
  /// Whether a command with settings is not applied yet.
  var hasProposedSettings = false
  var retention = RetentionWork()
  var features: FeatureSet
  var attachments = Attachments()
  var leaseWatch = LeaseWatch()
  let reader: ReplicaReader
  let transfers: ReplicaTransfers
  let maintenance: ReplicaMaintenance
  let repair: ReplicaRepair
  var memberRepairs = MemberRepairs()
  var check: DiskCheck
  var failedReads = FailedReads()
  var damagedMembers = DamagedMembers()
  var comparer: EntryComparer
  var space = ShardSpace()
  var handOver = HandOver()
  var proof = CommitProof()
  var failure: String?
  /// This replica leads, and knows everything that is committed.
  var isServing = false
  /// The time of the current event.
  var clock: Instant
  var shardClock: ShardClock
  /// Whether the node's time can be used, see `NodeClock.isUsable`. Until then, the replica does not become a leader,
  /// because its entries would get a wrong time.
  public var isTimeUsable = false
  /// False while the node accepts no connections yet, or is about to hand over because edges cannot reach it. No edge
  /// and no lease times out then.
  public var isReachable = true
  var listeningClock: ListeningClock

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, group: consuming RaftGroup, seed: UInt64, at now: Instant) {
    let transfers = ReplicaTransfers(store)
    self.settings = settings
    self.store = store
    self.group = group
    self.transfers = transfers
    admission = PublishAdmission(time: store.state.time)
    answers = PendingAnswers(settings.shard, store)
    features = FeatureSet(settings, time: store.state.time)
    reader = ReplicaReader(settings, store)
    maintenance = ReplicaMaintenance(settings, store, transfers, at: now)
    repair = ReplicaRepair(settings, store, seed: seed)
    check = DiskCheck(settings, store, at: now)
    comparer = EntryComparer(store)
    clock = now
    shardClock = ShardClock(at: now)
    listeningClock = ListeningClock(at: now)
  }

  public internal(set) var state: ShardState {
    _read { yield store.state }
    _modify { yield &store.state }
  }

  public internal(set) var counters: ReplicaCounters {
    _read { yield store.counters }
    _modify { yield &store.counters }
  }

  /// The newest offset that subscribers may see.
  public var committed: Offset { state.applied }
  public var first: Offset { store.log.first }

  /// Handles a request from an edge.
  public func receive(_ request: ShardRequest, at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    guard isServing, request.epoch == epoch.current, epoch.held.isEmpty, !hasUnappliedSplit else {
      return receiveAroundSplit(request, wall: wall, into: &output)
    }
    execute(request, wall: wall, into: &output)
  }

  func execute(_ request: ShardRequest, wall: WallTime, into output: inout ReplicaOutput) {
    let requester = Requester(edge: request.edge, ticket: request.ticket, payer: request.payer)
    switch request.operation {
    case .publish(let batch):
      publish(batch, from: request.edge, followsUnanswered: request.followsUnanswered, wall: wall, into: &output)
    case .unstored(let records): return push(unstored: records, from: request.edge, into: &output)
    case .read, .history: reader.receive(request, readContext, into: &output)
    case .interest(let change): changeInterest(change, for: requester, into: &output)
    case .feature(let feature) where feature.feature == SettingsRequest.feature:
      handleSettings(feature, from: requester, into: &output)
    case .feature(let feature) where feature.feature == ProofRequest.feature: handleProofRequest(from: requester)
    case .feature(let feature): featureHost.handle(feature, from: requester)
    // This replica has not even received the split. The router does not wait long.
    case .awaitsEndOfEpoch: break
    case .owned(let operation): featureHost.handle(operation, from: requester)
    }
    if commandBatch.isFull { appendCommands(wall: wall, into: &output) }
    processEvents(into: &output)
  }

  /// Ends a turn. Call this when there are no more events for now. The collected commands are appended as one entry.
  public func endTurn(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    if !epoch.held.isEmpty { releaseHeldRequests(wall: wall, into: &output) }
    appendCommands(wall: wall, into: &output)
    processEvents(into: &output)
    // A split always waits. If a power cut undid it, the same shard could be born again at another offset.
    if !store.cluster.waitsForDisk, isParticipating, !hasUnappliedSplit {
      group.persisted(upTo: store.lastAppended, generation: group.generation, at: now, into: &consensus)
      processEvents(into: &output)
    }
    guard isServing, !features.turnObservers.isEmpty else { return }
    featureHost.endTurn()
    processEvents(into: &output)
  }

  /// From now on, reads and jobs wait for `continueRead` when this slice is used up.
  public func limitReads(to slice: TimeSlice) { reader.slice = slice }

  public var hasQueuedReads: Bool { !reader.queue.isEmpty }

  /// Does the next part of one read or job that waits for its turn. Call this while the slice is measuring.
  public func continueRead(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    _ = shardTime(of: wall)
    reader.continueQueued(readContext, into: &output)
    processEvents(into: &output)
  }

  /// The disk has completed a batch, including the syncs.
  public func completed(_ ticket: JournalTicket, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    store.log.completed(ticket, into: &output.disk)
    processEvents(into: &output)
  }

  /// The disk has failed to complete a batch.
  public func failed(_ ticket: JournalTicket, _ error: DiskError, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    store.log.failed(ticket, error, into: &output.disk)
    processEvents(into: &output)
  }

  /// Handles the passage of time. Call this every 50 to 100 ms.
  public func tick(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    learnSettingsOfLog(into: &output)
    listeningClock.tick(at: now, isReachable: isReachable)
    store.log.tick(at: now, into: &output.disk)
    if failure == nil {
      group.wallTime = wall
      group.erasedUpTo = state.deletions.erasable?.upperBound ?? .zero
      group.mayLead = (isTimeUsable && !store.log.isBeingFilled) || isOnlyReplica
      if isParticipating {
        let unfit = handOver.fitterBrokers.isEmpty ? [] : unfitMembers
        handOver.tick(&group, excluding: unfit, at: now, into: &consensus)
      }
      if repair.isActive {
        repair.request(from: group.membership, at: now, into: &output)
      } else {
        group.tick(at: now, into: &consensus)
      }
      if isServing { memberRepairs.promoteLearners(in: &group, except: damagedMembers, at: now, &consensus) }
    }
    processEvents(into: &output)
    feeds.pushProgress(settings.shard, upTo: committed, expired: store.state.expiry.expiredUpTo, into: &output)
    reader.tick(at: now)
    if !epoch.informed.isEmpty { epoch.informed = [] }
    if isServing {
      featureHost.tickAttachments()
      if features.needsTick.contains(true) { featureHost.tick() }
      appendCommands(wall: wall, into: &output)
    }
    tickLeases(wall: wall, into: &output)
    tickSpace(into: &output)
    tickProof(into: &output)
    tickCheck(into: &output)
    tickSplit(into: &output)
    runMaintenance(wall: wall, into: &output)
    processEvents(into: &output)
  }

  /// The time in this shard, which decides when data expires. `wall` is the node's time. While it cannot be used, the
  /// time comes from the shard's entries.
  func shardTime(of wall: WallTime) -> WallTime {
    shardClock.observe(max(state.time, group.lastTime), at: clock)
    // Only a leader makes the node's time the shard's. That of a follower can go back, and no entry has ever had it.
    var advanced = shardClock
    features.time = advanced.read(at: clock, nodeTime: isTimeUsable || isOnlyReplica ? wall : nil)
    if isServing { shardClock = advanced }
    return features.time
  }

  /// Removes an edge that is gone or cannot be reached. Nothing more is sent to it.
  public func removeEdge(_ edge: EdgeReactorID) {
    removeFeed(of: edge)
    admission.order.remove(edge)
    epoch.held.removeAll { $0.edge == edge }
    leaseWatch.edgeLost(at: clock)
    featureHost.linkClosed(edge)
  }

  private func removeFeed(of edge: EdgeReactorID) {
    let wasSweeping = feeds.needsSweep
    feeds.remove(edge)
    guard !wasSweeping, feeds.needsSweep else { return }
    reader.runJob { [unowned self] rows in
      feeds.sweep(rows: rows)
      return feeds.needsSweep
    }
  }

  private func push(unstored records: Bytes, from edge: EdgeReactorID, into output: inout ReplicaOutput) {
    let refusal = isServing || isOnlyReplica ? nil : readRefusal
    if refusal == nil, !records.isEmpty {
      return feeds.push(unstored: records, settings.shard, after: committed, into: &output)
    }
    discard(unstored: records)
    let answer = refusal ?? (clock < feeds.completeAt || hasUnappliedSplit ? .electing : nil)
    output.replies.append(AddressedReply(edge: edge, reply: .unstoredAnswer(settings.shard, answer)))
  }

  func discard(unstored records: Bytes) {
    let count = records.withUnsafeBytes { RecordSequence(trusting: $0).count { _ in true } }
    counters.unstoredDiscarded += UInt64(count)
  }

  private func changeInterest(_ change: InterestChange, for requester: Requester, into output: inout ReplicaOutput) {
    guard isServing || isOnlyReplica, change.seen <= committed || knowsNewestOffset else {
      output.replies.append(AddressedReply(edge: requester.edge, reply: .feedEnded(settings.shard, readRefusal)))
      return
    }
    if change.restarts { removeFeed(of: requester.edge) }
    feeds.change(change, of: requester.edge, committed: committed)
    let closed = change.add.filter { state.topics.isClosed($0) }
    let reply = InterestReply(shard: settings.shard, ticket: requester.ticket, liveFrom: committed, closed: closed)
    output.replies.append(AddressedReply(edge: requester.edge, reply: .interest(reply)))
  }

  var featureHost: ReplicaFeatureHost { ReplicaFeatureHost(replica: self) }

  /// Handles the events of the journal, of consensus and of the features, until there are no more.
  func processEvents(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty || !consensus.isEmpty {
      if !output.disk.facts.isEmpty { processJournalFacts(into: &output) }
      processConsensus(into: &output)
    }
    while !features.reads.isEmpty { reader.read(features.reads.removeFirst(), readContext, into: &output) }
    sendFeatureReplies(into: &output)
  }

  func sendFeatureReplies(into output: inout ReplicaOutput) {
    guard !features.replies.isEmpty else { return }
    for (edge, reply) in features.replies {
      if let edge {
        output.replies.append(AddressedReply(edge: edge, reply: reply))
      } else {
        output.notices.append(reply)
      }
    }
    features.replies.clear()
  }

  private func processJournalFacts(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty {
      switch output.disk.facts.removeFirst() {
      case .durable(let offset):
        if !repair.isActive { group.persisted(upTo: offset, generation: group.generation, at: clock, into: &consensus) }
        group.readable(upTo: offset)
        store.tail.shrink(durable: offset)
      case .full, .spaceAvailable: space.announce(store, into: &output)
      case .snapshotWritten(let offset) where transfers.isAdopting(offset): stateReplaced(into: &output)
      case .snapshotFailed(let offset) where transfers.isAdopting(offset):
        if let snapshot = transfers.endInstalling() { group.snapshotInstallFailed(snapshot.mark) }
      case .snapshotWritten(let offset):
        store.snapshots.written(offset)
        check.snapshotWritten(into: &output)
        if !repair.isActive { group.snapshotTaken(offset) }
        counters.snapshots += 1
        output.facts.append(.snapshotWritten(offset))
      case .snapshotFailed(let offset):
        store.snapshots.refused(at: clock)
        output.facts.append(.snapshotRefused(offset))
      case .trimmed(let first): output.facts.append(.trimmed(first: first))
      case .erased(let bytes):
        counters.erasedBytes += UInt64(max(0, bytes))
        output.facts.append(.erased(bytes: bytes))
        if isParticipating { maintenance.continueErasing(at: clock, into: &output) }
      case .erasingFailed(let first): maintenance.eraser.retry(from: first, at: clock)
      case .failed(let error): fail("\(error)", into: &output)
      case .hardStateSaved(let state):
        if !repair.isActive { group.hardStateSaved(state, at: clock, into: &consensus) }
      case .hardStateFailed: maintenance.needsHardStateSave = true
      case .divergenceFailed: repair.divergenceRefused(at: clock)
      case .resetDone:
        answers.refuseUncommitted(.unknownOutcome, into: &output)
        stateReplaced(into: &output)
      case .resetFailed: logRestartRefused(into: &output)
      }
    }
  }
}
