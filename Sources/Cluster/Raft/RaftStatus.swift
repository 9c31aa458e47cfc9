public import Core

/// The state of a group, for the cluster status.
public struct RaftStatus: Hashable, Sendable {
  public struct Member: Hashable, Sendable {
    public var node: NodeID
    public var isVoter: Bool
    /// The offset up to which the log of the member is durable.
    public var match: Offset
    public var heardAt: Instant
    /// Whether the member takes longer to store committed entries than a leadership transfer may take.
    public var isBehind: Bool
    /// How long the member takes to store committed entries.
    public var lag: TimeSpan
  }

  public var term: Term
  public var role: RaftRole
  public var leader: NodeID?
  public var committed: Offset
  public var durable: Offset
  public var last: Offset
  public var membership: Membership
  /// The other members, as the leader sees them. It is empty on other replicas.
  public var members: [Member]
  public var counters: RaftCounters
}

/// Counters since the replica was started.
public struct RaftCounters: Hashable, Sendable {
  /// Received messages.
  public var received: UInt64 = 0
  /// Rejected messages: from an old term, from a node outside the group, or with invalid content.
  public var refused: UInt64 = 0
  public var preVotes: UInt64 = 0
  public var campaigns: UInt64 = 0
  public var leaderships: UInt64 = 0
  public var truncations: UInt64 = 0
  public var rejections: UInt64 = 0
  public var lostAppends: UInt64 = 0
  public var fetches: UInt64 = 0
  public var snapshotsBegun: UInt64 = 0
  public var snapshotsInstalled: UInt64 = 0

  public init() {}
}

extension RaftGroup {
  public var status: RaftStatus {
    RaftStatus(
      term: term, role: role, leader: leader, committed: committed, durable: durable, last: log.last,
      membership: membership, members: followers.progress.map(\.status), counters: counters)
  }
}

extension FollowerProgress {
  fileprivate var status: RaftStatus.Member {
    RaftStatus.Member(
      node: node, isVoter: isVoter || isOutgoing, match: match, heardAt: heardAt, isBehind: isBehind, lag: lag)
  }
}
