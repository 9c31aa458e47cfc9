public import Core

/// Why a shard cannot rely on one of its replicas. A replica without such a reason is healthy.
///
/// All decisions share this definition. A leader transfers only to a healthy replica, the planner removes unhealthy replicas
/// first, the status names them, and stopping a broker is safe only while there are none. With separate definitions,
/// one component could keep a full replica that another knows to be useless.
public enum UnhealthyReason: UInt8, CaseIterable, Sendable {
  /// Its broker does not run, or does not answer anybody.
  case absent
  /// Its disk hangs or returns errors.
  case failed
  case full
  /// It does not answer its leader.
  case silent
  /// It lags further behind than the entries in flight can explain.
  case behind
  /// Some of its old entries are damaged. It still stores new ones.
  case damaged
}

/// An unhealthy member of a shard, and the reason.
public struct UnhealthyMember: Hashable, Sendable {
  public var node: NodeID
  public var reason: UnhealthyReason

  public init(_ node: NodeID, _ reason: UnhealthyReason) {
    self.node = node
    self.reason = reason
  }
}

extension ShardStatus {
  public func unhealthyReason(of member: NodeID) -> UnhealthyReason? { unhealthy.first { $0.node == member }?.reason }

  /// Merges the members' own reports into what their leader has observed. `disk` returns nil for an absent broker.
  func completed(with replicas: some Collection<ReplicaView>, disk: (NodeID) -> BrokerHealth.Disk?) -> ShardStatus {
    func reason(_ member: NodeID) -> UnhealthyReason? {
      guard let disk = disk(member) else { return .absent }
      let condition = replicas.first { $0.node == member }?.condition
      if disk != .works || condition == .failed { return .failed }
      return condition == .full ? .full : unhealthyReason(of: member)
    }
    // A voter that is being removed is not in `voters`, but it counts for the old majority until the change is
    // committed.
    let members = voters + learners.map(\.id)
    let all = members + unhealthy.map(\.node).filter { !members.contains($0) }
    var status = self
    status.unhealthy = all.compactMap { member in reason(member).map { UnhealthyMember(member, $0) } }
    return status
  }

  /// The unhealthy members that have a vote.
  public var unhealthyVoters: [UnhealthyMember] {
    unhealthy.filter { member in !learners.contains { $0.id == member.node } }
  }
}
