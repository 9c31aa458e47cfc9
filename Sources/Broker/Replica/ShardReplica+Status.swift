internal import Core
public import FeatureKit
internal import Journal
internal import Placement
internal import Raft
internal import Shard
internal import ShardAPI

extension ShardReplica {
  public var status: ReplicaStatus {
    ReplicaStatus(
      shard: settings.shard, condition: condition, isServing: isServing, raft: group.status,
      unfitMembers: unfitMembers, first: store.log.first, committed: committed,
      bytes: store.log.retainedBytes,
      pendingBytes: max(store.pendingBytes, store.log.undurableBytes), topics: state.topics.count,
      retainedValues: state.topics.retainedCount, keys: state.keys.count, feeds: feeds.count,
      waitingReads: reader.waitingCount,
      counters: counters,
      checkedAt: check.completedAt,
      // A replica that has stopped reads nothing that could show the end of a failure.
      readsFailingSince: mayCheck ? check.readsFailingSince : nil, displacement: displacement,
      topicMemory: store.state.topicMemory, topicMemoryLimit: memory.topics, snapshotBytes: snapshotSizes.next)
  }

  /// This is the time of ten heartbeats.
  private static var longestSilence: TimeSpan { .seconds(1) }
  /// A member may lack this much of the log, and lack it for this long. The rest is in transit.
  private static var largestLagBytes: Int { 16 << 20 }
  private static var longestLag: TimeSpan { .seconds(5) }

  /// What a leader knows against the members, see `Unfitness`.
  var unfitMembers: [UnfitMember] {
    let others = group.status.members.compactMap { member in unfitness(of: member).map { UnfitMember(member.node, $0) }
    }
    return others + (check.segmentDamage == nil ? [] : [UnfitMember(settings.node, .damaged)])
  }

  private func unfitness(of member: RaftStatus.Member) -> Unfitness? {
    if clock - member.heardAt > Self.longestSilence { return .silent }
    if space.fullMembers.contains(member.node) { return .full }
    // A member that has confirmed nothing to this leader may be gone, however short the log is.
    if member.match == .zero || member.lag >= Self.longestLag { return .behind }
    let lacking = store.log.bytes(from: member.match.next) - store.log.bytes(from: committed.next)
    if lacking > Self.largestLagBytes { return .behind }
    return damagedMembers.contains(member.node) ? .damaged : nil
  }

  /// A displacement is reported for as long as the deleted messages were
  /// kept, and at least for an hour.
  private var displacement: ReplicaStatus.Displacement? {
    guard let (age, time) = store.state.expiry.displacement,
      features.time.milliseconds - time.milliseconds < max(age, 3_600_000)
    else { return nil }
    let largest = admission.writers.shares.first
    return ReplicaStatus.Displacement(ageMilliseconds: age, writer: largest?.name, percent: largest?.percent ?? 0)
  }

  /// Filters for the topics that have had most of the recent messages, while this replica led.
  public var busiestPrefixes: [(name: String, percent: Int)] { admission.prefixes.shares }

  /// What the features report.
  public var gauges: [FeatureGauge: Int] { featureHost.gauges }

  /// How many entries were appended since the log was opened.
  public var appendedCount: UInt64 { store.log.counters.entries }
  /// The size of the appends that the disk does not have yet.
  public var undurableBytes: Int { store.log.undurableBytes }

  /// The size of the newest snapshot on the disk, and an estimate for the next one that is not smaller.
  public var snapshotSizes: (stored: Int, next: Int) {
    (
      store.log.snapshotBytes,
      max(store.log.snapshotBytes, store.snapshots.lastSize, store.state.estimatedSnapshotBytes)
    )
  }

  private var condition: ReplicaStatus.Condition {
    if let failure { return .failed(failure) }
    if let condition = repair.condition { return condition }
    switch store.log.admission {
    case .accepting: return space.disk.level == .ample ? check.damage.map { .damaged($0) } ?? .ok : .full
    case .full: return .full
    case .failed(let error): return .failed("\(error)")
    // Placement would take the copy for a failed one, and begin it again. On a slow disk it would never end.
    case .damaged(.unfinishedReset) where transfers.isInstalling: return .ok
    case .damaged(let damage): return .failed("\(damage)")
    }
  }
}
