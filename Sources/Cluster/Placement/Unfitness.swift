public import Core

/// Why a shard cannot count on one of its replicas. A replica without such a reason is *fit*.
///
/// This is the one definition. A leader hands over only to a fit replica, the planner gives up unfit ones first, the
/// status names them, and it is safe to stop a broker only while there are none. If each had its own list of reasons,
/// one of them would keep a full replica that another one knows to be useless.
public enum Unfitness: UInt8, CaseIterable, Sendable {
  /// Its broker does not run, or does not answer anybody.
  case absent
  /// Its disk hangs or returns errors.
  case failed
  case full
  /// It does not answer its leader.
  case silent
  /// It lacks more of the log than is in transit.
  case behind
  /// Some of its old entries are damaged. It still stores new ones.
  case damaged
}

/// A member of a shard that is not fit.
public struct UnfitMember: Hashable, Sendable {
  public var node: NodeID
  public var reason: Unfitness

  public init(_ node: NodeID, _ reason: Unfitness) {
    self.node = node
    self.reason = reason
  }
}

extension ShardStatus {
  public func unfitness(of member: NodeID) -> Unfitness? { unfit.first { $0.node == member }?.reason }

  /// Adds what the members say about themselves to what their leader has seen. `disk` is nil for an absent broker.
  func completed(with replicas: some Collection<ReplicaView>, disk: (NodeID) -> BrokerFitness.Disk?) -> ShardStatus {
    func reason(_ member: NodeID) -> Unfitness? {
      guard let disk = disk(member) else { return .absent }
      let condition = replicas.first { $0.node == member }?.condition
      if disk != .works || condition == .failed { return .failed }
      return condition == .full ? .full : unfitness(of: member)
    }
    // A voter that is being removed is not in `voters`, but it counts for the old majority until the change is
    // committed.
    let members = voters + learners.map(\.id)
    let all = members + unfit.map(\.node).filter { !members.contains($0) }
    var status = self
    status.unfit = all.compactMap { member in reason(member).map { UnfitMember(member, $0) } }
    return status
  }

  /// The unfit members that have a vote.
  public var unfitVoters: [UnfitMember] { unfit.filter { member in !learners.contains { $0.id == member.node } } }
}
