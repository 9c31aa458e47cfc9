internal import Core
internal import Feeds
internal import GroupLogs
internal import Journal
internal import Placement
internal import Raft
internal import Replica

/// One shard on one broker. Its replica runs the same code as in a real node.
final class SimulatedReplica {
  var process: RunningReplica?
  var reads: [ReplicaRead] = []
  /// Disk batches in progress that reset the log.
  var logResets: [JournalTicket] = []
  /// The broker has stopped during such a batch. Then the files may contain neither the old log nor the new one.
  var wasResetInterrupted = false
  /// The highest committed offset that the replica has reported since it was opened.
  var committed = Offset.zero
  /// A fault has damaged the files, or the replica has reported damage.
  var isDamaged = false
  /// The journal has failed. The broker must be restarted.
  var hasFailed = false
  /// Whether the log of the shard was created. If it is missing afterwards, it was lost.
  var isCreated = false

  func query<Value>(_ body: (borrowing ShardReplica) -> Value) -> Value? {
    guard let process else { return nil }
    return body(process.replica)
  }
}

/// The replica of a running process. The class makes it possible to share a `ShardReplica`, which cannot be copied.
final class RunningReplica {
  var replica: ShardReplica
  init(_ replica: consuming ShardReplica) { self.replica = replica }
}

/// A broker with its clocks, its shards and its disk.
final class SimulatedBroker {
  let index: Int
  /// The ID of the node. A replaced disk gets a new one.
  private(set) var node: NodeID
  var reportTable = NodeReportTable()
  /// Nil unless the broker leads shard 0.
  var placementController: PlacementController?
  var replicas: [SimulatedReplica]
  private(set) var disk: SimulatedDisk
  let writer = SimulatedWriter()
  var isUp = false
  /// The number of starts. Events for an earlier process are ignored.
  var incarnation: Int32 = 0
  /// The process is suspended until this time, as by a debugger.
  var pausedUntil: Instant?
  /// Events that occurred while the process was suspended.
  var deferredEvents: [Event] = []
  var clocks: SimulatedClocks
  /// How long disk operations take, in tenths of the normal time.
  var diskTimeTenths = 10
  var diskStalledUntil = Instant.zero
  /// Whether a fault has damaged the disk. Only recorded with `damagesMajority`.
  var wasDamaged = false

  init(index: Int, shards: Int) {
    self.index = index
    node = NodeID(UInt64(index + 1))
    replicas = (0..<shards).map { _ in SimulatedReplica() }
    disk = SimulatedDisk(shards: shards)
    clocks = SimulatedClocks(loops: shards)
  }

  /// The first node of a machine has the index of the machine plus 1 as its ID. Each new disk adds this step.
  private static let nodeIDStep: UInt64 = 100

  static func machine(of node: NodeID) -> Int { Int((node.value - 1) % nodeIDStep) }

  /// Restores the node and its disk from a backup.
  func restore(from machine: SimulatedBackup.Machine) {
    node = machine.node
    disk = machine.disk.copy()
    replicas = machine.isCreated.map { isCreated in
      let host = SimulatedReplica()
      host.isCreated = isCreated
      return host
    }
  }

  /// Replaces the disk with an empty one, which makes this machine a new node.
  func replaceDisk() {
    node = NodeID(node.value + SimulatedBroker.nodeIDStep)
    replicas = replicas.map { _ in SimulatedReplica() }
    disk = SimulatedDisk(shards: replicas.count)
  }

  /// The monotonic time of this broker.
  func monotonicTime(_ now: Instant) -> Instant { clocks.monotonic(now) }

  /// The time of day as an event loop of this broker has it. Each shard has its own event loop.
  func wallTime(_ now: Instant, _ shard: Int) -> WallTime { clocks.time(now, loop: shard) }
}

extension SimulatedCluster {
  func replicaSettings(_ broker: SimulatedBroker, _ shard: Int) -> ReplicaSettings {
    var settings = ReplicaSettings(shard: ShardID(shard), node: broker.node)
    settings.members = initialMembers.contains(broker.node) ? initialMembers : Membership(voters: [])
    settings.isClustered = true
    settings.reportsCommits = true
    settings.retention = plan.retention
    settings.snapshotEveryEntries = plan.snapshotEveryEntries
    settings.smallestSnapshotEveryBytes = 4 << 10
    settings.smallestErasure = 500
    settings.eraseAfter = .seconds(10)
    settings.examinedBytesPerErasure = 8 << 10
    settings.recentTailBytes = plan.tailBytes
    settings.raft.entryCacheBytes = plan.tailBytes
    settings.raft.maximumAppendBytes = plan.appendBytes
    settings.raft.snapshotChunkBytes = plan.chunkBytes
    settings.readChunkBytes = 4 << 10
    return settings
  }

