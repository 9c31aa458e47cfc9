public import Core
public import Disks
internal import FeatureKit
internal import Hosting
internal import Journal
public import Placement
public import Raft
public import Replica
package import Shard
public import ShardAPI

/// Runs the shards of one event loop: passes requests and completions to their replicas, and carries out the output of the
/// replicas.
///
/// ```
/// mailbox ──▶ receive ──▶ replicas ──▶ finishTurn ──▶ journal thread, reading threads, edges
/// ```
///
/// It must only be used on its event loop's thread. Call `open`, then `receive`, `runJobs` and `finishTurn` in every
/// turn and `tick` regularly. To stop, call `close` and continue with turns and ticks until `isClosed`.
public final class BrokerLoop {
  private let shards: [ShardID]
  let store: BrokerStore
  private(set) var settings: BrokerSettings
  let postToSelf: @Sendable (BrokerMessage) -> Void
  let postToSlot: @Sendable (Int, BrokerMessage) -> Void
  private let postToEdge: (EdgeLoopID, [ShardReply]) -> Void
  private let postToRemoteEdges: ([AddressedReply]) -> Void
  private let postToPeer: (NodeID, ShardID, ReplicaMessage) -> Void
  let postOrder: (NodeID, ShardID, PlacementOrder) -> Void
  let onFact: (ShardID, ReplicaFact) -> Void
  var hosted: [HostedShard] = []
  /// Indexed by shard number; nil if the shard is not on this event loop.
  var shardsByNumber: [HostedShard?] = []
  /// The shards with work in this turn.
  var changedShards: [HostedShard] = []
  /// The replies of this turn, for the edge on this event loop, for this node's others, and for those of other nodes.
  private var ownReplies: [ShardReply] = []
  private var outbox: [(edge: EdgeLoopID, replies: [ShardReply])] = []
  private var remoteReplies: [AddressedReply] = []
  var output = ReplicaOutput()
  let journals: JournalSet
  /// The batches for the journals from this turn.
  var journalBatches: [JournalBatch] = []
  /// The shard that last began a snapshot in the background.
  private var lastSnapshotShard: ShardID?
  /// Selects the shards that apply their retention in this tick. Each has its turn about once a second.
  private var trimTurn = 0
  private static let ticksPerTrim = 20
  /// With more free disk space than this, the appends in progress are too small to matter.
  private static let watchedFreeBytes = 4 << 30
  /// What this event loop has last told the others. Telling takes a lock of the whole node, so only changes are told.
  private var sharedUndivided: Offset?
  private var sharedSnapshotBytes: Int?
  private var checkPace = CheckPace()
  private var indexPace = IndexPace()
  private let jobs: Jobs
  private let commitSlice: TimeSlice
  private let leaseClock: LeaseClock
  private var hasCommitBacklog = false
  private var commitTurns = 0
  /// The times of the turn in which the jobs run.
  private var turn = (now: Instant.zero, wall: WallTime(milliseconds: 0))
  let seed: UInt64
  var isClosing = false
  /// Whether entries may get the node's time.
  public var isTimeUsable = false
  /// See `NodeClock.doubtedSince`.
  public var timeDoubtedSince: WallTime?
  /// True until all event loops have opened their shards, and the node accepts connections.
  public var isNodeStarting = true
  private var isReachable = true
  private var healthierBrokers: [[NodeID]] = []
  private var memoryBytes: Int
  private var tickedAt: RunningInstant?
  /// Called on this event loop's thread when a replica is created or deleted while the node runs.
  public var onReplicaChange: (ShardID, ReplicaChange) -> Void = { _, _ in }
  /// Replicas whose files are being created, opened again or deleted.
  var shardsWaitingForFiles: Set<ShardID> = []
  /// Replicas that could not be created.
  var creationRetries: [ShardID: RetrySchedule] = [:]
  /// For each child of a split that this broker may still create from the parent: since when other replicas have been
  /// asking for it.
  var awaitedBirths: [ShardID: Instant] = [:]
  /// Replicas whose files could not be deleted.
  var deletionRetries: [ShardID: RetrySchedule] = [:]

