public import Core
public import Placement
internal import Raft

/// What a replica reports about its shard, for the cluster's status and for placement.
extension ReplicaStatus {
  /// A voter that the leader has not heard from for this long is missing. This is the time of ten heartbeats.
  private static var voterTimeout: TimeSpan { .seconds(1) }

  /// The shard as its leader sees it. Nil on all other replicas.
  public func situation(on node: NodeID) -> ShardStatus? {
    guard isServing else { return nil }
    let learners = raft.membership.learners.map { learner in
      let match = raft.members.first { $0.node == learner }?.match ?? .zero
      return LearnerStatus(id: learner, isCaughtUp: raft.hasCaughtUp(match) && match >= first)
    }
    var status = ShardStatus(
      shard: shard, voters: raft.membership.voters, learners: learners, leader: node,
      isChanging: raft.membership.isJoint, load: UInt64(bytes), missingVoters: missing(besides: node))
    status.unfitVoters = raft.members.filter { $0.isVoter && ($0.isBehind || fullMembers.contains($0.node)) }.map(
      \.node)
    status.committed = committed
    // A slow disk can make the leader itself the last one.
    status.replicated = raft.members.filter(\.isVoter).map(\.match).reduce(raft.durable, min)
    return status
  }

  /// Whether a replica is missing, as far as the leader knows.
  public func lacksReplica(of replicas: Int, on node: NodeID) -> Bool {
    guard isServing, isWorking else { return false }
    return !missing(besides: node).isEmpty || raft.membership.voters.count < replicas
  }

  /// Voters that do not answer this leader, that lack more than what is in transit, or whose entries are damaged.
  private func missing(besides node: NodeID) -> [NodeID] {
    let newest = raft.members.map(\.heardAt).max()
    return raft.members.filter { member in
      guard member.isVoter, member.node != node, !damagedMembers.contains(member.node) else { return false }
      let isSilent = newest.map { $0 - member.heardAt > ReplicaStatus.voterTimeout } ?? false
      return isSilent || !raft.hasCaughtUp(member.match)
    }.map(\.node) + damagedMembers.filter(raft.membership.isVoter)
  }

  public var reportedCondition: ReplicaView.Condition {
    switch condition {
    case .ok, .damaged, .repairing, .diverged: .ok
    case .full: .full
    case .failed: .failed
    }
  }
}