  func journalSettings(isCreated: Bool) -> JournalSettings {
    var settings = JournalSettings()
    settings.allowsNewLog = !isCreated
    settings.segmentBytes = 32 << 10
    settings.firstReserveBytes = 4 << 10
    settings.largestReserveBytes = 8 << 10
    settings.indexSpacingBytes = 1 << 10
    settings.indexSaveBytes = 8 << 10
    settings.scanBytes = 8 << 10
    return settings
  }

  func start(_ broker: SimulatedBroker) throws(CheckError) {
    guard !broker.isUp else { return }
    broker.isUp = true
    broker.incarnation += 1
    log("broker \(broker.index) starts")
    broker.clocks.start(at: now)
    compareClocks(of: broker)
    // In one of eight starts, the power may fail before the broker is running.
    if !isHealing, random.below(8) == 0 { broker.disk.scheduleStop(after: random.below(60), seed: random.next()) }
    if try openGroupLog(broker) {
      for shard in broker.replicas.indices where !broker.disk.isOff { try open(shard, broker) }
    }
    guard !broker.disk.isOff else {
      output.removeAll()
      stop(broker, losesPower: true)
      queue.add(.brokerStarts, at: now + .milliseconds(100 + random.below(1000)), target: broker.index)
      return
    }
    broker.disk.cancelStop()
    for (shard, host) in broker.replicas.enumerated() { host.isCreated = host.isCreated || !broker.disk.isNewLog(shard) }
    queue.add(.brokerTick, at: now + .milliseconds(random.below(50)), target: broker.index, slot: Int(broker.incarnation))
  }

  private func open(_ shard: Int, _ broker: SimulatedBroker) throws(CheckError) {
    let host = broker.replicas[shard]
    host.hasFailed = false
    var directory = SimulatedDirectory(disk: broker.disk, shard: shard)
    do throws(ReplicaOpenError) {
      host.process = RunningReplica(
        try ShardReplica.open(
          replicaSettings(broker, shard), journal: journalSettings(isCreated: host.isCreated), disk: &directory, seed: random.next(),
          at: broker.monotonicTime(now), into: &output))
    } catch {
      if case .disk(let problem) = error, problem.kind == .noSpace {
        host.hasFailed = true
        log("broker \(broker.index) cannot open shard \(shard): \(problem)")
        return
      }
      throw CheckError("broker \(broker.index) cannot open shard \(shard): \(error)")
    }
    if case .unreadable(let reason)? = output.facts.last {
      host.process = nil
      host.hasFailed = true
      output.removeAll()
      return log("broker \(broker.index) cannot open shard \(shard): \(reason)")
    }
    broker.writer.attach(shard, directory)
    host.committed = host.query { $0.committed } ?? .zero
    try processOutput(of: broker, shard)
  }

  /// Stops the process. An orderly stop finishes the current disk writes. A power cut can also lose everything that was not synced.
  func stop(_ broker: SimulatedBroker, losesPower: Bool, isOrderly: Bool = false) {
    guard broker.isUp else { return }
    broker.isUp = false
    broker.pausedUntil = nil
    broker.deferredEvents.removeAll()
    broker.reportTable = NodeReportTable()
    broker.placementController = nil
    log("broker \(broker.index) \(losesPower ? "loses power" : isOrderly ? "shuts down" : "is killed")")
    for host in broker.replicas {
      host.process = nil
      host.reads.removeAll()
      if !host.logResets.isEmpty { host.wasResetInterrupted = true }
      host.logResets.removeAll()
    }
    stopWriter(broker, losesPower: losesPower, isOrderly: isOrderly)
    breakLinks(of: broker.index)
  }

  // MARK: Turns

  /// Ends a turn of a replica, and processes its output.
  func endTurn(of broker: SimulatedBroker, _ shard: Int) throws(CheckError) {
    broker.replicas[shard].process?.replica.endTurn(at: broker.monotonicTime(now), wall: broker.wallTime(now, shard), into: &output)
    try processOutput(of: broker, shard)
  }

  func processOutput(of broker: SimulatedBroker, _ shard: Int) throws(CheckError) {
    let host = broker.replicas[shard]
    for bytes in output.commits { try ledger.checkCommit(bytes, shard: shard, by: broker.index, knows: broker.clocks.confirmedAt) }
    if !output.disk.batches.isEmpty { submit(output.disk.batches, broker, shard) }
    for read in output.reads {
      host.reads.append(read)
      queue.add(.readDone, at: now + readDelay(broker), target: broker.index * plan.shards + shard, slot: Int(broker.incarnation))
    }
    for addressed in output.messages { try send(addressed.message, from: broker.index, to: addressed.to, shard) }
    for fact in output.facts { try handle(fact, broker, shard) }
    var replies = output.replies
    let notices = output.notices
    output.removeAll()
    while !replies.isEmpty {
      let edge = replies[0].edge
      try deliver(replies.filter { $0.edge == edge }.map(\.reply), to: edge, from: broker.index)
      replies.removeAll { $0.edge == edge }
    }
    // Notices go to the edge on the same node.
    let localEdge = edges[broker.index % plan.edges]
    if !notices.isEmpty { receive(notices, localEdge) }
    guard let committed = host.query({ $0.committed }) else { return }
    if committed < host.committed, !host.isDamaged {
      throw CheckError("broker \(broker.index) moved the committed offset of shard \(shard) back from \(host.committed) to \(committed)")
    }
    host.committed = committed
  }