  /// Creates the event loop's shards.
  ///
  /// - Parameters:
  ///   - shards: The shards of this event loop.
  ///   - postToSelf: Adds a message to this event loop's mailbox. Called on disk threads.
  ///   - postToSlot: The same for the event loop that has the shards of a slot.
  ///   - postToEdge: Called on this event loop's thread, at most once per edge of this node and turn.
  ///   - postToRemoteEdges: The same for the edges of all other nodes together, in the order of the replies.
  ///   - postToPeer: Called on this event loop's thread, in order for each peer.
  ///   - postOrder: Sends a placement order to another node. Called on this event loop's thread.
  ///   - onFact: Called on this event loop's thread.
  public init(
    shards: [ShardID], store: BrokerStore, settings: BrokerSettings, seed: UInt64, clock: @escaping () -> Instant,
    suspendedTime: @escaping () -> TimeSpan,
    postToSelf: @escaping @Sendable (BrokerMessage) -> Void,
    postToSlot: @escaping @Sendable (Int, BrokerMessage) -> Void,
    postToEdge: @escaping (EdgeLoopID, [ShardReply]) -> Void,
    postToRemoteEdges: @escaping ([AddressedReply]) -> Void,
    postToPeer: @escaping (NodeID, ShardID, ReplicaMessage) -> Void,
    postOrder: @escaping (NodeID, ShardID, PlacementOrder) -> Void,
    onFact: @escaping (ShardID, ReplicaFact) -> Void
  ) {
    self.shards = shards
    self.store = store
    self.settings = settings
    self.seed = seed
    memoryBytes = settings.memoryBytes
    self.postToSelf = postToSelf
    self.postToSlot = postToSlot
    self.postToEdge = postToEdge
    self.postToRemoteEdges = postToRemoteEdges
    self.postToPeer = postToPeer
    self.postOrder = postOrder
    self.onFact = onFact
    jobs = Jobs(slice: settings.jobTime, clock: clock)
    commitSlice = TimeSlice(settings.commitTime, clock: clock)
    leaseClock = LeaseClock(clock: clock, suspendedTime: suspendedTime)
    journals = store.journals.makeSet { results in postToSelf(.written(results)) }
  }

  /// Opens all shards, one after another. Event loops do this in parallel. Must be called before the first message.
  public func open(at now: Instant) throws(BrokerError) {
    settings.observer?.started(self)
    store.journals.setAwaited(settings.cluster.waitsForDisk)
    for id in shards {
      register(try HostedShard(opening: id, .atStart, in: store, settings, seed: seed, at: now, into: &output))
    }
  }

  public func use(_ cluster: ClusterSettings) {
    settings.cluster = cluster
    store.journals.setAwaited(cluster.waitsForDisk)
    for shard in hosted { shard.replica.learn(cluster) }
  }

  public func use(_ map: ShardMap) {
    guard map.version > settings.shardMap.version else { return }
    settings.shardMap = map
    for shard in hosted {
      shard.replica.learn(map)
      shard.replica.use(memoryBytes: memoryBytes)
    }
  }

  func register(_ shard: HostedShard) {
    journals.attach(shard.directory, as: shard.id.index)
    shard.replica.limitReads(to: jobs.slice)
    shard.replica.checkLease(against: leaseClock.read)
    shard.replica.limitCommits(to: commitSlice)
    shard.replica.learn(settings.cluster)
    shard.replica.learn(settings.shardMap)
    shard.replica.use(memoryBytes: memoryBytes)
    awaitedBirths[shard.id] = nil
    store.share(shard.replica.splits.birthProspect, of: shard)
    hosted.append(shard)
    while shardsByNumber.count <= shard.id.index { shardsByNumber.append(nil) }
    shardsByNumber[shard.id.index] = shard
    collectOutput(of: shard)
  }

  /// Afterwards, the replica gets no events, and its output is no longer carried out.
  func unregister(_ shard: HostedShard) {
    hosted.removeAll { $0 === shard }
    shardsByNumber[shard.id.index] = nil
    store.share(nil, of: shard)
    changedShards.removeAll { $0 === shard }
    journalBatches.removeAll { $0.journal == shard.id.index }
  }

