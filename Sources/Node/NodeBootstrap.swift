internal import Broker
internal import Core
internal import Disks
internal import Edge
internal import Glibc
internal import GroupLogs
internal import Journal
internal import MQTT
internal import Placement
internal import Reactor
internal import Sealing
internal import Security

/// Why a node cannot start, in the form of a log line.
struct NodeStartError: Error {
  let event: String
  let message: String
  var fields: KeyValuePairs<String, LogValue> = [:]
  /// Whether the configuration is wrong, so that another attempt would fail too.
  var isConfiguration = false
}

/// Prepares a node before its reactors start: opens the data directory, reads the identity and binds the addresses. Creates a
/// `NodePlan` for each run of the reactors.
final class NodeBootstrap {
  private let configuration: NodeConfiguration
  private let log: Log
  private let store: BrokerStore?
  private var identity: NodeIdentity
  private var replicas: Int
  private let secret: ClusterSecret
  private var random = SystemRandomNumberGenerator()
  /// The bound addresses. A port that the system has chosen stays the same in later runs.
  private(set) var addresses: [String] = []
  private var http: [Endpoint]
  /// The bound address; nil if there is no MQTT listener.
  private(set) var mqtt: Endpoint?
  /// The bound addresses for encrypted connections.
  private(set) var https: [Endpoint]
  private(set) var mqtts: Endpoint?
  private let certificates: CertificateStore?
  private let access: AccessStore?
  private var clusterEndpoint: Endpoint
  private let started = SystemClock.monotonic()

