public import Core

/// The replication settings of a cluster.
public struct PlacementPolicy: Sendable, Hashable {
  /// The number of brokers that hold each shard.
  public var replicas: Int
  /// How long a broker may be dead before its replicas are created on other brokers.
  public var replaceAfter: TimeSpan
  /// How long the learners of a dead broker are kept. A broker that only restarts can continue its copy.
  public var learnerGrace: TimeSpan
  /// The number of shards that are moved for balance at the same time. Repairs do not count.
  public var maximumMoves: Int

  public init(
    replicas: Int = 3, replaceAfter: TimeSpan = .seconds(600), learnerGrace: TimeSpan = .seconds(10),
    maximumMoves: Int = 4
  ) {
    self.replicas = replicas
    self.replaceAfter = replaceAfter
    self.learnerGrace = min(learnerGrace, replaceAfter)
    self.maximumMoves = maximumMoves
  }
}

/// A broker, as the planner sees it. `PlacementController` creates it from `BrokerObservation` and from earlier
/// observations.
public struct BrokerStatus: Sendable, Hashable {
  public var id: NodeID
  /// Empty if not configured.
  public var rack: String
  /// The time since when the broker does not respond; nil while it is alive.
  public var deadSince: Instant?
  /// Keeps its replicas, leads no shard and gets no new replicas.
  public var isDraining: Bool
  /// Gives up all its replicas.
  public var isLeaving: Bool
  /// The room for new replicas on its disk.
  public var freeBytes = UInt64.max

  public init(
    id: NodeID, rack: String = "", deadSince: Instant? = nil, isDraining: Bool = false, isLeaving: Bool = false
  ) {
    self.id = id
    self.rack = rack
    self.deadSince = deadSince
    self.isDraining = isDraining
    self.isLeaving = isLeaving
  }
}

/// A replica that does not vote yet.
public struct LearnerStatus: Sendable, Hashable {
  public var id: NodeID
  /// Whether its log is nearly complete, so that it can vote without delaying commits.
  public var isCaughtUp: Bool

  public init(id: NodeID, isCaughtUp: Bool) {
    self.id = id
    self.isCaughtUp = isCaughtUp
  }
}

/// The status of a shard, as its leader reports it.
public struct ShardStatus: Sendable, Hashable {
  public var shard: ShardID
  public var voters: [NodeID]
  public var learners: [LearnerStatus]
  /// Nil while there is no leader. Nothing can be changed then.
  public var leader: NodeID?
  /// Whether a change of members is not committed yet. The next step waits for it.
  public var isChanging: Bool
  /// The size of its log, which is the cost of moving and serving it.
  public var load: UInt64
  public var unhealthy: [UnhealthyMember]
  /// Fit voters that would be slower leaders than others. A transfer to such a voter stops the shard's writes until it
  /// fails, or until the new leader hands over again.
  public var slowVoters: [NodeID] = []
  /// Voters that have been unhealthy for so long that they are replaced. `PlacementController` finds them.
  var lostVoters: [NodeID] = []
  /// The newest committed entry, and the newest entry that every voter has on disk.
  public var committed = Offset.zero
  public var replicated = Offset.zero

  public init(
    shard: ShardID, voters: [NodeID], learners: [LearnerStatus] = [], leader: NodeID? = nil,
    isChanging: Bool = false, load: UInt64 = 0, unhealthy: [UnhealthyMember] = []
  ) {
    self.unhealthy = unhealthy
    self.shard = shard
    self.voters = voters
    self.learners = learners
    self.leader = leader
    self.isChanging = isChanging
    self.load = load
  }
}

/// One change to one shard. Each step is complete in itself, so that a new leader can plan again from the current
/// state.
public enum PlacementStep: Sendable, Hashable {
  /// Starts a copy on a broker that has none.
  case addLearner(ShardID, NodeID)
  /// Turns a learner that has caught up into a voter.
  case promote(ShardID, NodeID)
  case transferLeadership(ShardID, to: NodeID)
  /// Removes a voter or a learner.
  case remove(ShardID, NodeID)

  public var shard: ShardID {
    switch self {
    case .addLearner(let shard, _), .promote(let shard, _), .transferLeadership(let shard, _), .remove(let shard, _):
      shard
    }
  }
}
