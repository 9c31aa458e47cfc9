internal import Core
internal import Hosting
internal import Raft
internal import Replica

/// A fault that does not end by itself. Most of them make one broker unhealthy, and leave its process running.
public enum LastingFault: String, CaseIterable, Sendable {
  case hungDisk = "hung disk"
  case slowDisk = "disk far slower than the others"
  case fullDisk = "full disk"
  /// See `LastingFaults.diskFault`.
  case failingOperations = "file operations that fail"
  case wrongClock = "wrong clock"
  case narrowLinks = "broker with narrow links"
  case pause = "paused broker"
  case stop = "stopped broker"
  case death = "dead broker"
  case cutFromEdges = "broker that no edge reaches"
  case cutFromOneEdge = "broker that one edge cannot reach"
  case flappingPath = "broker that the edges reach now and then"
  case cutFromBrokers = "broker that no other broker reaches"
  case cutFromOneBroker = "two brokers that cannot reach each other"
  case faultyEdge = "edge that reaches only one broker"
  case removal = "dead broker that is removed"
  case restartOfAll = "restart of all brokers on slow disks"
  /// No healthy majority is left. Nobody need be served, but the status must say so.
  case hungMajority = "hung disks on most brokers"
  case failingMajority = "writes or syncs that fail on most brokers"

  var needsReplicas: Bool { ![.restartOfAll, .hungMajority, .failingMajority].contains(self) }
  var isCombinable: Bool { needsReplicas && self != .faultyEdge && self != .removal }
}

extension FaultKind {
  /// What this fault is if it does not pass. Seeds draw from these, so a new kind of fault cannot be left out unnoticed.
  var lastingForms: [LastingFault] {
    switch self {
    case .kill: [.death]
    case .powerCut: [.removal]
    case .allPowerCut: [.restartOfAll]
    case .pause: [.pause]
    case .termination: [.stop]
    case .partition: [.cutFromEdges, .cutFromBrokers, .flappingPath]
    case .oneWayPartition: [.cutFromOneEdge, .cutFromOneBroker]
    case .isolation: [.faultyEdge]
    case .linkCut: [.narrowLinks]
    case .clockJump: [.wrongClock]
    case .slowDisk: [.slowDisk]
    case .stalledDisk: [.hungDisk, .hungMajority]
    case .fullDisk: [.fullDisk]
    case .failedOperation: [.failingOperations, .failingMajority]
    case .failingOperations: [.failingOperations, .failingOperations]
    // Clocks always drift. An edge that stays away is no part of the cluster, and a drain is an operator's wish.
    case .newLeaderKill, .clockDrift, .edgeKill, .edgePause, .preemptedLoop, .drain: []
    // Damage stays by itself, until the broker has repaired it.
    case .damagedState, .bitRot, .missingFile, .shortFile, .damagedSnapshot, .lostVote, .silentDamage,
      .damagedWriteAheadLog:
      []
    }
  }
}

struct LastingFaults {
  var kinds: [LastingFault]
  /// What each sync takes on all brokers.
  var syncTime = TimeSpan.zero
  var diskFault = DiskFault(operation: .sync, cause: .inputOutput)

  /// The time in which clients must be served again, and in which the status must be true.
  var bound: TimeSpan { .seconds(10) + TimeSpan(nanoseconds: 150 * syncTime.nanoseconds) }
}

/// What the simulator has done to the cluster, and therefore knows.
struct FaultTruth {
  /// Nodes that cannot do all their work. The others are the healthy majority, and the edges that reach it.
  var unhealthy: [SimulatedMachine] = []
  /// Brokers that the status must name, as long as a shard depends on them.
  var suspects: [SimulatedMachine] = []
  /// Nodes whose publishes get through now and then. They should not be ready, whatever became of the last ones.
  var erratic: [SimulatedMachine] = []
  var hasHealthyMajority = true
  var removed: SimulatedMachine?
  /// The last path between two brokers that was cut alone.
  var brokenPath: (from: SimulatedMachine, to: SimulatedMachine)?

  func isHealthy(_ machine: SimulatedMachine) -> Bool { !unhealthy.contains { $0 === machine } }
}

