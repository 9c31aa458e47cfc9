public import Core

/// The health of a cluster, computed from the reports of its nodes: whether every shard has all its replicas, up to
/// date, on brokers that respond, and what is wrong otherwise.
///
/// Only what a node reports or gossip shows counts. A replica that nobody reports counts as missing, because its broker
/// may just have been replaced and its data lost.
public struct ClusterHealth: Sendable {
  public enum State: String, Sendable {
    case healthy
    /// Publishing and subscribing work for at least some shards. `reasons` describes the problems.
    case degraded
    /// No shard accepts publishes.
    case unavailable
  }

  public private(set) var state: State
  /// The problems, as sentences without a full stop. Empty if `state` is `healthy`.
  public private(set) var reasons: [String] = []
  /// The number of shards that refuse publishes for a known reason, or that have not confirmed a recent commit.
  public private(set) var refusingPublishes = 0
  /// Shards without a leader.
  public private(set) var leaderless: [ShardID] = []
  /// Whether clients of the node that asks are refused by a shard because that node cannot reach its leader, or knows
  /// of none.
  public private(set) var lacksLeaders = false
  /// Whether `lacksLeaders` applies to every shard.
  public private(set) var lacksAllLeaders = false
  /// The number of shards for which no broker reports a status.
  public private(set) var unreported = 0
  /// Why publishing is stopped and what to do; nil while every shard has a leader.
  public private(set) var stoppedPublishing: String?
  /// The number of shards that have a leader but lack a replica.
  public private(set) var underReplicated = 0
  /// Whether a shard is changing its members.
  public private(set) var isChangingMembers = false

  /// For each shard with a leader: the newest committed entry, and the newest entry that all its voters have on disk.
  public private(set) var progress: [ShardID: (committed: Offset, replicated: Offset)] = [:]

  /// Whether a broker can be stopped, upgraded or replaced now without endangering a shard.
  public var isSafeToContinue: Bool { state == .healthy && !isChangingMembers }

  /// Computes the health.
  ///
  /// - Parameters:
  ///   - shards: The number of shards of the cluster.
  ///   - replicas: The number of replicas that each shard should have.
  ///   - notes: Other problems that nodes report, such as a wrong clock.
  ///   - observer: The node that asks. A shard whose leader it cannot reach refuses the publishes of its clients.
  ///   - unproven: The shards that have not confirmed a recent commit to that node. They count as stopped, whatever the
  ///     reports say.
  public init(
    shards: Int, replicas: Int, nodes: [NodeView], reports: [ReplicaView], notes: [String] = [],
    observer: NodeID? = nil,
    unproven: [ShardID] = []
  ) {
    var assessment = HealthAssessment(
      shards: shards, replicas: replicas, nodes: nodes, reports: reports, observer: observer)
    assessment.refuse(unproven: unproven)
    lacksLeaders = !assessment.leaderless.isEmpty || !assessment.unreported.isEmpty || !assessment.outOfReach.isEmpty
    lacksAllLeaders =
      assessment.leaderless.count + assessment.unreported.count + assessment.unreachableFromObserver == shards
    reasons = notes + assessment.reasons
    refusingPublishes = assessment.refusingPublishes.count
    leaderless = assessment.leaderless.map { ShardID($0) }
    unreported = assessment.unreported.count
    stoppedPublishing = assessment.stoppedPublishing
    underReplicated = assessment.underReplicated.count
    isChangingMembers = assessment.isChangingMembers
    progress = assessment.progress
    state = refusingPublishes == shards ? .unavailable : reasons.isEmpty ? .healthy : .degraded
  }

  /// The health of brokers that have not formed a cluster yet. `status` describes what they wait for.
  public init(forming status: String) {
    state = .unavailable
    reasons = [status]
  }
}

/// One node of the cluster, as another node sees it.
public struct NodeView: Sendable, Hashable {
  public enum State: String, Sendable {
    case alive, suspect, dead
    /// The node was shut down in order.
    case stopped
    /// An operator has removed the node.
    case left

    /// Whether the node has ended on purpose.
    public var hasEnded: Bool { self == .stopped || self == .left }
  }

  public var id: NodeID
  public var name: String
  public var isBroker: Bool
  public var state: State
  /// Brokers that this node has no link to, as it reports.
  public var unreachable: [NodeID]
  /// Brokers that it has a link to, but over a path that fails now or has failed repeatedly. See `PathWatch`.
  public var unsteady: [NodeID]
  public var health: BrokerHealth
  /// False for a broker that has not run since the observer started, but that a shard still lists.
  public var wasSeen: Bool
  /// Set for a node that runs another release than the observer, and that answers gossip but sends no reports.
  public var otherRelease: String?

  public init(
    id: NodeID, name: String, isBroker: Bool = true, state: State = .alive, unreachable: [NodeID] = [],
    unsteady: [NodeID] = [], health: BrokerHealth = BrokerHealth(), wasSeen: Bool = true,
    otherRelease: String? = nil
  ) {
    self.id = id
    self.name = name
    self.isBroker = isBroker
    self.state = state
    self.unreachable = unreachable
    self.unsteady = unsteady
    self.health = health
    self.wasSeen = wasSeen
    self.otherRelease = otherRelease
  }
}

/// What a broker reports about its replica of a shard.
public struct ReplicaView: Sendable, Hashable {
  public enum Condition: Sendable, Hashable {
    case ok
    /// Its disk is full.
    case full
    /// It cannot write, or its data is damaged.
    case failed
  }

  public var node: NodeID
  public var shard: ShardID
  public var term: UInt64
  public var condition: Condition
  /// The status of the shard if this replica is the leader, otherwise nil.
  public var leaderStatus: ShardStatus?
  /// The leader that this replica follows.
  public var leader: NodeID?
  /// The voters, as far as this replica knows.
  public var voters: [NodeID]

  public init(
    node: NodeID, shard: ShardID, term: UInt64, condition: Condition = .ok, leaderStatus: ShardStatus? = nil,
    leader: NodeID? = nil, voters: [NodeID] = []
  ) {
    self.voters = voters
    self.node = node
    self.shard = shard
    self.term = term
    self.condition = condition
    self.leaderStatus = leaderStatus
    self.leader = leader
  }
}
