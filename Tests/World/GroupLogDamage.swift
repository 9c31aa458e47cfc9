internal import Core
internal import GroupLogs

/// Damages the group log of a broker, which contains its newest writes for all shards. This happens at a random moment, or at the
/// worst one.
extension SimulatedCluster {
  func damageGroupLog() -> Bool {
    guard !plan.damageableBrokers.isEmpty else { return false }
    let broker = brokers[plan.damageableBrokers[random.below(plan.damageableBrokers.count)]]
    guard allowDamage(to: broker) else { return false }
    if plan.damagesLastRounds || random.below(2) == 0, partitions.allSatisfy(\.isEmpty) { return isolateOneAndCutPower(damaging: broker) }
    if broker.isUp {
      stop(broker, losesPower: random.below(2) == 0)
      queue.add(.brokerStarts, at: now + randomFaultDuration, target: broker.index)
    }
    return corruptGroupLog(of: broker)
  }

  private func corruptGroupLog(of broker: SimulatedBroker) -> Bool {
    let isDone =
      switch plan.damagesLastRounds ? 5 : random.below(6) {
      case 0: broker.disk.logFiles.deleteOne(&random) { $0 == .log(0) }
      case 1: broker.disk.logFiles.truncateOne(&random) { $0 == .log(0) }
      // Damage to the mark alone does no harm.
      case 2: broker.disk.logFiles.flipBit(&random) { $0 == .mark(0) }
      case 3: broker.disk.logFiles.flipBit(&random) { $0 == .log(0) }
      // This damages the newest writes.
      default: broker.disk.logFiles.flipBit(&random, ofLast: 1024) { $0 == .log(0) }
      }
    log("broker \(broker.index): \(isDone ? "the group log is damaged" : "there is no group log to damage")")
    return isDone
  }

  /// Isolates another broker for a while, so that the rest acknowledges messages without it. Then the rest loses power.
  private func isolateOneAndCutPower(damaging broker: SimulatedBroker) -> Bool {
    let others = brokers.indices.filter { $0 != broker.index }
    let lagging = others[random.below(others.count)]
    let span = TimeSpan.milliseconds(500 + random.below(4000))
    block(
      others.filter { $0 != lagging }.flatMap { [($0, lagging), (lagging, $0)] } + [(broker.index, lagging), (lagging, broker.index)],
      "broker \(lagging) is isolated and lags behind", for: span)
    queue.add(.powerFails, at: now + span, target: broker.index, slot: lagging)
    return true
  }

  /// The broker with the damaged log restarts first, while only the lagging one is running. Half of the time it loses power once more.
  /// The others restart 4 to 8 s later.
  func powerFails(_ event: Event) {
    guard !isHealing else { return }
    let damaged = brokers[Int(event.target)]
    for broker in brokers where broker.index != Int(event.slot) {
      stop(broker, losesPower: true)
      let isFirst = broker === damaged
      queue.add(.brokerStarts, at: now + .milliseconds(isFirst ? 100 : 4000 + random.below(4000)), target: broker.index)
    }
    _ = corruptGroupLog(of: damaged)
    if random.below(2) == 0 { queue.add(.brokerStarts, at: now + .milliseconds(300 + random.below(1000)), target: damaged.index, slot: 1) }
  }
}
