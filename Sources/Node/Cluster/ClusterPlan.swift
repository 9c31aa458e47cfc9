internal import Core
internal import Gossip
internal import Hosting
internal import Placement
internal import Sealing
internal import Wire

/// The settings of a node that is part of a cluster.
struct ClusterPlan: Sendable {
  let role: NodeConfiguration.Role
  let secret: ClusterSecret
  let join: [Endpoint]
  let formationSettings: ClusterFormationSettings
  /// The bound sockets of the cluster port.
  let listener: any Listener
  let datagrams: any DatagramSocket
  /// Resolves the names in `join`, which can block.
  let resolver: Worker
  /// The address that other nodes connect to.
  let advertisedAddress: SocketAddress
  /// Increases with every start.
  let incarnation: UInt64
  /// The formation record in the data directory. An edge has none.
  let formationRecord: ClusterFormationRecord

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

/// Which brokers store which shard when a cluster has just been formed. The brokers are arranged in a ring, and neighbours
/// share shards, so that all brokers store and lead the same number.
struct InitialPlacement: Sendable {
  let members: [NodeID]
  let replicas: Int

  init(_ certificate: ClusterDefinition) {
    members = certificate.members
    replicas = min(certificate.settings.replicas, certificate.members.count)
  }

  /// The voters of a shard. The first one should become the leader.
  func brokers(of shard: ShardID) -> [NodeID] {
    (0..<replicas).map { members[(shard.index + $0) % members.count] }
  }
}

/// The cluster that a node has found or formed while running.
struct ClusterDescription: Sendable {
  let cluster: ClusterID
  let shards: Int
  let replicas: Int

  /// Whether a broker could have been started with these numbers.
  var isPossible: Bool { ServeOption.Bounds.shards.contains(shards) && ServeOption.Bounds.replicas.contains(replicas) }
}
