internal import Core
internal import Edge
internal import Journal
internal import Raft
internal import Replica

/// Injects random faults, and ends them after a while.
extension SimulatedCluster {
  func injectRandomFault() throws(CheckError) {
    queue.add(.fault, at: now + .milliseconds(1 + random.below(2 * plan.meanFaultMilliseconds)))
    guard !isHealing else { return }
    let total = plan.faultWeights.reduce(0, +)
    var draw = random.below(total)
    for kind in FaultKind.allCases {
      draw -= plan.faultWeights[kind.rawValue]
      guard draw < 0 else { continue }
      if try inject(kind) { report.faults[kind.rawValue] += 1 }
      return
    }
  }

  private var randomBroker: SimulatedBroker { brokers[random.below(brokers.count)] }
  /// Draws how long a fault lasts. Each access draws again.
  var randomFaultDuration: TimeSpan {
    .milliseconds(([500, 3000, 15_000][random.below(3)] / 2 + random.below(3000)) * plan.faultDurationPercent / 100)
  }

  /// Returns false if the fault is not possible now.
  private func inject(_ kind: FaultKind) throws(CheckError) -> Bool {
    switch kind {
    case .kill: return crash(randomBroker, losesPower: false)
    case .powerCut: return crash(randomBroker, losesPower: true)
    case .allPowerCut:
      for broker in brokers { _ = crash(broker, losesPower: true) }
      return true
    case .pause:
      let broker = randomBroker
      guard broker.isUp, broker.pausedUntil == nil else { return false }
      log("broker \(broker.index) is paused")
      broker.pausedUntil = now + randomFaultDuration
      queue.add(.brokerResumes, at: broker.pausedUntil!, target: broker.index, slot: Int(broker.incarnation))
      return true
    case .partition: return startPartition(oneWay: false)
    case .oneWayPartition: return startPartition(oneWay: true)
    case .isolation:
      let node = random.below(network.nodes)
      block((0..<network.nodes).filter { $0 != node }.flatMap { [(node, $0), ($0, node)] }, "\(nodeNames([node])) is isolated")
      return true
    case .edgeKill:
      let edge = edges[random.below(edges.count)]
      guard edge.isUp else { return false }
      stop(edge)
      queue.add(.edgeStarts, at: now + randomFaultDuration, target: edge.index)
      return true
    case .edgePause:
      let edge = edges[random.below(edges.count)]
      guard edge.isUp, edge.pausedUntil == nil else { return false }
      pause(edge, for: randomFaultDuration)
      return true
    case .edgeDrain:
      // A drained edge asks its clients to connect elsewhere, and is then stopped.
      let edge = edges[random.below(edges.count)]
      guard edge.pausedUntil == nil, let process = edge.process, edges.count(where: \.isUp) > 1 else { return false }
      log("edge \(edge.index) is drained")
      process.reactor.drain(over: .seconds(random.below(5)))
      wake(edge, at: now)
      queue.add(.edgeStops, at: now + .seconds(6) + randomFaultDuration, target: edge.index, slot: Int(edge.incarnation))
      return true
    case .linkCut:
      let edge = edges[random.below(edges.count)]
      breakLink(edge, random.below(plan.brokers))
      return true
    case .clockJump:
      let broker = randomBroker
      return jumpClock(of: broker, random.below(20_000))
    case .clockDrift:
      // A new drift makes the monotonic clock jump, so it is only set while the process is stopped.
      let broker = randomBroker
      guard broker.isUp else { return false }
      stop(broker, losesPower: false, isOrderly: random.below(2) == 0)
      broker.clocks.drift = Int64(random.below(20_000)) - 10_000
      queue.add(.brokerStarts, at: now + randomFaultDuration, target: broker.index)
      return true
    case .slowDisk:
      let broker = randomBroker
      broker.diskTimeTenths = 20 + random.below(400)
      queue.add(.diskHeals, at: now + randomFaultDuration, target: broker.index)
      return true
    case .stalledDisk:
      randomBroker.diskStalledUntil = now + randomFaultDuration
      return true
    case .fullDisk:
      let broker = randomBroker
      broker.disk.isFull = true
      log("the disk of broker \(broker.index) is full")
      queue.add(.diskHeals, at: now + randomFaultDuration, target: broker.index)
      return true
    case .failedSync:
      let broker = randomBroker
      guard broker.isUp else { return false }
      broker.disk.failsSync = true
      // An operator notices the failure and restarts the machine.
      queue.add(.brokerStarts, at: now + .seconds(5) + randomFaultDuration, target: broker.index, slot: 1)
      return true
    case .bitRot, .missingFile, .shortFile, .damagedSnapshot, .lostVote: return damageFile(kind)
    case .damagedGroupLog: return damageGroupLog()
    case .changeMembers: return changeMembers()
    case .transferLeadership:
      guard let (broker, shard) = randomLeader() else { return false }
      _ = broker.replicas[shard].process?.replica.transferLeadership(at: broker.monotonicTime(now), into: &output)
      try processOutput(of: broker, shard)
      return true
    }
  }

  /// May stop a broker that has just become a leader and does not serve yet. Returns whether it did.
  func stopIfNewLeader(_ broker: SimulatedBroker) -> Bool {
    let isNew = broker.replicas.contains { host in
      host.query { $0.status.raft.role == .leader && !$0.status.isServing } == true
    }
    guard isNew, random.below(100) < plan.newLeaderFaultPercent / 3 else { return false }
    log("broker \(broker.index) has just become a leader")
    return crash(broker, losesPower: random.below(2) == 0)
  }

