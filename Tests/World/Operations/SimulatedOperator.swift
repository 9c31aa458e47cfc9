internal import Core
internal import Placement
internal import Raft
internal import Replica

/// An operator who restarts, replaces, removes and adds brokers and restores backups, as the documentation describes. Each procedure
/// starts only after a node has reported that it is safe to continue.
final class SimulatedOperator {
  enum Procedure: CaseIterable {
    case restart, replace
    /// `tidings leave`, then a new broker on the same machine.
    case removeAndAdd
    /// Stops all brokers, then copies or restores their data directories.
    case backup
  }

  enum Step {
    case idle
    /// The broker gives up its replicas.
    case leaving(broker: Int)
    /// These brokers are stopped.
    case stopped(brokers: [Int], until: Instant)
    /// The operator waits until a node reports that it is safe to continue. That node may fail meanwhile.
    case waiting(SafetyRequest)
  }

  var step = Step.idle
  var backup: SimulatedBackup?
  /// The leaving broker, when it has no replicas left.
  var emptiedBroker: NodeID?
  /// How often each procedure was done.
  var restarts = 0
  var replacements = 0
  var removals = 0
  var restores = 0

  var leavingBroker: Int? { if case .leaving(let broker) = step { broker } else { nil } }
}

/// The request to one node to report when it is safe to continue.
struct SafetyRequest {
  let node: Int
  let incarnation: Int32
  /// The number of entries that each shard had committed at the time of the request.
  let committed: [Int]
  var queue = SafetyCheckQueue<Int>()
}

extension SimulatedCluster {
  static let operatorInterval = TimeSpan.milliseconds(250)
  static let reportInterval = TimeSpan.seconds(1)

  func startOperations() {
    guard plan.hasOperator else { return }
    for broker in brokers { queue.add(.report, at: now + .milliseconds(random.below(1000)), target: broker.index) }
    queue.add(.operatorStep, at: now + .seconds(5))
  }

  // MARK: Procedures

  func runOperator() throws(CheckError) {
    queue.add(.operatorStep, at: now + Self.operatorInterval)
    switch simulatedOperator.step {
    case .idle: startProcedure()
    case .leaving(let index):
      let broker = brokers[index]
      guard simulatedOperator.emptiedBroker == broker.node || isHealing else { return }
      stop(broker, losesPower: false)
      if simulatedOperator.emptiedBroker == broker.node {
        replaceDisk(of: broker)
        simulatedOperator.removals += 1
      }
      scheduleRestart(of: [index])
    case .stopped(let stopped, let until):
      guard now >= until || isHealing else { return }
      for index in stopped { try start(brokers[index]) }
      requestSafetyReport()
    case .waiting(var request):
      let node = brokers[request.node]
      guard node.isUp, node.incarnation == request.incarnation else { return requestSafetyReport() }
      guard node.pausedUntil == nil else { return }
      let health = node.reportTable.health(shards: plan.shards, replicas: plan.replicas, at: now)
      let answers = request.queue.evaluate(health, at: now)
      simulatedOperator.step = .waiting(request)
      guard let answer = answers.first?.answer else { return }
      if answer != .safe { return requestSafetyReport() }
      log("broker \(request.node) reports that it is safe to continue")
      try checkSafety(request)
      simulatedOperator.step = .idle
    }
  }

  private func startProcedure() {
    guard !isHealing else { return }
    let broker = brokers[random.below(brokers.count)]
    guard broker.isUp, broker.pausedUntil == nil else { return }
    let procedure = SimulatedOperator.Procedure.allCases[random.below(SimulatedOperator.Procedure.allCases.count)]
    log("the operator starts the procedure '\(procedure)' with broker \(broker.index)")
    switch procedure {
    case .restart:
      simulatedOperator.restarts += 1
      stop(broker, losesPower: false, isOrderly: true)
    case .replace:
      simulatedOperator.replacements += 1
      stop(broker, losesPower: false)
      replaceDisk(of: broker)
    case .removeAndAdd:
      // The other brokers must suffice for all replicas.
      guard brokers.count > plan.replicas else { return }
      simulatedOperator.emptiedBroker = nil
      simulatedOperator.step = .leaving(broker: broker.index)
      return
    case .backup:
      // The simulated MQTT clients cannot return to an earlier state.
      guard clients.isEmpty else { return }
      for broker in brokers { stop(broker, losesPower: false, isOrderly: true) }
      if let backup = simulatedOperator.backup { restore(backup) } else { createBackup() }
      return scheduleRestart(of: Array(brokers.indices))
    }
    scheduleRestart(of: [broker.index])
  }

  private func scheduleRestart(of stopped: [Int]) {
    simulatedOperator.step = .stopped(brokers: stopped, until: now + .milliseconds(100 + random.below(3000)))
  }

  /// Sends the request to a random node, which can be the one that has just started.
  private func requestSafetyReport() {
    let up = brokers.filter { $0.isUp && $0.pausedUntil == nil }
    guard !up.isEmpty else { return }
    let node = up[random.below(up.count)]
    var request = SafetyRequest(node: node.index, incarnation: node.incarnation, committed: ledger.shards.map(\.entries.count))
    request.queue.add(0, until: now + .seconds(60))
    simulatedOperator.step = .waiting(request)
  }