/// Chooses a healthy majority, gives the other nodes faults that stay, and requires service and a true status meanwhile.
extension SimulatedCluster {
  /// For how long the status and the leaders are watched after the cluster has adapted.
  private static let calmTime = TimeSpan.seconds(10)

  /// The faults fall on `victims` first. Without them, they fall on damaged brokers, which must stay a minority, and
  /// then on leaders.
  func requireService(during faults: LastingFaults, on victims: [SimulatedMachine] = []) throws {
    hasPassingFaults = false
    try endFaults()
    try require(200, "GET", "/readyz/cluster?wait=20")
    let service = try ServiceCheck(self)
    for broker in brokers {
      broker.syncTime = faults.syncTime
      broker.firstFailures = [:]
    }
    // Faults begin at any moment between two reports.
    try wait(.milliseconds(random.below(1000)))

    var truth = FaultTruth()
    let victims = victims.isEmpty ? chooseMinority() : victims
    for (index, kind) in faults.kinds.enumerated() {
      log("from now on: \(kind.rawValue); syncs take \(faults.syncTime.milliseconds) ms")
      inject(kind, faults.diskFault, on: victims[index % victims.count], besides: victims, &truth)
    }
    let start = now
    let lag = LagWatch(self)
    let entrances = machines.filter { truth.isHealthy($0) && (!$0.isBroker || plan.brokersServeClients) }
    if truth.hasHealthyMajority {
      service.keepLease(through: entrances)
      try service.requirePublishing(through: entrances, until: start + faults.bound)
    }
    let committed = (offsets: ledger.shards.map(\.entries.count), at: now)
    for kind in faults.kinds { report.lastingFaults[kind] = (1, faults.syncTime == .zero ? now - start : .zero) }
    if let broker = truth.removed, let identity = broker.disk.nodeID {
      try require(202, "POST", "/v1/cluster/nodes/\(identity)/leave?confirm=true")
    }
    if truth.hasHealthyMajority {
      try service.requireReadingAndWorkers(through: entrances, until: start + faults.bound + faults.bound)
    }
    try wait(max(.zero, start + faults.bound - now))

    let termsBefore = termSum
    try StatusCheck(cluster: self, service: service, truth: truth, committed: committed, lag: lag).run(
      for: Self.calmTime)
    if truth.hasHealthyMajority {
      // Balancing can still move each shard once.
      let elections = termSum - termsBefore
      guard elections <= shards.count else {
        throw CheckError("leadership flaps: \(elections) elections, although nothing has changed")
      }
      try service.requirePublishing(through: entrances, until: now + faults.bound)
      try service.checkLeases(through: entrances, until: now + faults.bound)
      // The split may be refused, or wait for the faults to end. It must not stop the service.
      if let splitter, let node = entrances.first {
        splitter.split(through: node, self)
        try wait(.seconds(2))
        try service.requirePublishing(through: entrances, until: now + faults.bound)
      }
    }
    service.end()
    if let broker = truth.removed { replaceDisk(of: broker, atNewAddress: false) }
    for broker in brokers {
      broker.isHeld = false
      broker.process?.resume()
    }
  }

  private var termSum: Int {
    shards.reduce(0) { sum, shard in sum + Int(replicas(of: shard).map(\.status.raft.term).max() ?? 0) }
  }

  private func chooseMinority() -> [SimulatedMachine] {
    let leader = leader(of: random.below(shards.count))?.machine
    let ranked = brokers.map { (broker: $0, rank: $0.disk.isDamaged ? 0 : $0 === leader ? 1 : 2 + random.below(1000)) }
    return ranked.sorted { ($0.rank, $0.broker.index) < ($1.rank, $1.broker.index) }.prefix(
      max(1, (plan.replicas - 1) / 2)
    ).map(\.broker)
  }

