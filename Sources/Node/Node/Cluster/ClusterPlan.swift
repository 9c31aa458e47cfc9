internal import Configuration
internal import Core
internal import Gossip
internal import Placement
internal import Wire

/// A node's place in its cluster.
struct ClusterPlan: Sendable {
  let role: NodeConfiguration.Role
  /// nil on a standalone node, which is a cluster of one that no other node can join.
  let port: ClusterPort.Plan?
  /// The directory was standalone or restored, and `--bootstrap-expect` promises more brokers. Like a new cluster, it
  /// serves only when they are there: alone, it could be a second cluster beside the one that it was meant to join.
  let awaitsBrokers: Bool
  let formationSettings: ClusterFormationSettings
  /// The formation record in the data directory. An edge has none.
  let formationRecord: ClusterFormationRecord
  /// The number of brokers that this node knew before it was started, or 0.
  let earlierBrokerCount: Int
  /// The cluster that this edge has served before its brokers were restored.
  let servedCluster: ClusterID?

  var isBroker: Bool { role != .edge }

  var roles: NodeRoles {
    switch role {
    case .all: [.broker, .edge]
    case .broker: [.broker]
    case .edge: [.edge]
    }
  }

  var gossipRole: MemberProfile.Role {
    switch role {
    case .all: .all
    case .broker: .broker
    case .edge: .edge
    }
  }
}

/// Which brokers store which shard when a cluster has just been formed. The brokers are arranged in a ring, and
/// neighbours share shards, so that all brokers store and lead the same number.
struct InitialPlacement: Sendable {
  let members: [NodeID]
  let replicas: Int

  init(_ certificate: ClusterDefinition) {
    members = certificate.members
    replicas = min(certificate.settings.first.replicas, certificate.members.count)
  }

  /// The voters of a shard. The first one should become the leader.
  func brokers(of shard: ShardID) -> [NodeID] {
    (0..<replicas).map { members[(shard.index + $0) % members.count] }
  }
}

/// The cluster that a node has found or formed while running.
struct ClusterDescription: Sendable {
  let cluster: ClusterID
  let shards: ShardMap
  let settings: ClusterSettings
  /// A broker that demands access control of this node.
  var securedBroker: MemberProfile?
  /// See `NodeHello.rulesFrom`.
  var rulesFrom: String?
  /// Whether this broker has formed the cluster together with a broker that has access control. Unlike a joining
  /// broker, it cannot back out.
  var hasSecuredFounder = false
}

extension ClusterDescription {
  init(_ formed: ClusterDefinition) {
    self.init(cluster: formed.cluster, shards: formed.settings.first.plannedMap, settings: formed.settings.first)
  }
}