  public func receive(_ mailboxMessage: BrokerMessage, at now: Instant, wall: WallTime) {
    switch mailboxMessage {
    case .request(let id, let request):
      guard let shard = shard(id) else { return refuse(request, of: id) }
      settings.observer?.received(request, for: id)
      if case .publish = request.operation {
        let space = store.directory.reserve.space
        if space.freeBytes < Self.watchedFreeBytes { shard.replica.diskSpace = withoutPendingWrites(space) }
      }
      shard.replica.receive(request, at: now, wall: wall, into: &output)
      collectOutput(of: shard)
    case .message(let id, let node, let message):
      guard let shard = shard(id) else { return createReplica(id, for: message, at: now) }
      if shard.outage != nil, case .raft(let raft, _) = message, raft.isFromLeader { shard.outage?.leaderHeardAt = now }
      shard.replica.receive(message, from: node, at: now, into: &output)
      collectOutput(of: shard)
    case .order(let id, let order): execute(order, for: id, at: now)
    case .healthierBrokers(let brokers): healthierBrokers = brokers
    case .memory(let bytes):
      memoryBytes = bytes
      for shard in hosted { shard.replica.use(memoryBytes: bytes) }
    case .reachable(let isReachable): self.isReachable = isReachable
    case .created(let id, let result): finishCreating(id, result, at: now)
    case .reopened(let id, let result): finishReopening(id, result, at: now)
    case .born(let created, let campaigns): adopt(created, campaigns: campaigns, at: now)
    case .birthEnded(let child, let parent, let problem): endBirth(of: child, from: parent, problem, at: now)
    case .computed(let id, let work):
      guard let shard = shard(id) else { return }
      shard.replica.finish(work, at: now, into: &output)
      collectOutput(of: shard)
      continueIndexing(at: now)
    case .removed(let id, let problem): finishDeleting(id, problem, at: now)
    case .edgesRemoved(let edges):
      for shard in hosted {
        for edge in edges { shard.replica.removeEdge(edge) }
        collectOutput(of: shard)
      }
    case .written(let results): handle(results, at: now)
    case .readCompleted(let id, let directory, let ticket, let result):
      guard let shard = shard(id), shard.directory === directory else { return }
      shard.readsInProgress -= 1
      shard.readWait = .zero
      if let result {
        shard.replica.readCompleted(ticket, result, at: now, wall: wall, into: &output)
      } else {
        shard.replica.readDropped(ticket, into: &output)
      }
      collectOutput(of: shard)
    }
  }

  /// The reported free space does not include the appends that are still queued. They are subtracted, so that a burst
  /// cannot use up the reserve.
  private func withoutPendingWrites(_ space: DiskSpace) -> DiskSpace {
    let pending = hosted.reduce(0) { $0 + $1.replica.undurableBytes }
    let hasUsedShare = pending > space.freeBytes / store.directory.reserve.userCount
    return DiskSpace(level: space.level, freeBytes: hasUsedShare ? 0 : space.freeBytes - pending)
  }

  /// Keeps space for the growth of all snapshots, and for the largest one a second time, because it is written before
  /// the old one is deleted.
  private func reserveSpaceForSnapshots() {
    guard !hosted.isEmpty else { return }
    let sizes = hosted.map { $0.replica.snapshotSizes }
    let bytes = sizes.reduce(0) { $0 + $1.next - $1.stored } + sizes.reduce(0) { max($0, $1.next) }
    guard bytes != exchange(&sharedSnapshotBytes, with: bytes) else { return }
    store.directory.reserve.keep(snapshotBytes: bytes, for: Int(settings.ownEdge.value))
  }

  private func handle(_ results: [DiskBatchResult], at now: Instant) {
    for result in results {
      guard let shard = shardsByNumber[result.journal] else { continue }
      shard.batchesInProgress -= 1
      shard.writeWait = .zero
      if let error = result.error {
        shard.replica.failed(result.ticket, error, at: now, into: &output)
      } else {
        shard.replica.completed(result.ticket, at: now, into: &output)
      }
      collectOutput(of: shard)
    }
  }

  /// While this is true, the next turn should follow at once.
  public var hasJobs: Bool { !jobs.isEmpty || hasCommitBacklog }

  /// Call this once in every turn.
  public func runJobs(at now: Instant, wall: WallTime) {
    turn = (now, wall)
    commitSlice.renew()
    if exchange(&hasCommitBacklog, with: false) {
      // The first shard can use up the time slice, which leaves only one append for each of the others. So the shards
      // take turns at being first.
      let waiting = hosted.filter { $0.replica.hasCommitBacklog }
      commitTurns += 1
      for number in waiting.indices {
        let shard = waiting[(commitTurns + number) % waiting.count]
        shard.replica.continueCommit(at: now, wall: wall, into: &output)
        collectOutput(of: shard)
      }
    }
    jobs.run()
  }

  /// The read queue of a shard is one job. Within that job, the accounts of readers and the node's own work take turns.
  private func startReading(_ shard: HostedShard) {
    jobs.start(for: shard) { [unowned self] in
      guard self.shard(shard.id) === shard else { return false }
      shard.replica.continueRead(at: turn.now, wall: turn.wall, into: &output)
      collectOutput(of: shard)
      return shard.replica.hasQueuedReads
    }
  }

