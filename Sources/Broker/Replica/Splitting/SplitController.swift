public import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Carries out the split of a shard on one replica. docs/internals/splitting.md describes the whole design.
///
/// Moving topics to another log would give their messages new offsets, and break every cursor that a client has stored.
/// Two Raft groups would also have to agree on the moment of the move. So a split is a single entry in the parent's
/// log. All replicas have the same log and state at that entry, so each one creates its replica of the child from its
/// own files, and nothing crosses the network. This step is called the *birth*. Both shards continue at the next
/// offset.
///
/// ```
///   the leader appends the split ─▶ committed: each replica keeps its half, and continues
///                                     └─▶ beginBirth ─▶ the broker creates the child's files ─▶ endBirth
/// ```
///
/// The parent does not wait for the birth, because a slow disk would then stop both shards. Until the birth, the
/// child's messages exist only in the parent's log. So the parent leaves that log unchanged and takes no snapshot.
/// After a crash, it replays the split and starts the birth again.
public final class SplitController {
  private let store: ReplicaStore
  private let role: ReplicaRole
  private let service: ShardService

  init(_ role: ReplicaRole, _ service: ShardService) {
    store = role.store
    self.role = role
    self.service = service
  }

  /// Uses this map, unless it knows a newer one.
  func learn(_ map: ShardMap) {
    if map.version > store.map.version { store.map = map }
  }

  func learnMapOfLog(into output: inout ReplicaOutput) {
    if let map = store.state.half?.map { announce(map, into: &output) }
  }

  private func announce(_ map: ShardMap, into output: inout ReplicaOutput) {
    guard map.version > store.map.version else { return }
    learn(map)
    output.facts.append(.mapLearned(map))
  }

  /// Whether this shard has a child that is not complete. No replica may be removed then, because the child needs it.
  public var isSplitting: Bool {
    store.hasUnappliedSplit || (!store.map.isComplete && store.map.splits.last?.parent == store.shard)
  }

  func tick(into output: inout ReplicaOutput) {
    if store.isBackfilling { store.births.mapWhileCopying = store.map }
    // If this shard is the newest child and serves, a majority has its log. That completes the split.
    if role.isServing, !store.map.hasCompleted(store.shard) { announce(store.map.completed(), into: &output) }
    if role.isServing { service.cluster.allowNextSplit() }
    splitIfDue(into: &output)
  }

  /// As the leader: appends the next split of the plan, if it is one of this shard.
  private func splitIfDue(into output: inout ReplicaOutput) {
    guard role.isServing, var split = store.cluster.nextSplit(after: store.map), split.parent == store.shard, maySplit
    else { return }
    service.writer.appendCommands(into: &output)
    guard role.appendRefusal == nil else { return }
    split.offset = store.log.next
    var entry = CommandEntry()
    do {
      let command = ShardCommand.split(ShardSplit(map: try store.map.adding(split)))
      if let refusal = entry.add(command, for: store.state.tables) { throw refusal }
    } catch {
      return service.fail("the planned split does not continue the map: \(error)", into: &output)
    }
    service.writer.appendSplit(entry.body, into: &output)
    precondition(store.lastAppended == split.offset, "no replica can apply a split that names another offset")
  }

  /// The child starts with the parent's members, and a majority of them needs space for its files.
  private var maySplit: Bool {
    role.appendRefusal == nil && role.space.refusal(from: .low) == nil && !role.group.membership.isJoint
      && role.group.isMembershipCommitted
  }

  func splitApplied(_ child: UnbornChild, into output: inout ReplicaOutput) {
    precondition(store.committed == child.split.offset, "parent and child must continue at the same offset")
    store.births.children.append(child)
    learnMapOfLog(into: &output)
    service.endEpochIfSplit(into: &output)
  }

  // MARK: Birth

  public var hasUnbornChild: Bool { !store.births.isEmpty }

  /// While this is true, the log must be neither replaced nor deleted. It can be one of the child's few copies.
  public var isLogNeededForBirth: Bool {
    store.births.isInProgress || ((hasUnbornChild || store.isDividing) && role.isParticipating)
  }

  /// Nil if the replica has stopped.
  public var birthProspect: BirthProspect? {
    guard role.isParticipating else { return nil }
    let first = hasUnbornChild ? store.births.children[0].split.child.index : store.state.half?.map.count ?? 0
    return BirthProspect(firstChild: first, hasSplit: hasUnbornChild || store.hasUnappliedSplit)
  }

  /// Returns the next child whose files can be created now. Call `endBirth` afterwards.
  public func beginBirth(at now: Instant) -> Birth? {
    guard role.isParticipating, !store.isClosing, !store.births.isInProgress, let child = store.births.children.first
    else { return nil }
    let outline = role.group.logMetadata(at: child.split.offset)
    guard outline.membership.contains(role.node), !prefersCopy(after: child.split) else {
      removeFirstChild()
      return nil
    }
    guard store.births.children[0].finishComputing() else { return nil }
    guard store.births.retry.isDue(at: now), let log = store.log.inheritance(upTo: child.split.offset) else {
      return nil
    }
    store.births.isInProgress = true
    return Birth(
      unborn: store.births.children[0], outline: outline, log: log, map: store.map, settings: store.cluster,
      campaigns: role.group.role == .leader)
  }

  /// Whether the broker should get the child from its leader instead.
  private func prefersCopy(after split: ShardSplit) -> Bool {
    guard store.map.hasCompleted(split.child) else { return false }
    let hasFailed = store.births.retry.dueAt != nil
    let mayLackMessages = store.births.mapWhileCopying?.hasCompleted(split.child) == true
    // The child links whole files. If an earlier run skipped the birth and crashed, later entries of the parent can
    // follow the split in the same file.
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
    // Without a snapshot after the split, the next start would replay it and divide the state again.
    store.snapshots.isWanted = true
  }

  /// Call this for a replica that was just born, before its first message.
  public func beginAfterBirth(campaigns: Bool, at now: Instant) {
    role.group.beginAfterSplit(campaigns: campaigns, at: now)
  }
}
