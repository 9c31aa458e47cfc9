internal import Core
internal import Gossip
internal import Placement
internal import Reactor
internal import Sealing
internal import Synchronization
internal import Wire

/// The settings of a node that is part of a cluster.
struct ClusterPlan: Sendable {
  let role: NodeConfiguration.Role
  let secret: ClusterSecret
  let join: [Endpoint]
  let formationSettings: ClusterFormationSettings
  /// The bound sockets of the cluster port.
  let sockets: ClusterSockets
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

/// Holds the sockets of the cluster port until the first reactor starts and removes them.
final class ClusterSockets: Sendable {
  struct Pair: Sendable {
    let listener: TCPListener
    let datagrams: UDPSocket
  }

  private let pair: Mutex<Pair?>

  init(_ pair: Pair) { self.pair = Mutex(pair) }

  func removePair() -> Pair? {
    pair.withLock { held in
      defer { held = nil }
      return held
    }
  }

  /// Binds TCP and UDP to the same port number.
  static func bind(_ endpoint: Endpoint) throws(ReactorError) -> Pair {
    let listener = try TCPListener.listen(Address(host: endpoint.host, port: endpoint.port), loops: 1)[0][0]
    do throws(ReactorError) {
      let isEverywhere = endpoint.host == "*"
      return Pair(listener: listener, datagrams: try UDPSocket.bind(listener.boundAddress, acceptsV4: isEverywhere))
    } catch {
      listener.close()
      throw error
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
