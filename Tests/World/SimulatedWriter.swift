internal import Core
internal import GroupLogs
internal import Journal
internal import Replica

/// The journal thread of a broker. Batches that arrive while a round is written form the next round.
final class SimulatedWriter {
  fileprivate var commits: GroupCommit<SimulatedDisk>?
  /// The batches of the next round, in order.
  fileprivate var pending: [(shard: Int, batches: [DiskBatch])] = []
  /// The batches that are being written.
  fileprivate var round: [(shard: Int, batches: [DiskBatch])] = []
  /// The number of rounds. If it has changed, the thread is not idle any longer.
  fileprivate var roundNumber: Int32 = 0

  func attach(_ shard: Int, _ directory: SimulatedDirectory) {
    commits?.attach(ShardWriter(disk: directory, shard: ShardID(shard), key: JournalKey(group: 0, journal: shard)))
  }
}

extension SimulatedCluster {
  private var groupLogSettings: GroupLogSettings {
    var settings = GroupLogSettings()
    settings.length = plan.groupLogBytes
    settings.checkpointAfter = plan.checkpointAfter
    return settings
  }

  /// Replays the group log, as a node does before it opens its shards. Returns false if that fails.
  func openGroupLog(_ broker: SimulatedBroker) throws(CheckError) -> Bool {
    let finding: GroupLogReplayResult
    do throws(GroupLogError) {
      finding = try GroupLogReplay.run(broker.disk)
    } catch {
      log("broker \(broker.index) cannot start: \(error)")
      for host in broker.replicas { host.hasFailed = true }
      return false
    }
    for damaged in finding.damaged { log("broker \(broker.index): \(damaged.name) is damaged: \(damaged.damage)") }
    report.replayedRounds += finding.rounds
    for shard in finding.inDoubt.sorted() {
      guard broker.mayBeDamaged(in: plan) else {
        throw CheckError("broker \(broker.index) reports that shard \(shard) is in doubt, but no fault has damaged its disk")
      }
      report.shardsInDoubt += 1
      broker.replicas[shard.index].isDamaged = true
    }
    broker.writer.commits = GroupCommit(syncs: true, files: broker.disk, settings: groupLogSettings)
    return true
  }

  func submit(_ batches: [DiskBatch], _ broker: SimulatedBroker, _ shard: Int) {
    for batch in batches where batch.resetsLog { broker.replicas[shard].logResets.append(batch.ticket) }
    broker.writer.pending.append((shard, batches))
    if broker.writer.round.isEmpty { beginRound(broker) }
  }

  private func beginRound(_ broker: SimulatedBroker) {
    let writer = broker.writer
    guard !writer.pending.isEmpty else {
      // Without work, it waits as long as the real writer thread.
      guard let idleTime = writer.commits?.idleAfter else { return }
      return queue.add(.diskIdle, at: now + idleTime, target: broker.index, slot: Int(writer.roundNumber))
    }
    swap(&writer.round, &writer.pending)
    writer.roundNumber += 1
    let microseconds = (200 + random.below(600)) * broker.diskTimeTenths / 10
    queue.add(
      .diskDone, at: max(now, broker.diskStalledUntil) + TimeSpan(nanoseconds: Int64(microseconds) * 1000), target: broker.index,
      slot: Int(broker.incarnation))
  }

  private func executeRound(_ broker: SimulatedBroker) {
    for (shard, batches) in broker.writer.round {
      for batch in batches { broker.writer.commits?.execute(batch, for: JournalKey(group: 0, journal: shard)) }
    }
    broker.writer.commits?.finishRound(at: broker.monotonicTime(now))
    broker.writer.round.removeAll(keepingCapacity: true)
  }

  func diskDone(_ event: Event) throws(CheckError) {
    let broker = brokers[Int(event.target)]
    guard broker.isUp, broker.incarnation == event.slot else { return }
    executeRound(broker)
    var results: [DiskBatchResult] = []
    broker.writer.commits?.drainResults { results += $0.results }
    for result in results { try handle(result, broker) }
    if broker.writer.round.isEmpty { beginRound(broker) }
  }

  private func handle(_ result: DiskBatchResult, _ broker: SimulatedBroker) throws(CheckError) {
    let host = broker.replicas[result.journal]
    let isRestart = host.logResets.first == result.ticket
    if isRestart { host.logResets.removeFirst() }
    if let error = result.error {
      // If the disk fails during a reset of the log, the files contain neither the old log nor the new one.
      if isRestart { host.isDamaged = true }
      host.process?.replica.failed(result.ticket, error, at: broker.monotonicTime(now), into: &output)
    } else {
      host.process?.replica.completed(result.ticket, at: broker.monotonicTime(now), into: &output)
    }
    try processOutput(of: broker, result.journal)
  }

  func diskIdle(_ event: Event) {
    let broker = brokers[Int(event.target)]
    guard broker.isUp, broker.writer.roundNumber == event.slot, broker.writer.round.isEmpty else { return }
    broker.writer.commits?.handleIdle()
    beginRound(broker)
  }

  /// Stops the writer with its process. An orderly stop finishes the current round. Otherwise the round may be written only in part.
  func stopWriter(_ broker: SimulatedBroker, losesPower: Bool, isOrderly: Bool) {
    let writer = broker.writer
    if isOrderly {
      executeRound(broker)
      writer.commits?.stop()
    } else if !broker.disk.isOff, writer.commits != nil {
      let operations = writer.round.reduce(4) { $0 + $1.batches.reduce(0) { $0 + 2 * $1.operations.count } }
      broker.disk.scheduleStop(after: random.below(operations), seed: random.next())
      executeRound(broker)
    }
    writer.commits = nil
    writer.round.removeAll()
    writer.pending.removeAll()
    writer.roundNumber += 1
    broker.disk.restart(afterPowerLoss: losesPower, &random)
  }
}

extension DiskBatch {
  /// Whether the batch resets the log. Only a reset writes the term and vote together with other files.
  fileprivate var resetsLog: Bool {
    operations.count > 1 && operations.contains { if case .replace(.hardState, _, _) = $0 { true } else { false } }
  }
}
