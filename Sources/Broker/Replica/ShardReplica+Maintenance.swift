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

  /// Takes the shard's part of the memory of the smallest broker. A leader accepts only what every broker can load.
  public func use(memoryBytes: Int) { memory = ShardMemory(bytes: memoryBytes, shards: store.map.count) }

  /// Sets the work that the next ticks may begin.
  public func allow(_ allowance: MaintenanceAllowance) { maintenance.allowance = allowance }

  public var isErasing: Bool { isParticipating && maintenance.isErasing }
  /// See `MaintenanceAllowance.firstUndivided`.
  public var firstUndivided: Offset? {
    isParticipating && !store.isBackfilling ? maintenance.eraser.firstUndivided : nil
  }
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
    // A shard whose disks take no entry cannot wait for the one that would free them.
    let isStuck = space.blocksCommits(store, group)
    let hasTrimmed = maintenance.run(
      &group, diskLevel: space.disk.level, at: clock, wall: wall,
      keepFrom: { [store] in isStuck ? store.oldestNeeded(at: wall) : store.state.oldestNeeded }, into: &output)
    guard isServing, store.log.isAccepting else { return }
    tickRetention(wall: wall, into: &output)
    if hasTrimmed { runUpkeep(wall: wall, into: &output) }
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
    if let command = maintenance.eraseCommand(isSpaceNeeded: space.isNeeded, at: clock, wall: wall) {
      commandBatch.add(command)
      appendCommands(wall: wall, into: &output)
    }
    if state.keys.publisherCount >= Self.fewKeys, appendRefusal == nil { proposeMemoryLimit() }
    if commandBatch.isEmpty, appendRefusal == nil, let command = maintenance.sweepCommand(at: clock, wall: wall) {
      propose(sweep: command, wall: wall, into: &output)
    }
    refreshSettingsInLog(wall: wall, into: &output)
    if maintenance.needsEmptyEntry(at: clock), appendRefusal == nil {
      appendNonMessage(.noOp, body: ByteBuffer(), [], wall: wall, into: &output)
    }
    admission.writers.fade(beyond: store.rules.totalBytes)
  }

  /// So few idempotency keys fit into any memory, and the log needs no entry for the limit.
  private static var fewKeys: Int { 1000 }
}
