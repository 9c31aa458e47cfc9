internal import Core
public import FeatureKit
internal import Journal
internal import Raft
internal import Shard

extension ShardReplica {
  public var status: ReplicaStatus {
    ReplicaStatus(
      shard: settings.shard, condition: condition, isServing: isServing, raft: group.status, first: log.first, committed: committed,
      bytes: log.retainedBytes,
      pendingBytes: pendingBytes, topics: state.topics.count, newestTopics: newestTopics, retainedValues: state.topics.retainedCount,
      keys: state.keys.count, feeds: feeds.count, waitingReads: pendingReads.waitingCount,
      counters: counters)
  }

  /// What the features report.
  public var gauges: [FeatureGauge: Int] { featureHost.gauges }

  private var newestTopics: [ReplicaStatus.Topic] {
    let topics = state.topics
    let count = topics.count
    return (max(0, count - ReplicaStatus.namedTopics)..<count).reversed().compactMap { index in
      let name = topics.withTopic(at: index) { Bytes(copying: $0) }
      // Topics that start with `$` are internal.
      guard name.count <= ReplicaStatus.longestTopicName, name.count > 0, name[0] != UInt8(ascii: "$") else { return nil }
      return ReplicaStatus.Topic(name: name, messages: topics.head(at: index).count)
    }
  }

  private var condition: ReplicaStatus.Condition {
    if let failure { return .failed(failure) }
    if let repair = repair {
      if repair.isDiverged, let divergence = repair.divergence { return .diverged(divergence) }
      return .repairing(repair.reason)
    }
    if repairsUntil != nil { return .repairing("the log is being copied from the other replicas") }
    switch log.admission {
    case .accepting: return diskSpace.level == .ample ? .ok : .full
    case .full: return .full
    case .failed(let error): return .failed("\(error)")
    case .damaged(let damage): return .failed("\(damage)")
    }
  }
}
