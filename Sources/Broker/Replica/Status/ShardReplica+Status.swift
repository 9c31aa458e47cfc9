internal import Core
public import FeatureKit
public import Journal
internal import Raft
internal import Shard
internal import ShardAPI

extension ShardReplica {
  public var status: ReplicaStatus {
    ReplicaStatus(
      shard: store.shard, condition: condition, isServing: role.isServing, raft: role.group.status,
      unhealthyMembers: health.unhealthyMembers, first: store.log.first, committed: store.committed,
      bytes: store.log.retainedBytes, preallocatedBytes: store.log.preallocatedBytes,
      pendingBytes: max(store.pendingBytes, store.log.undurableBytes), topics: store.state.topics.count,
      retainedValues: store.state.topics.retainedCount, keys: store.state.keys.count, feeds: service.feeds.count,
      waitingReads: service.reader.waitingCount,
      counters: store.counters,
      checkedAt: health.check.completedAt,
      // A replica that has stopped reads nothing that could show the end of a failure.
      readsFailingSince: health.mayCheck ? health.check.readsFailingSince : nil, eviction: eviction,
      topicMemory: store.state.topicMemory, topicMemoryLimit: service.writer.memory.topics,
      snapshotBytes: snapshotSizes.next, unindexedBytes: store.log.unindexedBytes,
      indexObstacle: maintenance.indexObstacle,
      readerWait: role.now - (service.reader.oldestWaitingSince ?? role.now),
      erasures: store.state.deletions.commands, isErasurePending: maintenance.eraser.isPending(at: role.now),
      deletedSince: store.state.deletions.waiting?.since)
  }

  /// An eviction is reported for as long as the evicted messages were kept, and at least for an hour.
  private var eviction: ReplicaStatus.Eviction? {
    guard let (age, time, rule) = store.state.expiry.eviction,
      role.time.milliseconds - time.milliseconds < max(age, 3_600_000)
    else { return nil }
    let writers = service.writer.admission.writers.largest(under: rule).filter { $0.percent > 0 }
    return ReplicaStatus.Eviction(
      rule: rule, ageMilliseconds: age, writers: writers.map { .init(account: $0.name, percent: $0.percent) })
  }

  /// Filters for the topics that have had most of the recent messages, while this replica led.
  public var busiestPrefixes: [(name: String, percent: Int)] { service.writer.admission.prefixes.shares }

  /// The error that has stopped the journal. A replica that is opened from the same files may work.
  public var diskFailure: DiskError? { if case .failed(let error) = store.log.admission { error } else { nil } }

  /// What the features report.
  public var gauges: [FeatureGauge: Int] { service.features.host.gauges }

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
    if let failure = role.failure { return .failed(failure) }
    if let condition = role.repair.condition { return condition }
    switch store.log.admission {
    case .accepting: return role.space.disk.level == .ample ? health.check.damage.map { .damaged($0) } ?? .ok : .full
    case .full: return .full
    case .failed(let error): return .failed("\(error)")
    // The journal counts as damaged while a snapshot replaces it. If that were reported, placement would begin the copy
    // again, and on a slow disk it would never end.
    case .damaged(.unfinishedReset) where transfers.isInstalling: return .ok
    case .damaged(let damage): return .failed("\(damage)")
    }
  }
}