  /// Checks what the report guarantees: each shard has enough replicas with everything that was committed at the time of the request.
  private func checkSafety(_ request: SafetyRequest) throws(CheckError) {
    for shard in 0..<plan.shards {
      guard let leader = brokers.compactMap({ $0.replicas[shard].query { $0.status } }).filter(\.isServing).max(by: { $0.raft.term < $1.raft.term })
      else { continue }
      let voters = leader.raft.membership.voters
      guard voters.count >= min(plan.replicas, brokers.count) else {
        throw CheckError("broker \(request.node) reports that it is safe to continue, but shard \(shard) has only \(voters.count) replicas")
      }
      let complete = voters.count { voter in
        // The disk of a member can have been replaced.
        guard let broker = broker(withID: voter) else { return false }
        return broker.replicas[shard].query { $0.status.raft.durable }.map { $0.value >= UInt64(request.committed[shard]) } ?? true
      }
      // While a shard gets another member, it can have one more than necessary, which is still incomplete.
      guard complete >= min(plan.replicas, brokers.count) else {
        throw CheckError(
          "broker \(request.node) reports that it is safe to continue, but only \(complete) replicas of shard \(shard) have everything")
      }
    }
  }

  /// Gives a machine an empty disk, which makes it a new node.
  private func replaceDisk(of broker: SimulatedBroker) {
    broker.replaceDisk()
  }

  /// Returns nil if the disk of the node was replaced.
  func broker(withID node: NodeID) -> SimulatedBroker? {
    let broker = brokers[SimulatedBroker.machine(of: node)]
    return broker.node == node ? broker : nil
  }

  // MARK: Reports and placement

  func sendReport(of broker: SimulatedBroker) throws(CheckError) {
    queue.add(.report, at: now + Self.reportInterval, target: broker.index)
    guard broker.isUp, broker.pausedUntil == nil else { return }
    let statuses = broker.replicas.compactMap { $0.query { $0.status } }
    let report = NodeReportTable.Report(machine: broker.index, time: now, replicas: statuses.map { $0.view(on: broker.node) })
    for other in brokers where other.isUp && (other === broker || !network.isBlocked(broker.index, other.index)) {
      other.reportTable.receive(report, from: broker.node)
    }
    try runPlacement(on: broker, statuses)
  }

  /// Runs placement on the leader of shard 0, as in real clusters.
  private func runPlacement(on broker: SimulatedBroker, _ statuses: [ReplicaStatus]) throws(CheckError) {
    guard statuses.contains(where: { $0.shard == ShardID(0) && $0.isServing }) else {
      broker.placementController = nil
      return
    }
    var controller = broker.placementController ?? PlacementController(policy: PlacementPolicy(replicas: plan.replicas))
    let known = broker.reportTable.reports.sorted { $0.key < $1.key }
    let leaving = simulatedOperator.leavingBroker.map { brokers[$0].node }
    var observations = known.map {
      BrokerObservation(id: $0.key, isAlive: broker.reportTable.isAlive($0.key, at: now), isLeaving: $0.key == leaving)
    }
    // A member has lost its disk if another node runs on its machine.
    let members = Set(known.flatMap(\.value.replicas).compactMap(\.leaderStatus).flatMap { $0.voters + $0.learners.map(\.id) })
    for voter in members.sorted() where !observations.contains(where: { $0.id == voter }) {
      let machine = SimulatedBroker.machine(of: voter)
      let isReplaced = known.contains { $0.value.machine == machine }
      observations.append(BrokerObservation(id: voter, isAlive: false, isReplaced: isReplaced))
    }
    let holders = known.filter { now - $0.value.time < .seconds(5) }.flatMap(\.value.replicas)
    // In the simulation, every machine has a replica of every shard. Only the members of a shard have data.
    let holding = holders.filter { holder in holders.contains { $0.shard == holder.shard && $0.leaderStatus?.holds(holder.node) == true } }
    if let leaving, !controller.brokersWithoutReplicas(among: [leaving], reports: holding, shards: plan.shards, at: broker.monotonicTime(now)).isEmpty
    {
      simulatedOperator.emptiedBroker = leaving
    }
    let orders = controller.nextOrders(brokers: observations, reports: holders, at: broker.monotonicTime(now))
    broker.placementController = controller
    for (node, shard, order) in orders {
      guard case .step(let step) = order, let leader = self.broker(withID: node), leader.isUp, leader.pausedUntil == nil,
        leader === broker || !network.isBlocked(broker.index, leader.index)
      else { continue }
      log("placement orders a step of shard \(shard) from broker \(leader.index): \(step)")
      leader.replicas[shard.index].process?.replica.perform(step, at: leader.monotonicTime(now), into: &output)
      try processOutput(of: leader, shard.index)
    }
  }
}

extension ShardStatus {
  fileprivate func holds(_ node: NodeID) -> Bool { voters.contains(node) || learners.contains { $0.id == node } }
}