  /// Ends a turn: submits all writes to the journal thread together, and sends each edge its replies in one message.
  public func finishTurn(at now: Instant, wall: WallTime) {
    var entries = 0
    for shard in changedShards {
      shard.replica.endTurn(at: now, wall: wall, into: &output)
      collectOutput(of: shard)
      if !shard.reads.isEmpty { submitReads(of: shard) }
      if shard.replica.splits.hasUnbornChild { beginBirth(from: shard, at: now) }
      for work in shard.replica.removeBackgroundWork() { submit(work, of: shard.id) }
      let appended = shard.replica.appendedCount
      entries += Int(appended - exchange(&shard.submittedEntries, with: appended))
      shard.isDirty = false
    }
    changedShards.clear()
    journals.submit(journalBatches, entries: entries)
    journalBatches.clear()
    if !ownReplies.isEmpty { postToEdge(settings.ownEdge, ownReplies) }
    ownReplies.clear()
    for (edge, replies) in outbox { postToEdge(edge, replies) }
    outbox.clear()
    // Sending can close a link, and the shards can answer that with further replies.
    while !remoteReplies.isEmpty { postToRemoteEdges(exchange(&remoteReplies, with: [])) }
  }

  /// Call this every 50 ms. `finishTurn` must follow in the same turn.
  public func tick(at now: Instant, running: RunningInstant, wall: WallTime) {
    leaseClock.noticeSuspension()
    let elapsed = running - (exchange(&tickedAt, with: running) ?? running)
    var erasing = hosted.first { $0.replica.isErasing }?.id
    var isEncoding = hosted.contains { $0.replica.isEncodingSnapshot }
    trimTurn = (trimTurn + 1) % Self.ticksPerTrim
    let space = store.directory.reserve.space
    if trimTurn.isMultiple(of: 4) { reserveSpaceForSnapshots() }
    if trimTurn == 0 { repeatFailedDeletions(at: now) }
    let ownUndivided = hosted.compactMap(\.replica.firstUndivided).min()
    if ownUndivided != exchange(&sharedUndivided, with: ownUndivided) {
      store.setFirstUndivided(ownUndivided, of: settings.ownEdge)
    }
    let firstUndivided = store.firstUndivided
    // The shards take turns, so that one with frequent snapshots cannot keep the others from theirs.
    let first = hosted.firstIndex { $0.id == lastSnapshotShard }.map { $0 + 1 } ?? 0
    for index in first..<first + hosted.count {
      let shard = hosted[index % hosted.count]
      var allowance = MaintenanceAllowance(
        mayBeginSnapshot: !isEncoding, mayTrim: shard.id.index % Self.ticksPerTrim == trimTurn,
        mayErase: erasing == nil || erasing == shard.id)
      allowance.firstUndivided = firstUndivided
      shard.replica.allow(allowance)
      shard.replica.diskSpace = space
      shard.replica.isTimeUsable = isTimeUsable
      shard.replica.timeDoubtedSince = timeDoubtedSince
      shard.replica.isReachable = isReachable && !isNodeStarting
      shard.replica.healthierBrokers = healthierBrokers
      shard.countDiskWait(elapsed)
      shard.replica.listen(for: elapsed)
      shard.replica.tick(at: now, wall: wall, into: &output)
      store.share(shard.replica.splits.birthProspect, of: shard)
      reopenIfDue(shard, at: now)
      if shard.replica.isErasing { erasing = shard.id }
      if !isEncoding, shard.replica.isEncodingSnapshot {
        isEncoding = true
        lastSnapshotShard = shard.id
      }
      collectOutput(of: shard)
    }
    indexPace.beginTick(hosted, loops: store.directory.reserve.userCount)
    continueIndexing(at: now)
    if let shard = checkPace.advance(hosted, loops: store.directory.reserve.userCount, at: now, into: &output) {
      collectOutput(of: shard)
    }
  }

  private func continueIndexing(at now: Instant) {
    indexPace.advance(hosted) { shard, maximumBytes in
      if shard.replica.continueIndexing(maximumBytes: maximumBytes, at: now, into: &output) { collectOutput(of: shard) }
    }
  }

  /// Transfers the leadership of all shards to other nodes. This takes several turns.
  public func transferLeadership(at now: Instant) {
    for shard in hosted {
      guard shard.replica.status.isServing else { continue }
      _ = shard.replica.transferLeadership(at: now, into: &output)
      collectOutput(of: shard)
    }
  }

