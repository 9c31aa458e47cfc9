public import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Splitting, see docs/internals/splitting.md.
///
/// ```
///   the leader appends the split ─▶ committed: each replica keeps its half, and continues
///                                     └─▶ beginBirth ─▶ the broker creates the child's files ─▶ endBirth
/// ```
extension ShardReplica {
  /// Uses this map, unless it knows a newer one.
  public func learn(_ map: ShardMap) {
    if map.version > store.map.version { store.map = map }
  }

  func learnMapOfLog(into output: inout ReplicaOutput) {
    if let map = state.half?.map { announce(map, into: &output) }
  }

  private func announce(_ map: ShardMap, into output: inout ReplicaOutput) {
    guard map.version > store.map.version else { return }
    learn(map)
    output.facts.append(.mapLearned(map))
  }

  /// Until it is applied, the leader appends nothing, because it would store the child's topics.
  var hasUnappliedSplit: Bool { store.pendingSplits > 0 }

  /// Whether the state lacks committed entries, because it is being divided.
  var isDividing: Bool { store.births.division != nil }

  /// Whether this shard has a child that is not complete. No replica may be removed then, because the child needs it.
  public var isSplitting: Bool {
    hasUnappliedSplit || (!store.map.isComplete && store.map.splits.last?.parent == settings.shard)
  }

  func tickSplit(into output: inout ReplicaOutput) {
    if store.isBackfilling { store.births.mapWhileCopying = store.map }
    // A leader serves once a majority has its log.
    if isServing, !store.map.hasCompleted(settings.shard) { announce(store.map.completed(), into: &output) }
    if isServing { allowNextSplit() }
    splitIfDue(into: &output)
  }

  /// As the leader: appends the next split of the plan, if it is one of this shard.
  func splitIfDue(into output: inout ReplicaOutput) {
    guard isServing, var split = store.cluster.nextSplit(after: store.map), split.parent == settings.shard, maySplit
    else { return }
    appendCommands(wall: features.time, into: &output)
    guard appendRefusal == nil else { return }
    split.offset = store.log.next
    var entry = CommandEntry()
    do {
      let command = ShardCommand.split(ShardSplit(map: try store.map.adding(split)))
      if let refusal = entry.add(command, for: state.tables) { throw refusal }
    } catch {
      return fail("the planned split does not continue the map: \(error)", into: &output)
    }
    appendNonMessage(.command, body: entry.body, [], isSplit: true, wall: features.time, into: &output)
  }

  /// The child starts with the parent's members, and a majority of them needs space for its files.
  private var maySplit: Bool {
    appendRefusal == nil && space.refusal(from: .low) == nil && !group.membership.isJoint && group.isMembershipCommitted
  }

  func splitApplied(_ child: UnbornChild, into output: inout ReplicaOutput) {
    store.births.children.append(child)
    learnMapOfLog(into: &output)
    endEpochIfSplit(into: &output)
  }

  // MARK: Birth

  public var hasUnbornChild: Bool { !store.births.isEmpty }

  /// While this is true, the log must be neither replaced nor deleted. It can be one of the child's few copies.
  public var isLogNeededForBirth: Bool {
    store.births.isInProgress || ((hasUnbornChild || isDividing) && isParticipating)
  }

  /// Nil if the replica has stopped.
  public var birthProspect: BirthProspect? {
    guard isParticipating else { return nil }
    let first = hasUnbornChild ? store.births.children[0].split.child.index : store.state.half?.map.count ?? 0
    return BirthProspect(firstChild: first, hasSplit: hasUnbornChild || hasUnappliedSplit)
  }

  /// Returns the next child whose files can be created now. Call `endBirth` afterwards.
  public func beginBirth(at now: Instant) -> Birth? {
    guard isParticipating, !maintenance.isClosing, !store.births.isInProgress, let child = store.births.children.first
    else { return nil }
    let outline = group.logMetadata(at: child.split.offset)
    guard outline.membership.contains(settings.node), !prefersCopy(after: child.split) else {
      removeFirstChild()
      return nil
    }
    guard store.births.retry.isDue(at: now), let log = store.log.inheritance(upTo: child.split.offset) else {
      return nil
    }
    store.births.isInProgress = true
    return Birth(
      unborn: child, outline: outline, log: log, map: store.map, settings: store.cluster,
      campaigns: group.role == .leader)
  }

  /// Whether the broker should get the child from its leader instead.
  private func prefersCopy(after split: ShardSplit) -> Bool {
    guard store.map.hasCompleted(split.child) else { return false }
    let hasFailed = store.births.retry.dueAt != nil
    let mayLackMessages = store.births.mapWhileCopying?.hasCompleted(split.child) == true
    // The segment can have continued after a crash, if the birth was skipped before.
    let endsSegment = store.log.extent(holding: split.offset).offsets.upperBound == split.offset
    return hasFailed || mayLackMessages || !endsSegment || store.log.isFull
  }

  /// A birth that has failed is repeated.
  public func endBirth(hasFailed: Bool, at now: Instant) {
    store.births.isInProgress = false
    if hasFailed { store.births.retry.failed(at: now) } else { removeFirstChild() }
  }

  private func removeFirstChild() {
    store.discard(store.births.children.removeFirst())
    store.births.retry.succeeded()
    // Then the next start need not divide the state again.
    store.snapshots.isWanted = true
  }

  /// Call this for a replica that was just born, before its first message.
  public func beginAfterBirth(campaigns: Bool, at now: Instant) { group.beginAfterSplit(campaigns: campaigns, at: now) }
}
