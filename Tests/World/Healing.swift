internal import Core
internal import Feeds
internal import Raft
internal import Replica

/// Ends all faults, and checks that the cluster recovers by itself within a time limit.
extension SimulatedCluster {
  /// Enough for two elections, a repair, and the catch-up of all replicas and subscribers.
  private var recoveryTimeout: TimeSpan { .seconds(90) }

  func heal() throws(CheckError) {
    isHealing = true
    ledger.toleratesExpired = plan.clocksStartAhead != 0
    log("all faults end; the cluster must recover now")
    network.unblockAll()
    network.conditions.loss = 0
    for index in partitions.indices { partitions[index] = [] }
    for broker in brokers {
      broker.diskTimeTenths = 10
      broker.diskStalledUntil = now
      broker.clocks.error = 0
      broker.disk.isFull = false
      broker.disk.failsSync = false
      try resume(broker)
      if broker.replicas.contains(where: { $0.hasFailed }) { stop(broker, losesPower: true) }
      try start(broker)
    }
    for edge in edges {
      edge.clocks.error = 0
      edge.pausedUntil = edge.pausedUntil.map { min($0, now) }
      start(edge)
      wake(edge, at: now)
    }
    for subscriber in subscribers { subscriber.stalledUntil = now }
    for client in clients { client.stalledUntil = now }
    removeOneClient()
    removeOneMember()
    let start = now
    var deadline = now + recoveryTimeout
    // Publishing continues for 10 s, and must succeed.
    try run(until: now + .seconds(10))
    for publisher in publishers { publisher.isStopped = true }
    for consumer in consumers { consumer.isStopped = true }
    for writer in streamWriters { writer.isStopped = true }
    for client in clients { client.isStopped = true }
    var wrong = recoveryProblem()
    while let problem = wrong {
      guard now < deadline else {
        for broker in brokers {
          for host in broker.replicas { log("broker \(broker.index), \(host.query { $0.status.summary } ?? "a shard that is not running")") }
        }
        throw CheckError("the cluster did not recover within \(recoveryTimeout.milliseconds / 1000) s after the last fault: \(problem)")
      }
      let given = report.mqttDeliveries + ledger.checkedDeliveries
      try run(until: now + .milliseconds(200))
      // A subscriber that was disconnected for long receives many small pages. While messages are delivered, there is more time.
      if report.mqttDeliveries + ledger.checkedDeliveries > given { deadline = max(deadline, now + .seconds(30)) }
      wrong = recoveryProblem()
    }
    report.recoveryTime = max(report.recoveryTime, now - start)
    try checkNothingIsLost()
  }

  /// A reason why the cluster has not recovered yet, or nil if it has.
  private func recoveryProblem() -> String? {
    for shard in 0..<plan.shards where !isStoppedByDamage(shard) {
      guard let leader = brokers.first(where: { $0.replicas[shard].query { $0.status.isServing } == true }) else {
        return "shard \(shard) has no leader"
      }
      guard let status = leader.replicas[shard].query({ $0.status }) else { return "broker \(leader.index) is down" }
      guard !status.raft.membership.isJoint, status.raft.membership.learners.isEmpty else { return "shard \(shard) still changes its members" }
      guard status.raft.last == status.committed else { return "shard \(shard) has uncommitted entries" }
      for member in status.raft.membership.voters {
        let name = "broker \(SimulatedBroker.machine(of: member))"
        guard let other = broker(withID: member)?.replicas[shard].query({ $0.status }) else { return "\(name) is down, or its disk was replaced" }
        guard other.condition == .ok else { return "\(name), shard \(shard): the condition is \(other.condition)" }
        guard other.committed == status.committed else {
          return "\(name), shard \(shard): committed up to offset \(other.committed) of \(status.committed)"
        }
      }
      for subscriber in subscribers {
        guard subscriber.socket != nil else { return "subscriber \(subscriber.index) is not connected" }
        // A connection cannot be served if one of its subscriptions includes a stopped shard.
        guard !subscriber.topics.shards(of: plan).contains(where: isStoppedByDamage) else { continue }
        for subscription in subscriber.subscriptions {
          guard let missing = subscription.missing(in: shard, self) else { continue }
          return "subscriber \(subscriber.index), which resumes with \(subscription.resumeText), has not received message \(missing.message) at "
            + "offset \(missing.offset) of shard \(shard)"
        }
      }
    }
    for publisher in publishers where publisher.isWaiting && !isStoppedByDamage(plan.shard(ofTopic: publisher.topic)) {
      return "publisher \(publisher.index) waits for a reply"
    }
    return clientRecoveryProblem() ?? presenceRecoveryProblem() ?? streamRecoveryProblem()
  }

  /// Checks that the current value of each topic is the one that was published last, unless that has expired.
  private func checkCurrentValues() throws(CheckError) {
    for shard in 0..<plan.shards {
      guard let leader = brokers.first(where: { $0.replicas[shard].query { $0.status.isServing } == true }) else { continue }
      let request = ShardRequest(edge: EdgeReactorID(0), ticket: .none, .read(ReadRequest(filters: [wildcard], start: .current, maximumBytes: .max)))
      leader.replicas[shard].process?.replica.receive(request, at: leader.monotonicTime(now), wall: leader.wallTime(now, shard), into: &output)
      var found: [Offset] = []
      for case .read(let reply) in output.replies.map(\.reply) {
        guard case .success(let page) = reply.result else { continue }
        for piece in page.pieces {
          piece.withUnsafeBytes { memory in for record in RecordSequence(trusting: memory) { found.append(record.offset) } }
        }
      }
      try processOutput(of: leader, shard)
      try ledger.checkCurrentValues(found, shard: shard)
    }
  }

  /// Cuts the power of all brokers, and checks that all members still have everything that was ever committed.
  private func checkNothingIsLost() throws(CheckError) {
    for broker in brokers { stop(broker, losesPower: true) }
    for broker in brokers { try start(broker) }
    for reader in streamReaders { reader.startAnew(self) }
    var deadline = now + recoveryTimeout
    while now < deadline, recoveryProblem() != nil { try run(until: now + .milliseconds(200)) }
    if let wrong = recoveryProblem() {
      throw CheckError("the cluster did not recover within \(recoveryTimeout.milliseconds / 1000) s after a power cut: \(wrong)")
    }
    try checkStoppedShards()
    for shard in 0..<plan.shards where !isStoppedByDamage(shard) {
      let committed = brokers.compactMap { $0.replicas[shard].query { $0.committed } }.max() ?? .zero
      guard committed.value >= UInt64(ledger.shards[shard].entries.count) else {
        throw CheckError("shard \(shard) had \(ledger.shards[shard].entries.count) committed entries, and has only \(committed) after a power cut")
      }
    }
    guard !plan.hasShortRetention else { return }
    try checkCurrentValues()
    // All subscribers read everything again from the beginning, over a reliable network.
    network.conditions = NetworkConditions()
    for subscriber in subscribers {
      try disconnect(subscriber)
      subscriber.startFromBeginning()
    }
    deadline = now + recoveryTimeout
    while now < deadline, recoveryProblem() != nil {
      let given = ledger.checkedDeliveries
      try run(until: now + .milliseconds(200))
      if ledger.checkedDeliveries > given { deadline = max(deadline, now + .seconds(30)) }
    }
    if let wrong = recoveryProblem() { throw CheckError("not everything could be read again after a power cut: \(wrong)") }
  }
}
