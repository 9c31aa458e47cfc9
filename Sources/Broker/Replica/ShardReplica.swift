public import Core
public import Journal
public import Placement
public import Raft
public import Shard
public import ShardAPI

/// One replica of one shard. It connects the journal, consensus, the state and the feeds.
///
/// A subscriber's cursor is an offset in this log, and must mean the same message on every broker for ever. But a new
/// leader can replace entries that are not committed. So an append has no visible effect: its replies wait in a queue,
/// and the state, the reads and the feeds see it only after the commit.
///
/// ```
///            publish ──▶ gate ──▶ journal ──▶ queue ─ ─ ─ committed? ─ ─▶ state ──▶ answers
///                                                                          ├──────▶ recent tail ──▶ reads
///                                                                          └──────▶ feeds ──▶ pushes
/// ```
///
/// The worst faults need a rare order of events, such as a power cut during a repair. So the replica does no I/O and
/// reads no clock. Each event brings its time and fills a `ReplicaOutput`, and a test can repeat any order exactly.
///
/// A single replica runs the same code, and commits what its journal reports as durable. If it does not wait for the
/// disk, it commits what was appended, at the end of the turn.
///
/// This type only receives the events and decides the order of the work. Each of its parts refers only to the parts
/// that are declared before it. A part that has work for a later part leaves the work in an output, and
/// `Replicator.processEvents` does the work before the event ends.
public final class ShardReplica {
  let store: ReplicaStore
  let role: ReplicaRole
  let transfers: ReplicaTransfers
  let maintenance: ReplicaMaintenance
  let service: ShardService
  public let splits: SplitController
  let health: HealthMonitor
  let replicator: Replicator
  private var failedReads = FailedReads()

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, group: consuming RaftGroup, seed: UInt64, at now: Instant) {
    self.store = store
    role = ReplicaRole(settings, store, group: group, seed: seed, at: now)
    transfers = ReplicaTransfers(store)
    maintenance = ReplicaMaintenance(settings, store, transfers, seed: seed, at: now)
    service = ShardService(role, maintenance)
    splits = SplitController(role, service)
    health = HealthMonitor(role, service, transfers)
    replicator = Replicator(role, service, splits, health, transfers, maintenance)
  }

  public var settings: ReplicaSettings { _read { yield role.settings } }
  public var state: ShardState { _read { yield store.state } }
  public var counters: ReplicaCounters { store.counters }
  /// The newest offset that subscribers may see.
  public var committed: Offset { store.committed }
  public var first: Offset { store.log.first }

  // MARK: What the owner keeps up to date

  /// Whether the node's time can be used, see `NodeClock.isUsable`. Until then, the replica does not become a leader,
  /// because its entries would get a wrong time.
  public var isTimeUsable: Bool {
    get { role.isTimeUsable }
    set { role.isTimeUsable = newValue }
  }

  /// See `NodeClock.doubtedSince`.
  public var timeDoubtedSince: WallTime? {
    get { role.timeDoubtedSince }
    set { role.timeDoubtedSince = newValue }
  }

  /// False while the node accepts no connections yet, or is about to hand over because edges cannot reach it. No edge
  /// and no lease times out then.
  public var isReachable: Bool {
    get { role.isReachable }
    set { role.isReachable = newValue }
  }

  /// The state of the broker's disk. The owner keeps it up to date.
  public var diskSpace: DiskSpace {
    get { role.space.disk }
    set { role.space.disk = newValue }
  }

  /// The brokers that would be better leaders than this one, the best first. Those in one list are equally good. The
  /// owner keeps it up to date.
  public var healthierBrokers: [[NodeID]] {
    get { health.healthierBrokers }
    set { health.healthierBrokers = newValue }
  }

  /// Sets the shard's share of the memory of the smallest broker. A leader accepts only as much state as every broker
  /// can load.
  public func use(memoryBytes: Int) { service.writer.memory = ShardMemory(bytes: memoryBytes, shards: store.map.count) }

  /// Uses these settings, unless it knows newer ones.
  public func learn(_ new: ClusterSettings) { service.cluster.learn(new) }

  /// Uses this map, unless it knows a newer one.
  public func learn(_ map: ShardMap) { splits.learn(map) }

  // MARK: Edges

  /// Handles a request from an edge.
  public func receive(_ request: ShardRequest, at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    role.advance(to: now, wall: wall)
    service.receive(request, into: &output) { replicator.processEvents(into: &$0) }
  }

  /// Ends a turn. Call this when there are no more events for now. The collected commands are appended as one entry.
  public func endTurn(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    role.advance(to: now, wall: wall)
    service.endTurn(into: &output) { replicator.processEvents(into: &$0) }
    // A split always waits for the disk. If a power cut undid the split, the same child could be created again at
    // another offset.
    if !store.cluster.waitsForDisk, role.isParticipating, !store.hasUnappliedSplit {
      role.group.persisted(upTo: store.lastAppended, generation: role.group.generation, at: now, into: &role.consensus)
      replicator.processEvents(into: &output)
    }
    guard role.isServing, service.features.observesTurns else { return }
    service.features.host.endTurn()
    replicator.processEvents(into: &output)
  }

  /// From now on, a leader checks its lease against this clock, instead of the time at which the turn began.
  public func checkLease(against clock: @escaping () -> Instant) { role.readClock = clock }

  /// From now on, reads and jobs wait for `continueRead` when this slice is used up.
  public func limitReads(to slice: TimeSlice) { service.reader.slice = slice }

  public var hasQueuedReads: Bool { !service.reader.queue.isEmpty }

  /// Does the next part of one read or job that waits for its turn. Call this while the slice is measuring.
  public func continueRead(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    role.advance(to: now, wall: wall)
    service.reader.continueQueued(role.readContext, into: &output)
    replicator.processEvents(into: &output)
  }

  /// From now on, committed entries wait for `continueCommit` when this slice is used up.
  public func limitCommits(to slice: TimeSlice) { store.commitSlice = slice }

  public var hasCommitBacklog: Bool { store.hasCommitBacklog }

  /// Applies at least one of the committed entries that wait.
  public func continueCommit(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    role.advance(to: now, wall: wall)
    replicator.continueCommit(into: &output)
    replicator.processEvents(into: &output)
  }

  /// Removes an edge that is gone or cannot be reached. Nothing more is sent to it.
  public func removeEdge(_ edge: EdgeLoopID) { service.removeEdge(edge) }

  // MARK: Other replicas

  /// Handles a message from another replica of this shard.
  public func receive(_ message: ReplicaMessage, from node: NodeID, at now: Instant, into output: inout ReplicaOutput) {
    role.now = now
    replicator.receive(message, from: node, into: &output)
  }

  /// Replaces the members by `target`. Voters without the log must be learners first. The leader lets learners vote as
  /// soon as they have the log.
  public func changeMembership(
    to target: Membership, at now: Instant, into output: inout ReplicaOutput
  ) -> MembershipChangeResult {
    role.now = now
    guard role.isServing else { return .notLeader(role.group.leader) }
    let verdict = role.group.changeMembership(to: target, at: now, into: &role.consensus)
    replicator.processEvents(into: &output)
    return verdict
  }

  /// Transfers the leadership to `target`, or to the voter with the most complete log.
  public func transferLeadership(
    to target: NodeID? = nil, at now: Instant, into output: inout ReplicaOutput
  ) -> TransferResult {
    role.now = now
    guard role.isServing else { return .notLeader(role.group.leader) }
    let verdict = role.group.transferLeadership(to: target, at: now, into: &role.consensus)
    replicator.processEvents(into: &output)
    return verdict
  }

  /// Performs a placement step as the leader of the shard. Refusals are not reported, because the placement controller
  /// examines the shard again and makes a new plan.
  public func perform(_ step: PlacementStep, at now: Instant, into output: inout ReplicaOutput) {
    guard role.isServing, !role.group.membership.isJoint, !splits.isSplitting else { return }
    if case .transferLeadership(_, let node) = step, node != role.node {
      _ = transferLeadership(to: node, at: now, into: &output)
    }
    if let target = role.group.membership.after(step) { _ = changeMembership(to: target, at: now, into: &output) }
  }

  // MARK: The disk and other threads

  /// The disk has completed a batch, including the syncs.
  public func completed(_ ticket: JournalTicket, at now: Instant, into output: inout ReplicaOutput) {
    role.now = now
    store.log.completed(ticket, into: &output.disk)
    replicator.processEvents(into: &output)
  }

  /// The disk has failed to complete a batch.
  public func failed(_ ticket: JournalTicket, _ error: DiskError, at now: Instant, into output: inout ReplicaOutput) {
    role.now = now
    store.log.failed(ticket, error, into: &output.disk)
    replicator.processEvents(into: &output)
  }

  /// Handles the result of a read from the disk.
  public func readCompleted(
    _ ticket: ReadTicket, _ result: Result<CheckedRead, DiskError>, at now: Instant, wall: WallTime,
    into output: inout ReplicaOutput
  ) {
    role.advance(to: now, wall: wall)
    guard var read = store.finishRead(ticket, result) else { return }
    guard !maintenance.indexer.handle(read, at: now) else { return }
    // A read that was answered from the index in memory says nothing about the disk.
    let wasForCheck = (read.entries == nil || read.cost.calls > 0) && health.examine(&read, into: &output)
    if !wasForCheck, !read.hasFailed || !failedReads.hold(read, at: now) { deliver(read, into: &output) }
    replicator.processEvents(into: &output)
  }

  /// Handles a read for subscribers that is unwanted, or has waited too long for the disk; see `DiskReadQueue`.
  public func readDropped(_ ticket: ReadTicket, into output: inout ReplicaOutput) {
    store.forgetRead(ticket)
    service.reader.drop(ticket, role.readContext, into: &output)
    replicator.processEvents(into: &output)
  }

  private func deliver(_ read: FinishedRead, into output: inout ReplicaOutput) {
    guard let transfer = transfers.complete(read.ticket) else {
      return service.reader.resume(after: read, role.readContext, into: &output)
    }
    if role.isParticipating { replicator.finish(transfer, with: read, into: &output) }
  }

  /// Whether a read for the check of the files is in progress.
  public var isChecking: Bool { health.check.isReading }

  /// Requests the next read for the check of the files, if one is due. Returns its size. The owner sets the pace, for
  /// all its shards together.
  public func continueCheck(at now: Instant, into output: inout ReplicaOutput) -> Int? {
    health.mayCheck ? health.check.readNext(at: now, into: &output) : nil
  }

  /// About how many bytes of the log are being indexed by topic.
  public var indexingBytes: Int { maintenance.indexer.bytesInProgress }

  /// Begins the next step of indexing by topic, and returns whether one was due. The owner sets the pace, for all its shards
  /// together.
  public func continueIndexing(maximumBytes: Int, at now: Instant, into output: inout ReplicaOutput) -> Bool {
    role.isParticipating && maintenance.continueIndexing(maximumBytes: maximumBytes, at: now, into: &output)
  }

  /// Returns the work for other threads. Call this at the end of each turn.
  public func removeBackgroundWork() -> [any BackgroundWork] { exchange(&store.backgroundWork, with: []) }

  /// Continues with the result of work that has run. A snapshot waits for the next tick.
  public func finish(_ work: any BackgroundWork, at now: Instant, into output: inout ReplicaOutput) {
    role.now = now
    work.markDone()
    replicator.resumeAfterBackgroundWork(into: &output)
    replicator.processEvents(into: &output)
  }

  // MARK: Regular work

  /// Call this before `tick`, with the running time since the last one. See `ShardContext.listeningTime`.
  public func listen(for elapsed: TimeSpan) { service.features.listen(for: elapsed) }

  /// Handles the passage of time. Call this every 50 to 100 ms.
  public func tick(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    role.advance(to: now, wall: wall)
    service.cluster.learnSettingsOfLog(into: &output)
    store.log.tick(at: now, into: &output.disk)
    let time = role.time
    store.state.forgetOldNames(at: time)
    replicator.tick(into: &output)
    replicator.processEvents(into: &output)
    service.tick(into: &output)
    health.tickSpace(into: &output)
    service.proof.tick(into: &output)
    for read in failedReads.removeDue(at: now) { deliver(read, into: &output) }
    health.tickCheck(into: &output)
    splits.tick(into: &output)
    runMaintenance(into: &output)
    replicator.processEvents(into: &output)
  }

  private func runMaintenance(into output: inout ReplicaOutput) {
    let wall = role.time
    if role.failure == nil { role.repair.saveDivergenceIfDue(at: role.now, into: &output.disk) }
    guard role.isParticipating else { return maintenance.finishClosing(into: &output) }
    // Messages expire through a log entry. If a majority of the disks is too full for that entry, they would stay full
    // for ever. So in that case the replica deletes the messages that the entry would expire.
    let isStuck = role.space.blocksCommits(store, role.group)
    let hasTrimmed = maintenance.run(
      &role.group, space: role.space, at: role.now, wall: wall,
      keepFrom: { [store] in isStuck ? store.oldestNeeded(at: wall) : store.state.oldestNeeded }, into: &output)
    service.upkeep.run(hasTrimmed: hasTrimmed, into: &output)
  }

  /// Sets the work that the next ticks may begin.
  public func allow(_ allowance: MaintenanceAllowance) { maintenance.allowance = allowance }

  public var isErasing: Bool { role.isParticipating && maintenance.isErasing }

  /// See `MaintenanceAllowance.firstUndivided`.
  public var firstUndivided: Offset? {
    role.isParticipating && !store.isBackfilling ? maintenance.eraser.firstUndivided : nil
  }

  public var isEncodingSnapshot: Bool { store.snapshots.isEncoding }

  // MARK: The end

  /// Starts the orderly shutdown. The replica accepts no more requests, waits for everything that was appended, and
  /// writes a last snapshot. Keep calling `tick`. The fact `closed` reports the end.
  public func close(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    guard !store.isClosing else { return }
    endTurn(at: now, wall: wall, into: &output)
    store.isClosing = true
    role.advance(to: now, wall: wall)
    runMaintenance(into: &output)
    replicator.processEvents(into: &output)
  }

  /// Call this before a new replica replaces this failed one, so that no edge keeps waiting for an answer.
  public func retire(into output: inout ReplicaOutput) { service.retire(into: &output) }
}
