internal import Core
internal import Hosting
internal import Raft
internal import Replica

/// Ends all faults, and checks that the cluster recovers by itself within a time limit.
extension SimulatedCluster {
  /// Enough for two elections, a repair, and the catch-up of all replicas and subscribers.
  private var recoveryTimeout: TimeSpan { .seconds(90) }

  func heal() throws {
    isHealing = true
    for subscriber in subscribers { subscriber.stalledUntil = now }
    for client in clients { client.stalledUntil = now }
    receiver?.awayUntil = now
    removeOneClient()
    removeOneMember()
    let start = now
    try endFaults()
    // Publishing continues for a while, and must succeed.
    try wait(.seconds(5))
    for publisher in publishers { publisher.isStopped = true }
    for consumer in consumers { consumer.isStopped = true }
    for writer in streamWriters { writer.isStopped = true }
    for client in clients { client.isStopped = true }
    for client in redisClients { client.isStopped = true }
    try recover("after the last fault")
    report.recoveryTime = now - start
    try checkSubscriberCounts()
    try checkLags()
    try ticker?.checkLastMessages(self)
    try mercure?.finish(self)
    try auditor?.finish(self)
    try outcasts?.checkAllAreOut(self)
    try lodgers?.checkAllAreOut(self)
    try moderator?.checkHistory(self)
    if plan.managesClients { try checkClientList() }
    if plan.managesClients { try checkRefusalsAndTrace() }
    try checkNothingIsLost()
  }

  /// Repairs all machines and the network, and waits until all nodes run.
  func endFaults() throws {
    log("all faults end; the cluster must recover now")
    let wasInjecting = exchange(&injectsFaults, with: false)
    slowJobs?.endReads { _ in true }
    ledger.toleratesExpired = plan.clocksStartAhead != 0
    network.partitions = []
    network.conditions.loss = 0
    network.conditions.stragglers = 0
    for machine in machines {
      machine.diskTimeTenths = 10
      machine.diskStalledUntil = now
      machine.clockError = 0
      machine.disk.foreignBytes = 0
      machine.disk.singleFault = nil
      machine.syncTime = .zero
      machine.isDiskHung = false
      machine.disk.faults = []
      // What waits in these links is already scheduled to arrive at the low rate.
      if machine.linkBytesPerSecond.take() != nil { for link in machine.links { link.cut() } }
      machine.disk.cancelStop()
      start(machine)
    }
    if plan.upgrades { upgrader.upgradeAll(self) }
    try wait(until: "the operator has finished", within: .seconds(180)) { !simulatedOperator.isBusy }
    try wait(until: "all nodes run") {
      machines.allSatisfy { $0.process.map { !$0.isAskedToStop && !$0.isPaused } ?? false }
    }
    if wasInjecting, report.faults[.drain] != nil { try resumeDrainedNodes() }
    try wait(until: "the last edit of the rules has ended") { ruleEditor?.isWaiting != true }
    try splitter?.waitForPlans(self)
    try administrator.take()?.finish(self)
    if plan.upgrades { try upgrader.finish(self) }
  }

  /// A command to resume can have been lost.
  private func resumeDrainedNodes() throws {
    // The last command to drain may still be on its way.
    try wait(.seconds(15))
    for machine in machines { try require(202, "POST", "/v1/cluster/nodes/\(machine.name)/resume") }
  }

  private var deliveries: Int {
    report.mqttDeliveries + report.redisDeliveries + report.webhookDeliveries + ledger.checkedDeliveries
  }

  private var stepsOfSlowSearches: Int { slowSearches?.steps ?? 0 }

  func recover(_ occasion: String) throws {
    if plan.sizes.hasFewCallsPerRead { slowSearches = SlowSearches(ledger) }
    defer { slowSearches = nil }
    var deadline = now + recoveryTimeout
    while let problem = recoveryProblem() {
      guard now < deadline else {
        logReplicas()
        throw CheckError(
          "the cluster did not recover within \(recoveryTimeout.milliseconds / 1000) s \(occasion): \(problem)")
      }
      let given = deliveries + stepsOfSlowSearches
      try wait(.milliseconds(200))
      // A subscriber that was disconnected for long receives many small pages. While messages are delivered, there is
      // more time.
      if deliveries + stepsOfSlowSearches > given { deadline = max(deadline, now + .seconds(30)) }
    }
  }

