public import Core
internal import FeatureKit
public import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Runs the regular work, and appends the entries that it needs.
extension ShardReplica {
  /// The state of the broker's disk. The owner keeps it up to date.
  public var diskSpace: DiskSpace {
    get { space.disk }
    set { space.disk = newValue }
  }

  /// What the shard may keep in memory on each of its brokers.
  var memory: ShardMemory {
    get { admission.gate.memory }
    set { admission.gate.memory = newValue }
  }

  /// Sets the work that the next ticks may begin.
  public func allow(_ allowance: MaintenanceAllowance) { maintenance.allowance = allowance }

  public var isErasing: Bool { isParticipating && maintenance.eraser.isErasing }
  public var isEncodingSnapshot: Bool { store.snapshots.isEncoding }

  /// Ask for it at the end of each turn.
  public func removeBackgroundWork() -> [any BackgroundWork] { exchange(&store.backgroundWork, with: []) }

  /// Continues with the result of work that has run. A snapshot waits for the next tick.
  public func finish(_ work: any BackgroundWork, at now: Instant, into output: inout ReplicaOutput) {
    clock = now
    work.markDone()
    if isDividing, isParticipating {
      commit(upTo: group.committed, into: &output)
      processConsensus(into: &output)
    }
    installDecodedSnapshot(into: &output)
    processEvents(into: &output)
  }

  /// Starts the orderly shutdown. The replica accepts no more requests, waits for everything that was appended, and
  /// writes a last snapshot. Keep calling `tick`. The fact `closed` reports the end.
  public func close(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    guard !maintenance.isClosing else { return }
    endTurn(at: now, wall: wall, into: &output)
    maintenance.isClosing = true
    runMaintenance(wall: shardTime(of: wall), into: &output)
    processEvents(into: &output)
  }

  func tickSpace(into output: inout ReplicaOutput) {
    guard space.tick(store, at: clock, into: &output), isParticipating else { return }
    if space.assess(store, group, leadsOthers: isServing && !isOnlyReplica, at: clock, into: &output),
      !maintenance.isClosing
    {
      _ = group.transferLeadership(to: space.successor, at: clock, into: &consensus)
    }
  }

  func runMaintenance(wall: WallTime, into output: inout ReplicaOutput) {
    if failure == nil { repair.saveDivergenceIfDue(at: clock, into: &output.disk) }
    guard isParticipating else { return maintenance.finishClosing(into: &output) }
    let expiry = maintenance.allowance.mayTrim ? expiryTime(wall) : nil
    let hasTrimmed = maintenance.run(&group, diskLevel: space.disk.level, at: clock, expiringAt: expiry, into: &output)
    guard isServing, store.log.isAccepting else { return }
    if hasTrimmed { runUpkeep(wall: wall, into: &output) }
    if hasTrimmed || maintenance.hasMoreExpiredTopics { deleteExpiredTopics(wall: wall) }
    if hasTrimmed { featureHost.announce(.maintenance) }
    if let changes = features.changes.take() { publish(changes, from: EdgeReactorID(0), wall: wall, into: &output) }
    if !maintenance.hasProposedSweep, let command = store.state.unfinishedCommand, appendRefusal == nil {
      propose(sweep: command, wall: wall, into: &output)
    }
  }

  private func propose(sweep command: ShardCommand, wall: WallTime, into output: inout ReplicaOutput) {
    maintenance.hasProposedSweep = true
    commandBatch.add(command) { [unowned self] _ in maintenance.hasProposedSweep = false }
    appendCommands(wall: wall, into: &output)
  }

  /// As the leader, about once a second.
  private func runUpkeep(wall: WallTime, into output: inout ReplicaOutput) {
    allowErasing(wall: wall, into: &output)
    if state.keys.publisherCount >= Self.fewKeys, appendRefusal == nil { proposeMemoryLimit() }
    if commandBatch.isEmpty, appendRefusal == nil, let command = maintenance.sweepCommand(at: clock, wall: wall) {
      propose(sweep: command, wall: wall, into: &output)
    }
    tellFollowersSettings(wall: wall, into: &output)
    if maintenance.needsEmptyEntry(at: wall, hasFollowers: !isOnlyReplica) {
      appendNonMessage(.noOp, body: ByteBuffer(), [], wall: wall, into: &output)
    }
    admission.writers.fade(beyond: store.retention.bytes)
  }

  /// So few idempotency keys fit into any memory, and the log needs no entry for the limit.
  private static var fewKeys: Int { 1000 }

  /// How many topics are examined at a time, to find those that have expired.
  static var examinedTopics: Int { 10_000 }
  /// How many of them are deleted in one tick.
  private static var deletedTopics: Int { 500 }

  /// Deletes the topics that were not used for as long as their `TopicTimeToLive`, so that their disk space is
  /// released.
  private func deleteExpiredTopics(wall: WallTime) {
    maintenance.hasMoreExpiredTopics = false
    guard !store.cluster.timesToLive.isEmpty, !maintenance.isClosing else { return }
    let expired = state.expiredTopics(examining: Self.examinedTopics, atMost: Self.deletedTopics) {
      [rules = store.cluster.timesToLive, gate = admission.gate] topic, time in
      rules.isExpired(topic, lastUsed: time, at: wall) && !gate.hasRecords(of: topic)
    }
    maintenance.hasMoreExpiredTopics = expired.count == Self.deletedTopics && appendRefusal == nil
    var change = ByteBuffer()
    TopicChange(.delete).encode(into: &change)
    let deletion = change.freeze()
    for topic in expired { featureHost.append(change: deletion, to: topic) }
  }

  private func allowErasing(wall: WallTime, into output: inout ReplicaOutput) {
    let eraser = maintenance.eraser
    guard eraser.mayRequest(at: clock) else { return }
    if eraser.needsEmptyEntry, appendRefusal == nil {
      eraser.emptyEntryAppended(at: clock)
      appendNonMessage(.noOp, body: ByteBuffer(), [], wall: wall, into: &output)
    }
    func isReplicated(_ offset: Offset) -> Bool {
      space.isOnAllWritableDisks(offset, of: group, durable: store.log.durable)
    }
    guard
      let command = eraser.request(
        settings, isSpaceNeeded: space.isNeeded, at: clock, wall: wall, isReplicated: isReplicated)
    else { return }
    commandBatch.add(command)
    appendCommands(wall: wall, into: &output)
  }
}
