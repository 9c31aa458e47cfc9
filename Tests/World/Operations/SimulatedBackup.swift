internal import Core

/// Copies of all data directories, made while all brokers were stopped, and the state of the clients at that time.
struct SimulatedBackup {
  struct Machine {
    let node: NodeID
    let disk: SimulatedDisk
    let isCreated: [Bool]
  }

  let machines: [Machine]
  let ledger: Ledger
  let subscriptions: [[SubscriptionProgress]]
  let consumers: [SimulatedConsumer.Progress]
  let streamWriters: [SimulatedStreamWriter.Progress]
}

extension SimulatedCluster {
  /// Copies all data directories. All brokers must have been stopped in order.
  func createBackup() {
    log("the operator copies all data directories")
    simulatedOperator.backup = SimulatedBackup(
      machines: brokers.map { SimulatedBackup.Machine(node: $0.node, disk: $0.disk.copy(), isCreated: $0.replicas.map(\.isCreated)) }, ledger: ledger,
      subscriptions: subscribers.map(\.subscriptions), consumers: consumers.map(\.progress),
      streamWriters: streamWriters.map(\.progress))
  }

  /// Restores all data directories. Everything that was published since the backup is lost, so the clients return to their state at that
  /// time, too.
  func restore(_ backup: SimulatedBackup) {
    log("the operator restores all data directories")
    // The clients are stopped, too. Otherwise they would apply what they received after the backup.
    for subscriber in subscribers { subscriber.socket = nil }
    for consumer in consumers { consumer.socket = nil }
    for member in members { member.connectionEnded(self) }
    for socket in sockets.values { socket.isOpenAtClient = false }
    for publisher in publishers { publisher.connectionEnded(self) }
    for edge in edges { stop(edge) }
    sockets.removeAll()
    // The connections were closed with the processes.
    dropMessagesInFlight()
    for (broker, machine) in zip(brokers, backup.machines) { broker.restore(from: machine) }
    ledger = backup.ledger
    ledger.extendExpiry(by: now - ledger.currentTime)
    for (subscriber, subscriptions) in zip(subscribers, backup.subscriptions) { subscriber.subscriptions = subscriptions }
    for (consumer, progress) in zip(consumers, backup.consumers) {
      consumer.connectionEnded(self)
      consumer.progress = progress
    }
    for (writer, progress) in zip(streamWriters, backup.streamWriters) { writer.restore(progress, self) }
    for reader in streamReaders { reader.startAnew(self) }
    for edge in edges { start(edge) }
    simulatedOperator.restores += 1
  }
}