  func logReplicas() {
    for (machine, status) in shards.flatMap(replicas) {
      log(
        "\(machine.name) (\(machine.disk.nodeID ?? NodeID(0))), shard \(status.shard): \(status.condition), \(status.raft.role) in term \(status.raft.term), "
          + "committed up to offset \(status.committed) of \(status.raft.last), members \(status.raft.membership)")
    }
  }

  /// A reason why the cluster has not recovered yet, or nil if it has.
  private func recoveryProblem() -> String? {
    for machine in brokers where machine.process?.checker.hasStarted != true {
      return "\(machine.name) has not opened its shards"
    }
    for shard in shards where !isStoppedByDamage(shard) {
      guard let status = leader(of: shard)?.status else { return "shard \(shard) has no leader" }
      guard !status.raft.membership.isJoint, status.raft.membership.learners.isEmpty else {
        return "shard \(shard) still changes its members"
      }
      guard status.raft.last == status.committed else { return "shard \(shard) has uncommitted entries" }
      let replicas = replicas(of: shard)
      for member in status.raft.membership.voters {
        guard let (machine, other) = replicas.first(where: { $0.machine.disk.nodeID == member }) else {
          return "member \(member) of shard \(shard) is gone"
        }
        guard other.condition == .ok else {
          return "\(machine.name), shard \(shard): the condition is \(other.condition)"
        }
        guard other.committed == status.committed else {
          return "\(machine.name), shard \(shard): committed up to offset \(other.committed) of \(status.committed)"
        }
      }
    }
    // A connection cannot be served if one of its subscriptions includes a stopped shard.
    for subscriber in subscribers where !subscriber.topics.shards(in: self).contains(where: isStoppedByDamage) {
      guard subscriber.socket != nil else { return "\(subscriber.description) is not connected" }
      for subscription in subscriber.subscriptions {
        guard let missing = subscription.missing(ledger) else { continue }
        return "\(subscriber.description), which resumes with \(subscription.resumeText), has not received \(missing)"
      }
    }
    for publisher in publishers
    where publisher.isPublishing && !isStoppedByDamage(ledger.topics[publisher.topic].owner.index) {
      return "the message of publisher \(publisher.index) is not acknowledged"
    }
    for client in redisClients { if let problem = client.recoveryProblem(self) { return problem } }
    return clientRecoveryProblem() ?? presenceRecoveryProblem() ?? streamRecoveryProblem()
      ?? pusherRecoveryProblem() ?? receiver?.recoveryProblem(self) ?? database?.recoveryProblem
  }

  /// Cuts the power of all brokers, and checks that all members still have everything that was ever committed.
  private func checkNothingIsLost() throws {
    for broker in brokers { kill(broker, cuttingPower: true) }
    for broker in brokers { start(broker) }
    for reader in streamReaders { reader.startAnew(self) }
    try recover("after a power cut")
    if shards.contains(where: isStoppedByDamage) {
      // A shard can look stopped during an election. If it gets a leader after all, it must recover like the others.
      try wait(.seconds(15))
      try recover("after the last elections")
    }
    let stopped = shards.filter(isStoppedByDamage)
    for shard in shards {
      if stopped.contains(shard) {
        if let leader = leader(of: shard), !leader.status.isDamaged {
          throw CheckError(
            "\(leader.machine.name) serves shard \(shard), although a majority of its replicas is damaged")
        }
      } else if let committed = leader(of: shard)?.status.committed,
        committed.value < ledger.shards[shard].entries.count
      {
        throw CheckError(
          "shard \(shard) had \(ledger.shards[shard].entries.count) committed entries, and has only \(committed) after a power cut"
        )
      }
    }
    report.stoppedShards += stopped.count
    // The nodes must know what the simulator knows.
    try require(stopped.isEmpty ? 200 : 503, "GET", "/readyz/cluster")
    try checkSubscriberCounts()
    try outcasts?.checkAllAreOut(self)
    try lodgers?.checkAllAreOut(self)
    try moderator?.checkHistory(self)
    try splitter?.waitForPlans(self)
    network.conditions = NetworkConditions()
    try resumeEarlierCursors()
    guard !plan.hasShortRetention else { return }
    if stopped.isEmpty { try checkCurrentValues() }
    // All subscribers read everything again from the beginning.
    for subscriber in subscribers {
      try disconnect(subscriber)
      subscriber.startFromBeginning()
    }
    try recover("after everything was read again")
  }

