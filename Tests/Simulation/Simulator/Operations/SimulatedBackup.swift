internal import Core

/// Copies of all data directories, made while all brokers were stopped, and the state of the clients at that time.
struct SimulatedBackup {
  let disks: [SimulatedDisk]
  let ledger: Ledger
  let retentionCheck: RetentionCheck
  let subscriptions: [[SubscriptionProgress]]
  let consumers: [SimulatedConsumer.Progress]
  let streamWriters: [SimulatedStreamWriter.Progress]
  let receiver: SimulatedReceiver.Progress?
}

extension SimulatedCluster {
  /// Copies all data directories. All nodes must have been stopped.
  func makeBackup() -> SimulatedBackup {
    log("the operator copies all data directories")
    return SimulatedBackup(
      disks: brokers.map { $0.disk.copy() }, ledger: ledger, retentionCheck: retentionCheck,
      subscriptions: subscribers.map(\.subscriptions), consumers: consumers.map(\.progress),
      streamWriters: streamWriters.map(\.progress), receiver: receiver?.progress)
  }

  /// Restores all data directories. Everything that was published since the backup is lost, so the clients return to
  /// their state at that time, too.
  func restore(_ backup: SimulatedBackup) {
    log("the operator restores all data directories")
    // The clients are stopped, too. Otherwise they would apply what they received after the backup.
    for subscriber in subscribers { subscriber.socket.take()?.close() }
    for consumer in consumers { consumer.socket.take()?.close() }
    for member in members { member.socket.take()?.close() }
    for writer in streamWriters { writer.socket.take()?.close() }
    for publisher in publishers {
      publisher.socket?.close()
      publisher.connectionEnded(self)
    }
    for (broker, disk) in zip(brokers, backup.disks) { broker.disk = disk.copy() }
    retentionCheck = backup.retentionCheck
    ledger = backup.ledger
    ledger.extendExpiry(by: now - ledger.currentTime)
    for (subscriber, subscriptions) in zip(subscribers, backup.subscriptions) {
      subscriber.subscriptions = subscriptions
    }
    for (consumer, progress) in zip(consumers, backup.consumers) {
      consumer.connectionEnded(self)
      consumer.progress = progress
    }
    for (writer, progress) in zip(streamWriters, backup.streamWriters) { writer.restore(progress, self) }
    for reader in streamReaders { reader.startAnew(self) }
    if let progress = backup.receiver { receiver?.progress = progress }
    report.restores += 1
  }
}