  init(_ configuration: NodeConfiguration, _ log: Log) throws(NodeStartError) {
    self.configuration = configuration
    self.log = log
    http = configuration.http
    mqtt = configuration.mqtt
    https = configuration.https
    mqtts = configuration.mqtts
    clusterEndpoint = configuration.clusterEndpoint
    replicas = configuration.isClustered ? configuration.replicas : 1
    secret = try NodeBootstrap.secret(configuration)
    certificates = try NodeBootstrap.certificates(configuration, secret)
    do throws(UsageError) { access = configuration.access.isEmpty ? nil : try AccessStore(configuration.access) } catch {
      throw NodeStartError(event: "access", message: error.description, isConfiguration: true)
    }
    let isAlone = !configuration.isClustered
    let newIdentity = NodeIdentity(
      node: NodeID(random.next()), cluster: isAlone ? ClusterID(random.next()) : nil, shards: isAlone ? configuration.shards : 0)
    guard configuration.role != .edge else {
      store = nil
      identity = newIdentity
      return
    }
    do throws(DataDirectoryError) {
      let store = try NodeBootstrap.open(configuration, newIdentity, log)
      self.store = store
      identity = store.directory.identity
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description, fields: ["path": LogValue(configuration.dataDirectory)])
    }
    logDirectoryState()
    if isAlone, identity.cluster == nil {
      throw NodeStartError(
        event: "data-directory",
        message: "This data directory belongs to a broker whose cluster was not formed yet."
          + " Start the node with --join as before, or choose another directory with --data.",
        fields: ["path": LogValue(configuration.dataDirectory)])
    }
  }

  private static func open(_ configuration: NodeConfiguration, _ newIdentity: NodeIdentity, _ log: Log) throws(DataDirectoryError) -> BrokerStore {
    let holder = "node \(configuration.name), process \(getpid()), since \(SystemClock.wall().timestamp)"
    return try BrokerStore(
      path: configuration.dataDirectory, fresh: newIdentity, holder: holder, durability: configuration.durability == .fsync ? .fsync : .memory,
      onGroupLogError: { error in
        log.error(
          "group-log", "The group log cannot be used, so each shard syncs its own files. Publishing is slower, but no data is lost.",
          ["error": LogValue(error)])
      })
  }

  private func logDirectoryState() {
    if let replay = store?.directory.replayResult { logReplay(replay) }
    if identity.cluster != nil, identity.shards != configuration.shards, configuration.shards != NodeConfiguration.defaultShards {
      log.warning(
        "shards", "The data directory has \(identity.shards) shards, and this number cannot change. --shards \(configuration.shards) is ignored.",
        ["born-with": LogValue(identity.shards), "asked-for": LogValue(configuration.shards)])
    }
  }

  private func logReplay(_ replay: GroupLogReplayResult) {
    for each in replay.damaged {
      let shards = each.shards.map { "\($0)" }.joined(separator: " ")
      log.error(
        "group-log",
        "\(each.name) is damaged, so these shards may lack their newest messages. In a cluster, this broker copies them from the others."
          + " Without other replicas, they can be read but refuse publishes: see 'Damage' in docs/operate/operations.md.",
        ["damage": LogValue("\(each.damage)"), "shards": LogValue(shards), "kept-as": LogValue(each.quarantinedAs ?? "nothing")])
    }
    guard replay.rounds > 0 else { return }
    log.info(
      "group-log", "The node did not stop cleanly. The newest messages were recovered from the group log.",
      ["rounds": LogValue(replay.rounds), "writes": LogValue(replay.writes)])
  }

  private static func secret(_ configuration: NodeConfiguration) throws(NodeStartError) -> ClusterSecret {
    // A program that can reach loopback can probably read the node's files too, so a secret is optional there. With this
    // fixed text, nodes without a secret cannot join a cluster that has one.
    let text = configuration.clusterSecret ?? Bytes("a cluster on loopback that has no secret\n")
    do throws(ClusterSecretError) {
      return try ClusterSecret(parsing: text.bytes)
    } catch {
      throw NodeStartError(
        event: "cluster-secret", message: "--cluster-secret-file \(configuration.clusterSecretFile ?? ""): \(error)", isConfiguration: true)
    }
  }

  private static func certificates(_ configuration: NodeConfiguration, _ secret: ClusterSecret) throws(NodeStartError) -> CertificateStore? {
    guard let files = CertificateFiles(configuration) else { return nil }
    // Without a secret file, the cluster's secret is known to everyone. The clients' sessions then end with the node's process.
    var random = SystemRandomNumberGenerator()
    let ownKey: InlineArray<4, UInt64> = InlineArray { _ in random.next() }
    let tickets = configuration.clusterSecret == nil ? SessionTicketSecret(random: ownKey.span.bytes) : secret.sendingKey.sessionTickets
    do throws(UsageError) {
      return try CertificateStore(files, tickets: tickets)
    } catch {
      throw NodeStartError(event: "certificate", message: error.description, isConfiguration: true)
    }
  }

  /// Makes the node a member of a cluster. Later plans use this cluster.
  func join(_ cluster: ClusterDescription) throws(NodeStartError) {
    identity.cluster = cluster.cluster
    identity.shards = cluster.shards
    replicas = cluster.replicas
    guard let store else { return }
    var formedHere = false
    if case .formed = try formationRecord() { formedHere = true }
    do throws(DataDirectoryError) {
      // A broker that joins an existing cluster stores no shards until it is assigned some.
      if !formedHere { _ = try store.openHeldShards(initial: []) }
      try store.directory.save(identity)
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  func close() {
    access?.stop()
    store?.stop()
  }

  // MARK: Plan

  func plan() throws(NodeStartError) -> NodePlan {
    let record = try formationRecord()
    // If the last run ended between these two writes, the cluster was formed, but the node's identity does not contain it yet.
    if case .formed(let certificate) = record, identity.cluster == nil {
      try join(ClusterDescription(cluster: certificate.cluster, shards: certificate.settings.shards, replicas: certificate.settings.replicas))
    }
    let cluster = identity.cluster
    let listeners = try bindListeners()
    let clusterPlan = configuration.isClustered ? try clusterPlan(record) : nil
    var broker = brokerSettings()
    if configuration.isClustered, case .formed(let certificate) = record { replicas = certificate.settings.replicas }
    let heldShards = cluster == nil ? nil : try prepareShards(record, &broker)
    let shards = cluster == nil ? configuration.shards : identity.shards
    var edge = edgeSettings(cluster ?? ClusterID(0), shards: shards)
    edge.retriesPublishes = configuration.isClustered
    edge.isForming = cluster == nil
    let httpAddress = http.first?.reachable(at: clusterPlan?.advertisedAddress.host ?? configuration.hostName).description ?? ""
    return NodePlan(
      configuration: configuration, node: identity.node, cluster: cluster ?? ClusterID(0), shardCount: shards, seed: random.next(), store: store,
      broker: broker, edge: edge, listeners: ListenerPool(listeners), log: log, httpAddress: httpAddress, started: started,
      certificates: certificates, access: access,
      clusterPlan: clusterPlan, hasCluster: cluster != nil, replicas: replicas, holdings: heldShards)
  }

  private func formationRecord() throws(NodeStartError) -> ClusterFormationRecord {
    guard let store else { return .none }
    let text: String?
    do throws(DataDirectoryError) {
      text = try store.directory.read(.formation)
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
    guard let text else { return .none }
    guard let record = FormationRecordText.record(in: text) else {
      throw NodeStartError(
        event: "data-directory",
        message: "The file 'birth' in data directory \(configuration.dataDirectory) is damaged. Nothing was changed. Restore the file"
          + " from any backup (it never changes once the node is in a cluster), or see 'A broker is lost' in docs/operate/operations.md.")
    }
    return record
  }

  /// Decides which members the shards start with. Only the formation record and the record of a standalone directory name any, and only until the
  /// shards have stored them. A broker that has joined a cluster has neither. Returns the shards of a broker in a cluster.
  private func prepareShards(_ record: ClusterFormationRecord, _ broker: inout BrokerSettings) throws(NodeStartError) -> HeldShards? {
    guard let store else { return nil }
    let node = identity.node
    do throws(DataDirectoryError) {
      let made = try store.directory.read(.shardsCreated)
      broker.journal.allowsNewLog = made == nil
      broker.isClustered = configuration.isClustered
      let wasStandalone = made == DataDirectory.ShardOrigin.standalone.rawValue
      if !configuration.isClustered || wasStandalone {
        broker.firstVoters = { _ in [node] }
      } else if made == nil, case .formed(let certificate) = record {
        let placement = InitialPlacement(certificate)
        broker.firstVoters = { placement.brokers(of: $0) }
      }
      if configuration.isClustered {
        return try store.openHeldShards(initial: (0..<identity.shards).map { ShardID($0) }.filter { broker.firstVoters($0).contains(node) })
      }
      let hasJoined = try store.directory.read(.heldShards) != nil || made == DataDirectory.ShardOrigin.cluster.rawValue
      if wasStandalone || !hasJoined { return nil }
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
    throw NodeStartError(
      event: "data-directory",
      message: "This data directory belongs to a broker of a cluster, and may lack messages that the other brokers have. Nothing was changed."
        + " Start the node with --cluster or --join as before, or read its messages with 'tidings export'.",
      fields: ["path": LogValue(configuration.dataDirectory)], isConfiguration: true)
  }

  private func bindListeners() throws(NodeStartError) -> [[ClientListener]] {
    var listeners = [[ClientListener]](repeating: [], count: configuration.reactors)
    func claim(_ endpoint: Endpoint, speaking clientProtocol: ListenerProtocol, isEncrypted: Bool = false) throws(ReactorError) -> Endpoint {
      var options = SocketOptions()
      // Limit the unsent data in the kernel too, in addition to what the node itself buffers for a client.
      options.unsentLowWater = 128 << 10
      let listening = try TCPListener.listen(Address(host: endpoint.host, port: endpoint.port), loops: configuration.reactors, options: options)
      for (reactor, list) in listening.enumerated() {
        listeners[reactor] += list.map { ClientListener(listener: $0, speaks: clientProtocol, isEncrypted: isEncrypted) }
      }
      guard endpoint.port == 0, let bound = listening[0].first else { return endpoint }
      return Endpoint(host: endpoint.host, port: bound.boundAddress.port)
    }
    do throws(ReactorError) {
      for index in http.indices { http[index] = try claim(http[index], speaking: .http) }
    } catch {
      close(listeners)
      throw NodeStartError(event: "listen", message: "Cannot listen for HTTP: \(error). Choose another address with --http.")
    }
    addresses = listeners[0].map { $0.listener.boundAddress.description }
    do throws(ReactorError) {
      for index in https.indices { https[index] = try claim(https[index], speaking: .http, isEncrypted: true) }
      if let endpoint = mqtts { mqtts = try claim(endpoint, speaking: .mqtt, isEncrypted: true) }
    } catch {
      close(listeners)
      throw NodeStartError(event: "listen", message: "Cannot listen for TLS: \(error). Choose another address with --https or --mqtts.")
    }
    guard let endpoint = mqtt else { return listeners }
    do throws(ReactorError) {
      mqtt = try claim(endpoint, speaking: .mqtt)
    } catch {
      guard configuration.isMQTTExplicit else {
        mqtt = nil
        log.warning("listen", "MQTT is available only over WebSocket: \(error). Choose another address with --mqtt, or use --mqtt off.")
        return listeners
      }
      close(listeners)
      throw NodeStartError(event: "listen", message: "Cannot listen for MQTT: \(error). Choose another address with --mqtt, or use --mqtt off.")
    }
    return listeners
  }

  private func close(_ listeners: [[ClientListener]]) {
    for list in listeners { for each in list { each.listener.close() } }
  }

  private func clusterPlan(_ record: ClusterFormationRecord) throws(NodeStartError) -> ClusterPlan {
    let sockets: ClusterSockets.Pair
    do throws(ReactorError) {
      sockets = try ClusterSockets.bind(clusterEndpoint)
    } catch {
      throw NodeStartError(event: "listen", message: "Cannot open the cluster port: \(error). Choose another address with --cluster.")
    }
    let bound = sockets.listener.boundAddress
    clusterEndpoint = Endpoint(host: clusterEndpoint.host, port: bound.port)
    let formationSettings = ClusterFormationSettings(
      expectedBrokers: configuration.expectedBrokers, shards: configuration.shards, replicas: configuration.replicas)
    return ClusterPlan(
      role: configuration.role, secret: secret, join: configuration.join, formationSettings: formationSettings, sockets: ClusterSockets(sockets),
      advertisedAddress: try advertised(bound), incarnation: try incarnation(), formationRecord: record)
  }

  /// Higher than in all earlier runs, even if the clock was set back. Other nodes refuse a node that looks like an older copy
  /// of one that they know.
  private func incarnation() throws(NodeStartError) -> UInt64 {
    let clock = UInt64(max(1, SystemClock.wall().milliseconds))
    guard let store else { return clock }
    do throws(DataDirectoryError) {
      let last = try store.directory.read(.incarnation).flatMap { UInt64($0) } ?? 0
      let incarnation = max(clock, last + 1)
      try store.directory.write(.incarnation, String(incarnation))
      return incarnation
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  /// The address that other nodes connect to: the configured one, or the bound one. If the node listens on all addresses, it
  /// is the address that the host name resolves to, as in a container.
  private func advertised(_ bound: SocketAddress) throws(NodeStartError) -> SocketAddress {
    guard let configured = configuration.advertise else {
      guard bound.isUnspecified else { return bound }
      if let own = NodeBootstrap.address(of: configuration.hostName, like: bound) { return own }
      throw NodeStartError(
        event: "listen",
        message: "--cluster \(configuration.clusterEndpoint) listens on all addresses, but the host name '\(configuration.hostName)'"
          + " resolves to no address that other nodes can reach. Set --advertise HOST:PORT.")
    }
    do throws(ReactorError) {
      guard let address = try Address(host: configured.host, port: configured.port == 0 ? bound.port : configured.port).resolve().first else {
        throw ReactorError.addressUnavailable(configured.description)
      }
      return address
    } catch {
      throw NodeStartError(event: "listen", message: "Cannot use --advertise \(configured): \(error).")
    }
  }

  /// The first address of a host name that other nodes can reach and that the bound socket accepts; nil if there is none.
  static func address(of host: String, like bound: SocketAddress) -> SocketAddress? {
    do throws(ReactorError) {
      return try Address(host: host, port: bound.port).resolve().first {
        !$0.isLoopback && !$0.isUnspecified && (bound.family == .v6 || $0.family == .v4)
      }
    } catch {
      return nil // An unresolvable host name is no error; it only cannot be advertised.
    }
  }

  // MARK: Settings

  private func brokerSettings() -> BrokerSettings {
    var settings = BrokerSettings()
    let forever = Int64(100 * 365 * 24 * 3600) * 1000
    settings.retention = Retention(
      ageMilliseconds: configuration.retention.age.map { Int64($0.milliseconds) } ?? forever, bytes: configuration.retention.bytes ?? Int.max)
    settings.topicRetention = configuration.topicRetention
    settings.maximumRetainedBytes = configuration.maximumRetainedBytes
    settings.journal.claimsDurability = configuration.durability == .fsync
    return settings
  }

  private func edgeSettings(_ cluster: ClusterID, shards: Int) -> EdgeSettings {
    var settings = EdgeSettings(cluster: cluster, node: identity.node, nodeName: configuration.name, version: TidingsNode.version, shardCount: shards)
    settings.userMemory = configuration.userMemoryBytes
    settings.fanout.readerBuffer = configuration.readerBufferBytes
    settings.writeTimeout = configuration.writeTimeout
    settings.heartbeat = configuration.heartbeat
    settings.maximumMessage = configuration.maximumMessageBytes
    settings.maximumConnections = configuration.maximumConnections
    settings.diagnostics = configuration.diagnostics
    settings.origins = configuration.origins
    settings.hosts = configuration.hostPolicy
    settings.access = access?.control
    settings.mqtt = configuration.mqttLimits
    settings.servesMQTT = configuration.mqtt != nil || configuration.mqtts != nil
    settings.mqtt.maximumPacketSize =
      configuration.mqttMaximumPacketBytes ?? configuration.maximumMessageBytes + NodeConfiguration.mqttPacketOverhead
    return settings
  }
}