  /// Starts an orderly stop: writes snapshots and makes everything durable. Continue with ticks until `isClosed`.
  public func close(at now: Instant, wall: WallTime) {
    isClosing = true
    for shard in hosted {
      shard.replica.close(at: now, wall: wall, into: &output)
      collectOutput(of: shard)
    }
  }

  public var isClosed: Bool { isClosing && hosted.allSatisfy { $0.hasClosed && $0.batchesInProgress == 0 } }

  public func statuses(withGauges: Bool = false) -> [ReplicaStatus] {
    hosted.map { shard in
      var status = shard.replica.status
      status.diskWait = max(shard.writeWait, shard.readWait)
      status.hasFailedLately = shard.outage != nil
      if withGauges { status.gauges = shard.replica.gauges }
      return status
    }
  }

  public func busiestPrefixes(of id: ShardID) -> [(name: String, percent: Int)] {
    shard(id)?.replica.busiestPrefixes ?? []
  }

  package func state(of id: ShardID) -> ShardState? { shard(id)?.replica.state }
  package func status(of id: ShardID) -> ReplicaStatus? { shard(id)?.replica.status }

  func shard(_ id: ShardID) -> HostedShard? { id.index < shardsByNumber.count ? shardsByNumber[id.index] : nil }

  func collectOutput(of shard: HostedShard) {
    if !shard.isDirty {
      shard.isDirty = true
      changedShards.append(shard)
    }
    if shard.replica.hasQueuedReads { startReading(shard) }
    if shard.replica.hasCommitBacklog { hasCommitBacklog = true }
    if let observer = settings.observer {
      observer.produced(output, by: shard.id, committed: shard.replica.committed)
      output.commits.clear()
    }
    if output.isEmpty { return }
    for batch in output.disk.batches { journalBatches.append(JournalBatch(journal: shard.id.index, batch)) }
    shard.batchesInProgress += output.disk.batches.count
    if !output.reads.isEmpty { shard.reads += output.reads }
    for read in output.reads { shard.wantedReads.insert(read.ticket) }
    for ticket in output.unwantedReads { shard.wantedReads.remove(ticket) }
    for addressed in output.replies { add(addressed) }
    for notice in output.notices { ownReplies.append(notice) }
    for addressed in output.messages { postToPeer(addressed.to, shard.id, addressed.message) }
    for fact in output.facts {
      if fact == .closed { shard.hasClosed = true }
      onFact(shard.id, fact)
    }
    output.removeAll()
  }

  /// Refuses a request for a shard that this node does not have. A node that has the shard can name its leader.
  private func refuse(_ request: ShardRequest, of id: ShardID) {
    add(AddressedReply(edge: request.edge, reply: request.refused(.notLeader(nil), by: id)))
  }

  private func add(_ addressed: AddressedReply) {
    let (edge, reply) = (addressed.edge, addressed.reply)
    if edge == settings.ownEdge {
      ownReplies.append(reply)
    } else if edge.isRemote {
      remoteReplies.append(addressed)
    } else if let index = outbox.firstIndex(where: { $0.edge == edge }) {
      outbox[index].replies.append(reply)
    } else {
      outbox.append((edge, [reply]))
    }
  }

  private func submit(_ work: any BackgroundWork, of id: ShardID) {
    let worker = work.isForChild ? store.splits : store.folders
    worker.perform { [postToSelf, store] in
      guard !store.isStopping else { return }
      work.run()
      postToSelf(.computed(id, work))
    }
  }

  private func submitReads(of shard: HostedShard) {
    let (post, observer) = (postToSelf, settings.observer)
    let id = shard.id
    let (directory, wanted) = (shard.directory, shard.wantedReads)
    for read in shard.reads {
      store.readers.perform(for: read.purpose) { isAwaited in
        let isWanted = wanted.remove(read.ticket) && isAwaited
        let result = isWanted ? directory.perform(read.plan) : nil
        let report: @Sendable () -> Void = { post(.readCompleted(id, directory, read.ticket, result)) }
        if let observer { observer.finishedRead(of: id, report: report) } else { report() }
      }
    }
    shard.readsInProgress += shard.reads.count
    shard.reads.clear()
  }
}

/// Why a node cannot open its shards.
public enum BrokerError: Error, Sendable, CustomStringConvertible {
  case directory(DataDirectoryError)
  case shard(ShardID, ReplicaOpenError)

  var diskError: DiskError? { if case .shard(_, .disk(let error)) = self { error } else { nil } }

  public var description: String {
    switch self {
    case .directory(let error): "\(error)"
    case .shard(let id, let error): "shard \(id): \(error)"
    }
  }
}
