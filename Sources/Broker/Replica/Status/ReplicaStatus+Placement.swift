public import Core
public import Placement
internal import Raft

/// What a replica reports about its shard, for the cluster's status and for placement.
extension ReplicaStatus {
  /// A learner that lacks more entries would delay commits if it voted.
  private static var caughtUpWithin: UInt64 { 1000 }

  /// The shard as its leader sees it. Nil on all other replicas.
  public func situation(on node: NodeID) -> ShardStatus? {
    guard isServing else { return nil }
    let learners = raft.membership.learners.map { learner in
      let match = raft.members.first { $0.node == learner }?.match ?? .zero
      let isHealthy = !unhealthyMembers.contains { $0.node == learner }
      let isNear = match >= first && match.value + Self.caughtUpWithin >= committed.value
      return LearnerStatus(id: learner, isCaughtUp: isHealthy && isNear)
    }
    var status = ShardStatus(
      shard: shard, voters: raft.membership.voters, learners: learners, leader: node,
      isChanging: raft.membership.isJoint, load: UInt64(bytes), unhealthy: unhealthyMembers)
    status.slowVoters = raft.members.filter { $0.isVoter && $0.isBehind }.map(\.node)
    status.committed = committed
    // A slow disk can make the leader itself the last one.
    status.replicated = raft.members.filter(\.isVoter).map(\.match).reduce(raft.durable, min)
    return status
  }

  /// Whether a replica is missing, as far as the leader knows.
  public func lacksReplica(of replicas: Int, on node: NodeID) -> Bool {
    guard isWorking, let shard = situation(on: node) else { return false }
    return !shard.unhealthyVoters.isEmpty || shard.voters.count < replicas
  }

  public var reportedCondition: ReplicaView.Condition {
    switch condition {
    case .ok, .damaged, .repairing, .diverged: .ok
    case .full: .full
    case .failed: .failed
    }
  }
}