  private func inject(
    _ kind: LastingFault, _ diskFault: DiskFault, on broker: SimulatedMachine, besides victims: [SimulatedMachine],
    _ truth: inout FaultTruth
  ) {
    let fitBrokers = brokers.filter { other in !victims.contains { $0 === other } }
    let edges = machines.filter { !$0.isBroker }
    switch kind {
    case .hungDisk: broker.isDiskHung = true
    case .slowDisk:
      broker.syncTime = max(.milliseconds(400), TimeSpan(nanoseconds: 12 * fitBrokers[0].syncTime.nanoseconds))
    case .fullDisk: broker.disk.foreignBytes += broker.disk.freeBytes
    case .failingOperations:
      log("on the disk of \(broker.name), \(diskFault)")
      broker.disk.faults.append(diskFault)
      // The broker's probe uses these too.
      let isNoticed = [nil, .open, .read].contains(diskFault.operation) || diskFault.stopsAllWrites
      guard isNoticed else { return truth.unhealthy.append(broker) }
    case .wrongClock: broker.clockError = -900_000
    case .narrowLinks:
      // Whether it falls behind depends on the load.
      broker.linkBytesPerSecond = 1000
      truth.erratic.append(broker)
      return truth.unhealthy.append(broker)
    case .pause: broker.process?.pausedUntil = now + .seconds(3600)
    case .stop:
      broker.isHeld = true
      if broker.process?.isAskedToStop == false { broker.process?.signal(.terminate) }
    case .death, .removal:
      broker.isHeld = true
      kill(broker, cuttingPower: random.below(2) == 0)
      if kind == .removal { truth.removed = broker }
    case .cutFromEdges where !edges.isEmpty: cut(broker, from: edges)
    case .cutFromOneEdge where !edges.isEmpty: cut(broker, from: [edges[random.below(edges.count)]])
    case .flappingPath where !edges.isEmpty:
      cut(broker, from: edges)
      flap(network.partitions[network.partitions.count - 1])
    case .faultyEdge where !edges.isEmpty:
      cut(edges[0], from: brokers.filter { $0 !== broker })
      return truth.unhealthy.append(edges[0])
    case .cutFromBrokers: cut(broker, from: brokers.filter { $0 !== broker })
    case .cutFromOneBroker, .cutFromEdges, .cutFromOneEdge, .flappingPath, .faultyEdge:
      let other = fitBrokers[random.below(fitBrokers.count)]
      cut(broker, from: [other])
      // If two broken paths end at one broker, all others are a healthy majority too, and the cluster may choose them.
      if let path = truth.brokenPath, path.to === other, path.from !== broker { truth.unhealthy.append(other) }
      truth.brokenPath = (broker, other)
    case .restartOfAll:
      for broker in brokers { kill(broker, cuttingPower: random.below(2) == 0) }
      for broker in brokers { start(broker) }
      return
    case .hungMajority, .failingMajority:
      truth.hasHealthyMajority = false
      truth.unhealthy = brokers.count == 1 ? brokers : brokers.filter { $0 !== broker }
      truth.suspects = truth.unhealthy
      let fault = diskFault.stopsAllWrites ? diskFault : DiskFault(operation: .sync, cause: .noSpace)
      for unhealthy in truth.unhealthy {
        if kind == .hungMajority { unhealthy.isDiskHung = true } else { unhealthy.disk.faults = [fault] }
      }
      return
    }
    truth.unhealthy.append(broker)
    truth.suspects.append(broker)
  }

  /// Opens the partition for one second in four, until the faults end.
  private func flap(_ partition: (number: Int, ways: Set<SimulatedNetwork.Way>), isCut: Bool = true) {
    guard let index = network.partitions.firstIndex(where: { $0.number == partition.number }) else { return }
    network.partitions[index].ways = isCut ? partition.ways : []
    after(.seconds(isCut ? 3 : 1)) { self.flap(partition, isCut: !isCut) }
  }

  /// Cuts the network in one direction, in the other, or in both.
  private func cut(_ machine: SimulatedMachine, from others: [SimulatedMachine]) {
    let outgoing = others.map { SimulatedNetwork.Way(from: machine.index, to: $0.index) }
    let incoming = others.map { SimulatedNetwork.Way(from: $0.index, to: machine.index) }
    log("\(machine.name) is cut off from \(others.map(\.name).joined(separator: ", "))")
    network.partitions.append((Int(nextDescriptor()), Set([outgoing, incoming, outgoing + incoming][random.below(3)])))
  }
}
