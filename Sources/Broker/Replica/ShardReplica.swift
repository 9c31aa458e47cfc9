internal import Clocks
public import Core
internal import FeatureKit
public import Feeds
public import Journal
internal import Raft
public import Shard

/// One replica of one shard. It connects the journal, consensus, the state and the feeds, and delays every reply until the data is committed.
///
/// ```
///            publish ──▶ gate ──▶ journal ──▶ queue ─ ─ ─ committed? ─ ─▶ state ──▶ answers
///                                                                          ├──────▶ recent tail ──▶ reads
///                                                                          └──────▶ feeds ──▶ pushes
/// ```
///
/// Consensus decides what is committed. A single replica commits what its journal reports as durable. If it does not wait for the disk, it commits
/// what was appended, at the end of the turn.
///
/// Invariant: no reply contains anything beyond `committed`.
///
/// It is a class, because the compiler needs minutes to check the moves of a noncopyable struct of this size.
public final class ShardReplica {
  public let settings: ReplicaSettings

  var log: JournalLog
  var group: RaftGroup
  /// What consensus has requested and is not done yet. Empty between calls.
  var consensus = RaftOutput()
  var spareConsensus: RaftOutput?
  let stateStorage: StateStorage
  var gate: PublishGate
  /// Uncommitted appends, oldest first.
  var queue = Queue<PendingAppend>()
  var pendingBytes = 0
  /// The newest time stamp. Later ones are never lower.
  var stamped: WallTime
  var feeds = FeedTable()
  var tail: RecentTail
  var pendingReads = PendingReads()
  var readAhead: ReadAhead?
  var commandBatch = CommandBatch()
  var features: FeatureSet
  var leaseWatch = LeaseWatch()
  var snapshots: SnapshotScheduler
  /// Each snapshot begins with a copy of the state, which takes time and memory. One at a time is enough for an event loop.
  public var mayBeginSnapshot = true
  /// Whether this tick may apply the retention. It can take milliseconds, so the shards of an event loop use different ticks.
  public var mayTrim = true
  var lastTrimAt: Instant
  var erasure = Erasure()
  /// The state of the broker's disk. The owner keeps it up to date.
  public var diskSpace = DiskSpace()
  var space = ShardSpace()
  /// Whether the replica can start to write a segment again. One at a time is enough for an event loop.
  public var mayErase = true
  public var isErasing: Bool { erasure.replacement != nil }
  /// Since the shard was opened, topics without messages at or after this offset were removed from the state.
  var sweptBefore = Offset.zero
  /// When the last pass over the topics began.
  var sweptAt = Instant.zero
  /// The newest message that was applied since the shard was opened. Before the first one, this is the end of the log at the start.
  var newestMessage = Offset.zero
  var failure: String?
  /// This replica leads, and knows everything that is committed.
  var isServing = false
  /// The time of the current event.
  var clock: Instant
  var shardClock: ShardClock
  /// Whether the node's time can be used, see `NodeClock.isUsable`. Until then, the replica does not become a leader, because its entries would
  /// get a wrong time.
  public var isTimeUsable = false
  var random: SeededGenerator
  var repair: RepairState?
  /// The term and vote with which the deleted log starts again.
  var restartState: HardState?
  /// The log was deleted. The replica has no vote until a membership after this offset returns it.
  var repairsUntil: Offset?
  var wantsSnapshot = false
  /// The disk had no space for the term and vote. The next tick writes them again.
  var needsHardStateSave = false
  /// The disk had no space for the record of a divergence.
  var needsDivergenceSave = false
  /// As the leader: the members that requested a repair and still had a vote at the last check.
  var membersInRepair: [(node: NodeID, incident: UInt64)] = []
  var incarnations = ReplicaIncarnations()
  var ownIncarnation: UInt32 = 0
  var transfers: [(ticket: ReadTicket, transfer: Transfer)] = []
  /// An entry of this log that was read for a comparison with a leader's entry.
  var comparison: (entry: LogPosition, checksum: UInt32)?
  var incoming: ReceivedSnapshot?
  var stateExport: StateExport?
  var installing: (mark: SnapshotMark, state: ShardState)?
  var isClosing = false
  var hasClosed = false
  public internal(set) var counters = ReplicaCounters()
  // Reused between calls.
  var outcomes: [CommandOutcome] = []
  var pendingResults: [(edge: EdgeReactorID, results: [PublishResult])] = []

