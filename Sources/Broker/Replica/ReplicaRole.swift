internal import Clocks
internal import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// A replica's role in its shard at the current event, and what that role allows. All parts of the replica ask this
/// type, so they refuse a request for the same reasons.
///
/// Only the leader handles publishes, features and feeds. If no leader is known, any replica with the log answers
/// single reads. Committed messages remain valid, but other replicas may have newer ones.
final class ReplicaRole {
  let settings: ReplicaSettings
  let store: ReplicaStore
  let repair: ReplicaRepair
  var group: RaftGroup
  /// The output of `group` that the `Replicator` has not carried out yet. Empty between events.
  var consensus = RaftOutput()
  var space = ShardSpace()
  /// Why the replica has stopped for good.
  var failure: String?
  /// This replica leads, and knows everything that is committed.
  var isServing = false
  var isReachable = true
  var isTimeUsable = false
  var timeDoubtedSince: WallTime?
  /// The time of the current event.
  var now: Instant
  /// The monotonic clock of the node. Without it, the time of the event counts for the lease.
  var readClock: (() -> Instant)?
  /// The time in this shard, which stamps entries and decides when data expires.
  private(set) var time: WallTime
  private var shardClock: ShardClock

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, group: consuming RaftGroup, seed: UInt64, at now: Instant) {
    self.settings = settings
    self.store = store
    self.group = group
    self.now = now
    repair = ReplicaRepair(settings, store, seed: seed)
    time = store.state.time
    shardClock = ShardClock(at: now)
  }

  var node: NodeID { settings.node }

  var isOnlyReplica: Bool { store.isOnlyReplica(of: group) }

  /// Whether the replica votes, acknowledges and can lead.
  var isParticipating: Bool { failure == nil && !repair.isActive }

  // MARK: Time

  /// Begins an event. `wall` is the node's time. While that cannot be used, the time comes from the shard's entries.
  func advance(to now: Instant, wall: WallTime) {
    self.now = now
    shardClock.observe(max(store.state.time, group.lastTime), at: now)
    // A follower's node can be an hour ahead, and be corrected later. If the shard's clock kept that time, the replica
    // would stamp it on entries once it leads. So only a leader keeps what it reads.
    var advanced = shardClock
    time = advanced.read(at: now, nodeTime: isTimeUsable || isOnlyReplica ? wall : nil)
    if isServing { shardClock = advanced }
  }

  /// A deposed leader may have stamped wrong times. They must not live on in the entries that this replica writes.
  func forgetTimesOfTruncatedEntries() { shardClock = ShardClock(at: now) }

  // MARK: Reading

  var readContext: ReadContext {
    ReadContext(
      now: now, wall: time, canRead: canRead, refusal: readRefusal,
      doubt: knowsNewestOffset ? nil : consensusRefusal() ?? .electing,
      isServing: isServing,
      isOnlyReplica: isOnlyReplica, failure: failure)
  }

  private var canRead: Bool {
    if isServing || isOnlyReplica { return true }
    // The leader has failed after committing only the first records of a request. The next leader decides whether the
    // rest follows. Until then, a reader could neither receive these records nor skip them.
    if store.state.visibility.endsWithinRequest { return false }
    guard !store.isBackfilling, store.committed >= store.copiedAt else { return false }
    return group.leader == nil && group.membership.isVoter(settings.node) && isParticipating
  }

  /// Whether no other replica can have more committed entries. This alone decides whether an answer is current, and
  /// whether a cursor beyond the end was never issued.
  ///
  /// It needs no round trip, because it trusts the leader's lease. That assumes that the monotonic clock keeps running
  /// while the process is paused, and that two clocks differ by less than `RaftSettings.leaseMargin` in one election
  /// timeout. The time of day does not matter.
  ///
  /// `RaftGroup.hasQuorum` would be wrong here. It counts replies when they are read, and after a pause, replies that
  /// are seconds old wait in the sockets. For the same reason, the clock is read again: the pause can have begun after
  /// the turn had taken its time, and before it read the request.
  var knowsNewestOffset: Bool { isOnlyReplica || (isServing && group.hasLease(at: readClock?() ?? now)) }

  var readRefusal: ShardError {
    guard let failure, !settings.isClustered, group.membership.voters.isEmpty else {
      return .notLeader(group.leader == settings.node ? nil : group.leader)
    }
    // The node opens the shard again when its disk works, so the reader should come back. Damage stays.
    if case .failed = store.log.admission { return .journalFailed(failure) }
    return .damaged(failure)
  }

  // MARK: Appending

  /// Why nothing can be appended now, or nil.
  var appendRefusal: ShardError? {
    if let failure { return .journalFailed(failure) }
    if store.isClosing { return .notLeader(nil) }
    if repair.isActive { return readRefusal }
    if store.hasUnappliedSplit { return consensusRefusal() ?? .electing }
    switch store.log.admission {
    // If the leader's disk is slow, the followers commit without it. The entries stay in memory until that disk has
    // them, so they need a limit of their own.
    case .accepting:
      return consensusRefusal() ?? (store.log.undurableBytes > settings.maximumPendingBytes ? .overloaded : nil)
    case .full: return .diskFull
    case .failed(let error): return .journalFailed("\(error)")
    case .damaged(let damage): return .journalFailed("\(damage)")
    }
  }

  /// Why consensus would refuse an entry now, or nil.
  func consensusRefusal() -> ShardError? {
    guard isServing else { return group.role == .leader ? .electing : .notLeader(group.leader) }
    switch group.rejectionReason(at: now) {
    case nil, .accepted: return nil
    case .notLeader(let leader): return .notLeader(leader)
    case .noQuorum: return .noQuorum
    case .transferring: return .electing
    case .overloaded: return .overloaded
    }
  }
}
