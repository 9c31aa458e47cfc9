internal import Core
internal import Disks
internal import Hosting
internal import Raft
internal import Replica
internal import Synchronization

/// Creates the replica of a new shard from the local replica of its parent, after a split. This is called a *birth*.
///
/// The `folders` thread does the work. The same thread creates empty replicas, so the two ways of creating a replica
/// cannot race, and only one of them succeeds.
///
/// ```
///   parent's loop ─▶ link the segments ─▶ write a snapshot ─▶ open ─▶ hold ─▶ child's loop
/// ```
extension BrokerLoop {
  /// How long to wait for the parent's replica to reach the split. After that, the child is copied from its leader
  /// instead.
  private static let birthTimeout = TimeSpan.seconds(10)

  func beginBirth(from parent: HostedShard, at now: Instant) {
    // Wait until the node has started. An event loop that is still opening its shards would open the child a second
    // time.
    guard !isNodeStarting, let birth = parent.replica.splits.beginBirth(at: now) else { return }
    var settings = settings
    settings.shardMap = birth.map
    settings.cluster = birth.settings
    store.folders.perform { [postToSelf, postToSlot, store, settings, seed, id = parent.id, files = parent.directory] in
      guard !store.isStopping else { return }
      do throws(BrokerError) {
        if let newborn = try store.createFiles(for: birth, from: files) {
          let created = try store.addReplica(of: birth.child, settings, seed: seed, newborn: newborn, at: now)
          // Register the child now, before its event loop gets it. Otherwise a shard that was split from the child
          // would not wait for its own birth.
          store.share(created.shard.replica.splits.birthProspect, of: created.shard)
          postToSlot(birth.map.slot(of: birth.child), .born(created, campaigns: birth.campaigns))
        }
        postToSelf(.birthEnded(birth.child, parent: id, nil))
      } catch {
        postToSelf(.birthEnded(birth.child, parent: id, store.abandonBirth(of: birth.child, after: error)))
      }
    }
  }

  func endBirth(of child: ShardID, from parent: ShardID, _ problem: BrokerError?, at now: Instant) {
    shard(parent)?.replica.splits.endBirth(hasFailed: problem != nil, at: now)
    if let problem { onReplicaChange(child, .failed("\(problem)")) }
  }

  func adopt(_ created: CreatedReplica, campaigns: Bool, at now: Instant) {
    // The next start finds the replica.
    guard !isClosing else { return }
    use(created.shard.replica.settings.shardMap)
    created.shard.replica.splits.beginAfterBirth(campaigns: campaigns, at: now)
    output = created.output
    register(created.shard)
    onReplicaChange(created.shard.id, .born)
  }

  /// Whether to create an empty replica for a shard that this broker lacks. True if the message shows that the broker
  /// is a member, and no birth is expected to provide the log.
  func needsEmptyReplica(of id: ShardID, for message: RaftMessage, at now: Instant) -> Bool {
    let map = settings.shardMap
    guard id.index < map.count else { return false }
    guard map.inherited(by: id) > .zero, !store.directory.state.shards.hasEverHeld(id) else {
      return message.isFromLeader
    }
    // A voter that missed the birth may be needed to elect a leader. It has never voted in this shard, so starting
    // empty is safe.
    let isCandidate = if case .preVote = message { true } else { false }
    return (message.isFromLeader || isCandidate) && !awaitsBirth(of: id, at: now)
  }

  private func awaitsBirth(of id: ShardID, at now: Instant) -> Bool {
    let ancestry = settings.shardMap.ancestry(of: id)
    let prospects = store.birthProspects.withLock { $0 }
    guard let nearest = ancestry.indices.dropFirst().first(where: { prospects[ancestry[$0]] != nil }),
      let prospect = prospects[ancestry[nearest]], prospect.firstChild <= ancestry[nearest - 1].index
    else { return false }
    // An empty replica would prevent the birth, and the child could be left with one copy of its messages.
    if nearest == 1, prospect.hasSplit, !settings.shardMap.hasCompleted(id) { return true }
    let since = awaitedBirths[id] ?? now
    awaitedBirths[id] = since
    return now - since < Self.birthTimeout
  }
}

extension BrokerStore {
  func share(_ prospect: BirthProspect?, of shard: HostedShard) {
    guard prospect != exchange(&shard.birthProspect, with: prospect) else { return }
    birthProspects.withLock { [id = shard.id] in $0[id] = prospect }
  }

  /// Creates the child's files. Returns nil if this broker has ever held the child.
  fileprivate func createFiles(for birth: Birth, from parent: DirectoryHandle) throws(BrokerError) -> NewbornState? {
    do throws(DataDirectoryError) {
      // A second birth would lose votes and entries, and restore the initial membership.
      guard !directory.state.shards.hasEverHeld(birth.child) else { return nil }
      try directory.beginCreating(birth.child)
      // Check again: `beginCreating` may have found a folder of the child and set it aside.
      guard !directory.state.shards.hasEverHeld(birth.child) else { return nil }
      let newborn = birth.makeState()
      try directory.create(birth.child, from: birth.log, of: parent, state: newborn.encoded(), term: birth.term)
      return newborn
    } catch { throw .directory(error) }
  }

  /// Removes the child's hard links, which would keep the parent from freeing disk space. Returns the error to report.
  fileprivate func abandonBirth(of child: ShardID, after cause: BrokerError) -> BrokerError {
    guard !directory.state.shards.held.contains(child) else { return cause }
    do throws(DataDirectoryError) { try directory.release(child) } catch { return .directory(error) }
    return cause
  }
}
