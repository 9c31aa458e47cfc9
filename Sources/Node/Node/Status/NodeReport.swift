internal import Configuration
internal import Core
internal import JSON
internal import Placement
internal import Replica

/// What a node reports about itself and its shards. The parts that only people read are ready-made JSON.
struct NodeReport: Sendable {
  struct Shard: Sendable {
    var id: ShardID
    var isLeader: Bool
    /// Whether the leader is missing a replica.
    var lacksReplica = false
    var term: UInt64
    var committed: UInt64
    var topics: UInt64
    /// The input for placement. Only the shard's leader reports it.
    var leaderStatus: ShardStatus?
    /// The shard's object in the status.
    var json: Bytes
    var condition = ReplicaView.Condition.ok
    /// The leader, according to this replica.
    var leader: NodeID?
    /// The voters, according to this replica.
    var voters: [NodeID] = []
    /// The space that a split needs until both halves have erased what they do not keep.
    var bytesForSplit: UInt64 = 0
  }

  struct Disk: Sendable {
    var freeBytes: UInt64 = 0
    var isFull = false
    var emptyLogBytes: UInt64 = 0
    /// The size of the logs, and of the free space.
    var bytesForLogs: UInt64 = 0
    /// How many replicas the broker's limit of open files allows.
    var mostShards: UInt64 = .max
  }

  var node: NodeID
  /// The node's object in the status.
  var json: Bytes
  var connections: UInt64 = 0
  var published: UInt64 = 0
  var delivered: UInt64 = 0
  /// In tenths of a message per second.
  var publishRate: UInt64 = 0
  var deliverRate: UInt64 = 0
  var problems: [String] = []
  var shards: [Shard] = []
  /// The number of subscribers that are catching up.
  var behind: UInt64 = 0
  var latencies = LatencyTable()
  /// `PluginReport.totals`, sorted by name.
  var totals: [(name: String, value: UInt64)] = []
  /// The number of current values in the shards that the node leads.
  var retained: UInt64 = 0
  /// Brokers that are alive according to gossip, but to which this node has no link.
  var unreachable: [NodeID] = []
  var health = BrokerHealth()
  var memory: UInt64 = 0
  /// What an operator should know, although the node works as it was told to.
  var notices: [String] = []
  /// See `NodeView.unsteady`.
  var unsteady: [NodeID] = []
  var fingerprints: [Fingerprint] = []
  /// See `KnownSettings.ignoredOptions`.
  var ignoredOptions: [String] = []
  /// Nil on a node without a cluster.
  var mapVersion: Int?
  /// Nil on an edge.
  var disk: Disk?
  /// See `PublishingEvidence`.
  var unproven: [ShardID] = []
  /// The newest format level that the node's release supports.
  var newestLevel = FormatLevel.baseline
  /// See `AccessGuard`.
  var lacksRules = false
  /// Nil on an edge.
  var erasure: ErasureReport?
  /// The name of the node whose rules this node lacks, if it is known.
  var rulesFrom: String?

  /// The brokers that this node's report may not reach directly.
  var hardToReach: [NodeID] { unreachable + unsteady }

  /// The input for the cluster's health and for placement.
  var replicas: [ReplicaView] {
    shards.map { shard in
      ReplicaView(
        node: node, shard: shard.id, term: shard.term, condition: shard.condition,
        leaderStatus: shard.isLeader ? shard.leaderStatus : nil, leader: shard.leader, voters: shard.voters)
    }
  }

  /// Whether at most numbers differ. Such changes are sent with the next second, not immediately.
  func hasSameStatus(as other: NodeReport) -> Bool {
    problems == other.problems && unreachable == other.unreachable && unsteady == other.unsteady
      && health.impairment == other.health.impairment && shards.count == other.shards.count
      && mapVersion == other.mapVersion && lacksRules == other.lacksRules && rulesFrom == other.rulesFrom
      && zip(shards, other.shards).allSatisfy {
        $0.id == $1.id && $0.isLeader == $1.isLeader && $0.condition == $1.condition
          && $0.lacksReplica == $1.lacksReplica && $0.voters == $1.voters
      }
  }
}

extension NodeReport {
  /// The name and the kind of the node, from its object in the status.
  var description: (name: String, isBroker: Bool)? {
    guard let object = try? JSONValue(parsing: json.bytes), let name = object["name"]?.string,
      let role = object["role"]?.string
    else { return nil }
    return (name, role != NodeConfiguration.Role.edge.rawValue)
  }
}