  init(
    settings: ReplicaSettings, log: consuming JournalLog, group: consuming RaftGroup, state: ShardState, tail: RecentTail,
    seed: UInt64, at now: Instant
  ) {
    self.settings = settings
    features = FeatureSet(settings, time: state.time)
    self.group = group
    gate = PublishGate(maximumRetainedBytes: settings.maximumRetainedBytes)
    random = SeededGenerator(seed: seed)
    clock = now
    shardClock = ShardClock(at: now)
    snapshots = SnapshotScheduler(lastOffset: log.snapshotOffset ?? .zero, applied: state.applied, at: now)
    self.log = log
    stateStorage = StateStorage(state)
    self.tail = tail
    stamped = state.time
    lastTrimAt = now
  }

  public internal(set) var state: ShardState {
    _read { yield stateStorage.state }
    _modify { yield &stateStorage.state }
  }

  /// The newest offset that subscribers may see.
  public var committed: Offset { state.applied }
  public var first: Offset { log.first }
  /// How many entries were appended since the log was opened.
  public var appendedCount: UInt64 { log.counters.entries }

  /// Handles a request from an edge.
  public func receive(_ request: ShardRequest, at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    let requester = Requester(edge: request.edge, ticket: request.ticket)
    switch request.operation {
    case .publish(let batch): publish(batch, from: request.edge, wall: wall, into: &output)
    case .read(let read): self.read(read, for: requester, wall: wall, into: &output)
    case .history(let history): self.history(history, for: requester, wall: wall, into: &output)
    case .interest(let change): changeInterest(change, for: requester, into: &output)
    case .feature(let feature): featureHost.handle(feature, from: requester)
    case .owned(let operation): featureHost.handle(operation, from: requester)
    case .stream(let topic): answerStatus(of: topic, requester, wall: wall, into: &output)
    }
    if commandBatch.isFull { appendCommands(wall: wall, into: &output) }
    processEvents(into: &output)
  }

  /// Ends a turn. Call this when there are no more events for now. The collected commands are appended as one entry.
  public func endTurn(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    appendCommands(wall: wall, into: &output)
    processEvents(into: &output)
    if !settings.waitsForDisk, failure == nil, repair == nil {
      group.persisted(upTo: lastAppended, generation: group.generation, at: now, into: &consensus)
      processEvents(into: &output)
    }
    guard isServing, !features.turnObservers.isEmpty else { return }
    featureHost.endTurn()
    processEvents(into: &output)
  }

  /// The disk has completed a batch, including the syncs.
  public func completed(_ ticket: JournalTicket, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    log.completed(ticket, into: &output.disk)
    processEvents(into: &output)
  }

  /// The disk has failed to complete a batch.
  public func failed(_ ticket: JournalTicket, _ error: DiskError, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    log.failed(ticket, error, into: &output.disk)
    processEvents(into: &output)
  }

  /// Handles the passage of time. Call this every 50 to 100 ms.
  public func tick(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    clock = now
    let wall = shardTime(of: wall)
    log.tick(at: now, into: &output.disk)
    if failure == nil {
      group.wallTime = wall
      group.erasedUpTo = state.deletions.erasable?.upperBound ?? .zero
      group.mayLead = (isTimeUsable && !log.isBeingFilled) || isOnlyReplica
      if repair == nil { group.tick(at: now, into: &consensus) } else { requestRepair(at: now, into: &output) }
      promoteLearners(into: &output)
    }
    processEvents(into: &output)
    feeds.pushProgress(settings.shard, upTo: committed, into: &output)
    discardUnusedReadAhead()
    if isServing {
      featureHost.tick()
      appendCommands(wall: wall, into: &output)
    }
    tickLeases(wall: wall, into: &output)
    tickSpace(into: &output)
    discardUnusedStateExport()
    runMaintenance(at: now, wall: wall, into: &output)
    processEvents(into: &output)
  }

  /// The time in this shard, which decides when data expires. `wall` is the node's time. While it cannot be used, the time comes from the shard's
  /// entries.
  func shardTime(of wall: WallTime) -> WallTime {
    shardClock.observe(max(state.time, group.lastTime), at: clock)
    features.time = shardClock.read(at: clock, nodeTime: isTimeUsable || isOnlyReplica ? wall : nil)
    return features.time
  }