  private func crash(_ broker: SimulatedBroker, losesPower: Bool) -> Bool {
    guard broker.isUp else { return false }
    stop(broker, losesPower: losesPower)
    queue.add(.brokerStarts, at: now + randomFaultDuration, target: broker.index)
    return true
  }

  private func startPartition(oneWay: Bool) -> Bool {
    let side = (0..<network.nodes).map { _ in random.below(2) == 0 }
    var ways: [(Int, Int)] = []
    for from in 0..<network.nodes {
      for to in 0..<network.nodes where from != to && side[from] != side[to] && (!oneWay || side[from]) { ways.append((from, to)) }
    }
    guard !ways.isEmpty else { return false }
    let group = nodeNames(side.indices.filter { side[$0] })
    block(ways, oneWay ? "one-way partition: \(group) cannot send to the others" : "partition: \(group) cannot communicate with the others")
    return true
  }

  /// Names nodes in log lines. Brokers are numbered first, then edges.
  private func nodeNames(_ nodes: [Int]) -> String {
    nodes.map { $0 < plan.brokers ? "broker \($0)" : "edge \($0 - plan.brokers)" }.joined(separator: ", ")
  }

  func block(_ ways: [(Int, Int)], _ text: String, for span: TimeSpan? = nil) {
    log(text)
    for (from, to) in ways { network.block(from, to) }
    partitions.append(ways)
    queue.add(.partitionEnds, at: now + (span ?? randomFaultDuration), slot: partitions.count - 1)
    for edge in edges {
      for broker in 0..<plan.brokers where network.isBlocked(nodeNumber(edge), broker) || network.isBlocked(broker, nodeNumber(edge)) {
        breakLink(edge, broker)
      }
    }
  }

  func partitionEnds(_ event: Event) {
    for (from, to) in partitions[Int(event.slot)] { network.unblock(from, to) }
    partitions[Int(event.slot)] = []
  }

  func diskHeals(_ event: Event) {
    let broker = brokers[Int(event.target)]
    broker.diskTimeTenths = 10
    broker.disk.isFull = false
  }

  /// Damages a file of one shard while its broker is stopped. The broker detects the damage when it opens the shard, or when it reads
  /// the file.
  private func damageFile(_ kind: FaultKind) -> Bool {
    guard !plan.damageableBrokers.isEmpty else { return false }
    let broker = brokers[plan.damageableBrokers[random.below(plan.damageableBrokers.count)]]
    guard allowDamage(to: broker) else { return false }
    let shard = random.below(plan.shards)
    let host = broker.replicas[shard]
    if broker.isUp {
      stop(broker, losesPower: false)
      queue.add(.brokerStarts, at: now + randomFaultDuration, target: broker.index)
    }
    func isLog(_ name: JournalFileName) -> Bool { if case .segment = name { true } else { false } }
    func isSnapshot(_ name: JournalFileName) -> Bool { if case .snapshot = name { true } else { false } }
    let isDone =
      switch kind {
      case .bitRot: broker.disk.shardFiles[shard].flipBit(&random) { _ in true }
      case .missingFile: broker.disk.shardFiles[shard].deleteOne(&random) { _ in true }
      case .shortFile: broker.disk.shardFiles[shard].truncateOne(&random, isLog)
      case .damagedSnapshot: broker.disk.shardFiles[shard].flipBit(&random, in: isSnapshot)
      default: broker.disk.shardFiles[shard].deleteOne(&random) { $0 == .hardState }
      }
    if isDone { host.isDamaged = true }
    log("broker \(broker.index), shard \(shard): \(kind.name)\(isDone ? "" : " (there is no such file)")")
    return isDone
  }

  func randomLeader() -> (SimulatedBroker, Int)? {
    let shard = random.below(plan.shards)
    for broker in brokers where broker.isUp && broker.pausedUntil == nil {
      if broker.replicas[shard].query({ $0.status.isServing }) == true { return (broker, shard) }
    }
    return nil
  }

  /// Starts to change the members of a shard: adds one or two learners, or removes the surplus voters.
  private func changeMembers() -> Bool {
    guard let (broker, shard) = randomLeader() else { return false }
    let host = broker.replicas[shard]
    guard let membership = host.query({ $0.status.raft.membership }), !membership.isJoint, membership.learners.isEmpty else { return false }
    var outside = brokers.map(\.node).filter { !membership.contains($0) }
    var voters = membership.voters
    let target: Membership
    if voters.count > plan.replicas {
      while voters.count > plan.replicas { voters.remove(at: random.below(voters.count)) }
      target = Membership(voters: voters)
    } else {
      // New members start as learners. The leader turns them into voters when they have caught up. Later changes remove the surplus.
      var joining: [NodeID] = []
      for _ in 0..<min(outside.count, 1 + random.below(2)) { joining.append(outside.remove(at: random.below(outside.count))) }
      guard !joining.isEmpty else { return false }
      target = Membership(voters: voters, learners: joining)
    }
    log("shard \(shard): the members (node IDs) change from \(membership) to \(target)")
    _ = host.process?.replica.changeMembership(to: target, at: broker.monotonicTime(now), into: &output)
    do throws(CheckError) { try processOutput(of: broker, shard) } catch { pendingError = pendingError ?? error }
    return true
  }
}