  private func handle(_ fact: ReplicaFact, _ broker: SimulatedBroker, _ shard: Int) throws(CheckError) {
    let host = broker.replicas[shard]
    log("broker \(broker.index), shard \(shard): \(fact)")
    switch fact {
    case .becameLeader(let term):
      try ledger.recordLeader(broker.index, shard: shard, term: term)
      for edge in edges {
        try deliver([.newLeader(broker.node, of: ShardID(shard))], to: EdgeReactorID(edge.links[broker.index].number), from: broker.index)
      }
    case .opened(let verdict, _, _):
      if host.wasResetInterrupted, verdict == .corrupt(.unfinishedReset) { host.isDamaged = true }
      host.wasResetInterrupted = false
    case .damaged(let reason):
      guard broker.mayBeDamaged(in: plan) || host.isDamaged else {
        throw CheckError("broker \(broker.index) reports damage to shard \(shard), but no fault has damaged its disk: \(reason)")
      }
      host.isDamaged = true
      report.damageFound += 1
    case .outdated(let reason):
      // The replica's own log may contain older members.
      let leader = brokers.first { $0.replicas[shard].query { $0.status.isServing } == true }
      guard leader?.replicas[shard].query({ $0.status.raft.membership.isVoter(broker.node) }) != true else {
        throw CheckError("broker \(broker.index) votes in shard \(shard), but its log cannot be continued: \(reason)")
      }
      host.isDamaged = true
    case .repaired:
      host.isDamaged = false
      report.repaired += 1
    case .erased(let bytes): report.erasedBytes += bytes
    case .journalFailed: host.hasFailed = true
    case .diverged(let divergence):
      let leader = SimulatedBroker.machine(of: divergence.leader)
      throw CheckError("broker \(broker.index) has committed offset \(divergence.offset) of shard \(shard), but broker \(leader) leads without it")
    case .disputed(let offset, let node):
      let leader = SimulatedBroker.machine(of: node)
      throw CheckError("broker \(broker.index) has committed offset \(offset) of shard \(shard), but broker \(leader) leads without it")
    case .leaderContradictsItself(let offset, let node):
      let leader = SimulatedBroker.machine(of: node)
      throw CheckError("broker \(broker.index) received contradictory entries from broker \(leader) at offset \(offset) of shard \(shard)")
    default: break
    }
  }

  // MARK: Reading

  private func readDelay(_ broker: SimulatedBroker) -> TimeSpan {
    TimeSpan(nanoseconds: Int64((100 + random.below(500)) * broker.diskTimeTenths / 10) * 1000)
  }

  func readDone(_ event: Event) throws(CheckError) {
    let broker = brokers[Int(event.target) / plan.shards]
    let shard = Int(event.target) % plan.shards
    let host = broker.replicas[shard]
    guard broker.incarnation == event.slot, !host.reads.isEmpty else { return }
    let read = host.reads.removeFirst()
    var buffer = ByteBuffer()
    var result: Result<CheckedRead, DiskError>
    do throws(DiskError) {
      try SimulatedDirectory(disk: broker.disk, shard: shard).read(read.plan.file, at: read.plan.position, count: read.plan.length, into: &buffer)
      result = .success(CheckedRead(buffer.freeze(), of: read.plan))
    } catch { result = .failure(error) }
    host.process?.replica.readCompleted(read.ticket, result, at: broker.monotonicTime(now), wall: broker.wallTime(now, shard), into: &output)
    try processOutput(of: broker, shard)
  }

  func tick(_ broker: SimulatedBroker) throws(CheckError) {
    if plan.newLeaderFaultPercent > 0, !isHealing, stopIfNewLeader(broker) { return }
    if now >= broker.clocks.nextComparisonAt { compareClocks(of: broker) }
    for shard in broker.replicas.indices {
      broker.replicas[shard].process?.replica.isTimeUsable = broker.clocks.isUsable
      broker.replicas[shard].process?.replica.tick(at: broker.monotonicTime(now), wall: broker.wallTime(now, shard), into: &output)
      try endTurn(of: broker, shard)
    }
    queue.add(.brokerTick, at: now + .milliseconds(plan.tickMilliseconds), target: broker.index, slot: Int(broker.incarnation))
  }
}

extension SimulatedReplica {
  var isUp: Bool { process != nil }
}

extension SimulatedBroker {
  /// Whether faults may damage the disk of this broker.
  func mayBeDamaged(in plan: SimulationPlan) -> Bool { plan.damageableBrokers.contains(index) }
}