  /// Removes an edge that is gone or cannot be reached. Nothing more is sent to it.
  public func removeEdge(_ edge: EdgeReactorID) {
    feeds.remove(edge)
    featureHost.announce(.edgeLost(edge))
  }

  private func changeInterest(_ change: InterestChange, for requester: Requester, into output: inout ReplicaOutput) {
    guard isServing || isOnlyReplica, change.seen <= committed || knowsNewestOffset else {
      output.replies.append(AddressedReply(edge: requester.edge, reply: .feedEnded(settings.shard, readRefusal)))
      return
    }
    if change.restarts { feeds.remove(requester.edge) }
    feeds.change(change, of: requester.edge, committed: committed)
    let closed = change.add.filter { state.topics.isClosed($0) }
    let reply = InterestReply(shard: settings.shard, ticket: requester.ticket, liveFrom: committed, closed: closed)
    output.replies.append(AddressedReply(edge: requester.edge, reply: .interest(reply)))
  }

  var lastAppended: Offset { Offset(log.next.value - 1) }

  var featureHost: ReplicaFeatureHost { ReplicaFeatureHost(replica: self) }

  /// Handles the events of the journal, of consensus and of the features, until there are no more.
  func processEvents(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty || !consensus.isEmpty {
      if !output.disk.facts.isEmpty { processJournalFacts(into: &output) }
      processConsensus(into: &output)
    }
    while !features.reads.isEmpty {
      let scan = features.reads.removeFirst()
      guard pendingReads.waitingCount < settings.maximumWaitingReads else {
        scan.completion?(.failure(.overloaded))
        continue
      }
      continueRead(.scan(scan), wall: features.time, into: &output)
    }
    sendFeatureReplies(into: &output)
  }

  func sendFeatureReplies(into output: inout ReplicaOutput) {
    guard !features.replies.isEmpty else { return }
    for (edge, reply) in features.replies {
      if let edge { output.replies.append(AddressedReply(edge: edge, reply: reply)) } else { output.notices.append(reply) }
    }
    features.replies.clear()
  }

  private func processJournalFacts(into output: inout ReplicaOutput) {
    while !output.disk.facts.isEmpty {
      switch output.disk.facts.removeFirst() {
      case .durable(let offset):
        if repair == nil { group.persisted(upTo: offset, generation: group.generation, at: clock, into: &consensus) }
        group.readable(upTo: offset)
        tail.shrink(durable: offset)
      case .full, .spaceAvailable: announceSpace(into: &output)
      case .snapshotWritten(let offset):
        snapshots.written(offset)
        if repair == nil { group.snapshotTaken(offset) }
        counters.snapshots += 1
        output.facts.append(.snapshotWritten(offset))
      case .snapshotFailed(let offset):
        snapshots.refused()
        output.facts.append(.snapshotRefused(offset))
      case .trimmed(let first): output.facts.append(.trimmed(first: first))
      case .erased(let bytes):
        counters.erasedBytes += UInt64(max(0, bytes))
        output.facts.append(.erased(bytes: bytes))
      case .erasingFailed(let first): eraseLater(from: first)
      case .failed(let error): fail("\(error)", into: &output)
      case .hardStateSaved(let state):
        guard repair == nil else { continue }
        group.hardStateSaved(state, at: clock, into: &consensus)
      case .hardStateFailed: needsHardStateSave = true
      case .divergenceFailed: needsDivergenceSave = true
      case .resetDone(let base): logRestarted(after: base, into: &output)
      case .resetFailed: logRestartRefused(into: &output)
      }
    }
  }

  /// Stops the shard after a failure. Waiting requests are refused, because their data will never be known to be durable.
  func fail(_ reason: String, into output: inout ReplicaOutput) {
    guard failure == nil else { return }
    failure = reason
    stopServing(into: &output)
    endFeeds(into: &output)
    consensus.removeAll()
    output.facts.append(.journalFailed(reason))
    // The other replicas may have what was appended.
    let refusal = isOnlyReplica ? ShardError.journalFailed(reason) : .unknownOutcome
    while !queue.isEmpty { refuse(queue.removeFirst().pendingReplies, refusal, into: &output) }
    flushAnswers(into: &output)
    pendingBytes = 0
    gate.reset()
    refuseWaiting(.journalFailed(reason), into: &output)
  }
}

/// The state of one replica is an object of its own, for the same reason: it has most of the nested types.
final class StateStorage {
  var state: ShardState

  init(_ state: ShardState) { self.state = state }
}