  /// The subscriber of all topics, and another one, return with a cursor from before each split.
  private func resumeEarlierCursors() throws {
    for (number, positions) in ledger.earlierCursors.enumerated() {
      for subscriber in subscribers where [0, (number + 1) % subscribers.count].contains(subscriber.index) {
        try disconnect(subscriber)
        subscriber.start(at: positions, self)
        if let node = randomEdge { subscriber.connect(to: node, self) }
      }
      try recover("after subscribers returned to \(positions)")
    }
  }

  /// Checks that the count of each topic is the number of its confirmed Redis subscriptions.
  private func checkSubscriberCounts() throws {
    guard !redisClients.isEmpty, !shards.contains(where: isStoppedByDamage) else { return }
    // An edge may still be waiting to connect to a broker again.
    let deadline = now + .seconds(10)
    for topic in 0..<plan.topics {
      while case let (counted, expected) = (try subscriberCount(of: topic), redisSubscriptionCount(of: topic)),
        counted != expected
      {
        guard now < deadline else {
          throw CheckError("t\(topic) has \(expected) Redis subscriptions, but the cluster counts \(counted)")
        }
        try wait(.milliseconds(500))
      }
    }
  }

  /// Checks that each consumer is listed, and that an exact lag counts the messages after its cursor, apart from those
  /// that can have expired.
  private func checkLags() throws {
    guard !shards.contains(where: isStoppedByDamage) else { return }
    for consumer in consumers where consumer.progress.isOpen {
      // A will can be committed while the request is on its way.
      let before = ledger.topics
      guard let item = try list("/v1/consumers?name=consumer-\(consumer.index)").first else {
        throw CheckError("\(consumer) is not listed")
      }
      guard let lag = try item["lag"].map({ try ReceivedJSON.members(of: Bytes($0)) }), lag["exact"] == "true" else {
        continue
      }
      let cursor = try ReceivedJSON.cursor(item["cursor"] ?? "")
      func waiting(in topics: [Ledger.Topic]) -> [LedgerRecord] {
        topics.enumerated().flatMap { $1.records(after: ledger.offset(of: cursor.positions, inTopic: $0) ?? .zero) }
      }
      let least = plan.hasShortRetention ? 0 : waiting(in: before).count { $0.expiresAt == nil }
      let most = waiting(in: ledger.topics).count
      guard let messages = lag["messages"].flatMap({ Int($0) }), (least...most).contains(messages) else {
        throw CheckError(
          "\(least) to \(most) messages wait for \(consumer) after \(cursor.positions), but its lag is \(item["lag"] ?? "")"
        )
      }
    }
  }

  func list(_ target: String) throws -> [[String: String]] { try completePage(target).items }

  /// A page that names no shard or node as missing. One that has just returned is missing until gossip has spread that.
  func completePage(_ target: String) throws -> (items: [[String: String]], next: String?) {
    let deadline = now + .seconds(30)
    while true {
      let body = try require(200, "GET", target)
      guard let missing = try ReceivedJSON.members(of: body)["missing"] else { return try Self.page(body) }
      log("\(target) lacks \(missing)")
      guard now < deadline else { throw CheckError("\(target) lacks \(missing)") }
      try wait(.milliseconds(500))
    }
  }

  func subscriberCount(of topic: Int) throws -> Int {
    let body = try require(200, "GET", "/v1/subscribers?topic=t\(topic)")
    guard let count = try ReceivedJSON.members(of: body)["count"].flatMap({ Int($0) }) else {
      throw CheckError("\(body.text) has no count")
    }
    return count
  }

  func redisSubscriptionCount(of topic: Int) -> Int {
    redisClients.reduce(0) { $0 + $1.confirmedSubscriptions(to: topic) }
  }

  /// Checks that the current value of each topic is the one that was published last, unless that has expired.
  private func checkCurrentValues() throws {
    let body = try require(200, "GET", "/v1/events?topic=\(SimulationPlan.encode(plan.wildcard))&retained=true")
    let events = try ReceivedJSON.elements(of: ReceivedJSON.members(of: body)["events"] ?? "").map {
      try ReceivedJSON.members(of: $0)
    }
    let positions = try events.filter { $0["retained"] == "true" }.map {
      try ReceivedJSON.position($0["position"] ?? "")
    }
    try ledger.checkCurrentValues(positions)
  }
}
