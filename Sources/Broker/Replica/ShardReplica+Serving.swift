internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Which replica answers which requests. Only the leader handles publishes, features and feeds. If no leader is known,
/// any replica with the log answers single reads. Committed messages remain valid, but other replicas may have newer
/// ones.
extension ShardReplica {
  var isOnlyReplica: Bool { store.isOnlyReplica(of: group) }

  /// Whether the replica votes, acknowledges and can lead.
  var isParticipating: Bool { failure == nil && !repair.isActive }

  var readContext: ReadContext {
    ReadContext(
      now: clock, wall: features.time, canRead: canRead, refusal: readRefusal,
      doubt: knowsNewestOffset ? nil : consensusRefusal() ?? .electing,
      isBehind: !isOnlyReplica && !(isServing && group.hasQuorum(at: clock)), isServing: isServing,
      isOnlyReplica: isOnlyReplica, failure: failure)
  }

  private var canRead: Bool {
    if isServing || isOnlyReplica { return true }
    // Only a leader knows that the rest of a request will never follow. Here, a reader could neither receive nor skip
    // its parts.
    if state.visibility.endsWithinRequest { return false }
    return group.leader == nil && group.membership.isVoter(settings.node) && isParticipating && !store.isBackfilling
  }

  /// Whether no other replica can have more committed entries. A cursor beyond the end was then never issued.
  var knowsNewestOffset: Bool { isOnlyReplica || (isServing && group.hasLease(at: clock)) }

  var readRefusal: ShardError {
    if let failure, !settings.isClustered, group.membership.voters.isEmpty { return .damaged(failure) }
    return .notLeader(group.leader == settings.node ? nil : group.leader)
  }

  func beginServing(into output: inout ReplicaOutput) {
    endEpochIfSplit(into: &output)
    isServing = true
    admission.gate.reset()
    admission.stamp(group.lastTime)
    leaseWatch = LeaseWatch()
    proof.noteCommit(committed, at: clock)
    // After a slow birth, the parent no longer waits for the feeds.
    let isNewborn = epoch.current != .first && committed <= store.map.inherited(by: settings.shard).next
    if !isOnlyReplica || isNewborn { feeds.completeAt = clock + FeedTable.openingTime }
    featureHost.awaitEdges()
    if appendRefusal == nil { proposeRetention(wall: features.time) }
    output.facts.append(.becameLeader(term: group.term))
  }

  /// Ends the service. Publishers whose messages are in the log keep waiting until the outcome is known.
  func stopServing(into output: inout ReplicaOutput) {
    guard isServing else { return }
    isServing = false
    featureHost.announce(.steppedDown(readRefusal))
    featureHost.detachAll(readRefusal)
    admission.gate.reset()
    refuseWaiting(readRefusal, into: &output)
    // When its feed has ended, a router no longer believes the refusals of this broker.
    sendFeatureReplies(into: &output)
    endFeeds(into: &output)
    output.facts.append(.steppedDown(term: group.term))
  }

  /// Refuses the requests that are not in the log.
  func refuseWaiting(_ refusal: ShardError, into output: inout ReplicaOutput) {
    let waiting = commandBatch.removeAll()
    answers.refuse(.commands(waiting.completions), refusal)
    for barrier in waiting.barriers { barrier(refusal) }
  }

  func endFeeds(into output: inout ReplicaOutput) {
    for edge in feeds.removeAll() {
      output.replies.append(AddressedReply(edge: edge, reply: .feedEnded(settings.shard, readRefusal)))
    }
  }

  /// Why consensus would refuse an entry now, or nil.
  func consensusRefusal() -> ShardError? {
    guard isServing else { return group.role == .leader ? .electing : .notLeader(group.leader) }
    switch group.rejectionReason(at: clock) {
    case nil, .accepted: return nil
    case .notLeader(let leader): return .notLeader(leader)
    case .noQuorum: return .noQuorum
    case .transferring: return .electing
    case .overloaded: return .overloaded
    }
  }
}
