internal import Access
internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Edge
internal import EdgeKit
internal import WAL
internal import HTTPServer
internal import Hosting
internal import Journal
internal import Logging
internal import Reading
internal import Placement
internal import Sealing
internal import Security
internal import ShardAPI
internal import Wire

/// Why a node cannot start, in the form of a log line.
struct NodeStartError: Error {
  let event: String
  let message: String
  var fields: KeyValuePairs<String, LogValue> = [:]
  /// Whether the configuration is wrong, so that another attempt would fail too.
  var isConfiguration = false
}

extension NodeStartError {
  init(invalidRules error: TopicError) {
    self.init(event: "shards", message: "--topic-retention: \(error). Nothing was changed.", isConfiguration: true)
  }

  init(_ error: DataDirectoryError, at path: String) {
    self.init(event: "data-directory", message: error.description, fields: ["path": LogValue(path)])
  }

  init(threadFailure error: SystemError) {
    self.init(
      event: "start",
      message: "The node cannot start a thread. Check the system's limits for threads, open files and memory.",
      fields: ["error": LogValue(error)])
  }
}

/// Prepares a node before its event loops start: opens the data directory, reads the identity and binds the addresses.
/// Creates a `NodePlan` for each run of the event loops.
final class NodeBootstrap {
  private var configuration: NodeConfiguration
  private let log: Log
  private let store: BrokerStore?
  /// An edge has no disk, but it also runs twice with one identity: before and after it has found its cluster.
  private var stateOfEdge: NodeState
  private var settings: StoredSettings
  private let secret: ClusterSecret
  private let host: any Host
  private var machine: any Machine { host.machine }
  private let resolver: Worker
  /// The bound addresses. A port that the system has chosen stays the same in later runs.
  private(set) var addresses: [ClientAddress]
  /// What the plain addresses for HTTP have resolved to.
  private(set) var httpSockets: [String] = []
  private let connections: any Connections
  private let access: AccessStore?
  private var clusterEndpoint: Endpoint
  private let started: Instant
  private let servedCluster: ClusterID?

  /// See `ClusterPlan.servedCluster`.
  init(_ configuration: NodeConfiguration, _ host: any Host, _ log: Log, servedCluster: ClusterID?)
    throws(NodeStartError)
  {
    let machine = host.machine
    self.servedCluster = servedCluster
    self.host = host
    started = machine.monotonicTime()
    self.configuration = configuration
    self.log = log
    addresses = configuration.clientAddresses
    clusterEndpoint = configuration.clusterEndpoint
    settings = StoredSettings(configuration.settings)
    secret = try NodeBootstrap.secret(configuration)
    do throws(UsageError) { connections = try host.connections(for: configuration, secret: secret) } catch {
      throw NodeStartError(event: "certificate", message: error.description, isConfiguration: true)
    }
    do throws(SystemError) { resolver = try Worker(named: "resolver", on: machine) } catch {
      throw NodeStartError(threadFailure: error)
    }
    do throws(UsageError) {
      access = configuration.access.isEmpty ? nil : try AccessStore(configuration.access, on: host)
    } catch {
      throw NodeStartError(event: "access", message: error.description, isConfiguration: true)
    }
    let isAlone = !configuration.isClustered
    stateOfEdge = NodeState(
      node: NodeID(machine.randomNumber()), cluster: isAlone ? ClusterID(machine.randomNumber()) : nil,
      shardMap: configuration.shardMap)
    stateOfEdge.access = access == nil ? nil : .onThisNode
    guard configuration.role != .edge else {
      store = nil
      return
    }
    if isAlone, configuration.needsInit { try NodeBootstrap.requireDataOrInit(configuration, host) }
    try NodeBootstrap.checkFirstRules(configuration, access, host)
    store = try NodeBootstrap.open(configuration, stateOfEdge, host, log)
    if state.cluster != nil { compareOptions(with: state.shardMap, of: "data directory") }
    self.configuration.clusterName = state.clusterName(with: configuration)
    if isAlone, state.cluster == nil {
      throw NodeStartError(
        event: "data-directory",
        message: "This data directory belongs to a broker whose cluster was not formed yet."
          + " Start the node with --join as before, or choose another directory with --data.",
        fields: ["path": LogValue(configuration.dataDirectory)])
    }
  }

  private var state: NodeState { store?.directory.state ?? stateOfEdge }

  private func changeState(_ body: (inout NodeState) -> Void) throws(NodeStartError) {
    guard let store else { return body(&stateOfEdge) }
    do throws(DataDirectoryError) { try store.directory.change(body) } catch {
      throw NodeStartError(error, at: configuration.dataDirectory)
    }
  }

  /// A standalone node creates its cluster together with its data directory, so it cannot wait as a broker does.
  private static func requireDataOrInit(_ configuration: NodeConfiguration, _ host: any Host) throws(NodeStartError) {
    let path = configuration.dataDirectory
    do throws(DataDirectoryError) {
      if try DataDirectory.wasUsed(at: path, in: host.files) { return }
      if try InitRequest(at: path, in: host.files).read() == .waiting { return }
    } catch { throw NodeStartError(error, at: path) }
    throw NodeStartError(
      event: "data-directory",
      message:
        "The data directory is empty, and the node has --bootstrap manual. Nothing was changed. If it had data, mount its volume"
        + " again, or restore a backup with 'tidings restore --data DIR --replace PLACE'. To start empty on purpose, run 'tidings init --data \(path)'.",
      fields: ["path": LogValue(path)], isConfiguration: true)
  }

  /// Runs before the data directory is created, because that stores the first shards for good.
  private static func checkFirstRules(_ configuration: NodeConfiguration, _ access: AccessStore?, _ host: any Host)
    throws(NodeStartError)
  {
    let splits = SplitPlan(from: ShardMap(1), to: configuration.shardMap)
    do throws(TopicError) { try splits.keepWhole(access?.control.applications.withCommonOrder ?? []) } catch {
      let path = configuration.dataDirectory
      let wasUsed: Bool
      do throws(DataDirectoryError) { wasUsed = try DataDirectory.wasUsed(at: path, in: host.files) } catch {
        throw NodeStartError(error, at: path)
      }
      // An application that was added later must not keep the node from starting.
      guard wasUsed else { throw NodeStartError(invalidRules: error) }
    }
  }

  private static func open(
    _ configuration: NodeConfiguration, _ fresh: NodeState, _ host: any Host, _ log: Log
  ) throws(NodeStartError) -> BrokerStore {
    let holder = "node \(configuration.name), process \(host.processID), since \(host.machine.systemTime().timestamp)"
    let directory: DataDirectory
    do throws(DataDirectoryError) {
      directory = try DataDirectory(
        path: configuration.dataDirectory, in: host.files, fresh: fresh, holder: holder,
        upTo: configuration.levels.upperBound)
    } catch {
      throw NodeStartError(error, at: configuration.dataDirectory)
    }
    if let problem = directory.repairedProblem { log.logRepairedState(problem) }
    log.logDamage(in: directory.replayResult)
    if directory.replayResult.rounds > 0 {
      log.info(
        "write-ahead-log",
        "The node did not stop cleanly. The newest messages were recovered from the write-ahead log.",
        ["rounds": LogValue(directory.replayResult.rounds), "writes": LogValue(directory.replayResult.writes)])
    }
    do throws(SystemError) {
      return try BrokerStore(directory, on: host.machine, settings: brokerSettings(configuration)) { log.logEvent($0) }
    } catch { throw NodeStartError(threadFailure: error) }
  }

  /// A cluster with more shards may have begun with this option, and have been split since.
  private func compareOptions(with actual: ShardMap, of place: String) {
    let count = configuration.shardMap.count
    guard count > actual.count else { return }
    log.warning(
      "shards", "--shards \(count) is ignored, because the \(place) exists. Use 'tidings shards split --to \(count)'.",
      ["shards": LogValue(actual.count), "asked-for": LogValue(count)])
  }

  private static func secret(_ configuration: NodeConfiguration) throws(NodeStartError) -> ClusterSecret {
    // A program that can reach loopback can probably read the node's files too, so a secret is optional there. With
    // this fixed text, nodes without a secret cannot join a cluster that has one.
    let text = configuration.clusterSecret ?? Bytes("a cluster on loopback that has no secret\n")
    do throws(ClusterSecretError) {
      return try ClusterSecret(parsing: text.bytes)
    } catch {
      throw NodeStartError(
        event: "cluster-secret", message: "--cluster-secret-file \(configuration.clusterSecretFile ?? ""): \(error)",
        isConfiguration: true)
    }
  }

  /// Makes the node a member of a cluster. Later plans use this cluster.
  func join(_ cluster: ClusterDescription) throws(NodeStartError) {
    do throws(FormatLevelError) {
      try cluster.settings.level.requireSupport(upTo: configuration.levels.upperBound)
    } catch {
      throw NodeStartError(event: "join", message: "The node does not join, because the cluster \(error).")
    }
    if let broker = cluster.securedBroker, access == nil {
      throw NodeStartError(lacksAccessControlOf: broker, rulesFrom: cluster.rulesFrom)
    }
    if store != nil { compareOptions(with: cluster.shards, of: "cluster") }
    settings = StoredSettings(cluster.settings)
    // A broker that joins an existing cluster stores no shards until it is assigned some.
    var held: Set<ShardID> = []
    if case .formed(let certificate) = try formationRecord() {
      let placement = InitialPlacement(certificate)
      held = Set(cluster.shards.all.filter { placement.brokers(of: $0).contains(state.node) })
    }
    try changeState { [settings] state in
      state.cluster = cluster.cluster
      state.clusterName = configuration.clusterName
      state.shardMap = cluster.shards
      state.shards.held = held
      if cluster.hasSecuredFounder, state.access == nil { state.access = .onOtherNodes }
      settings.store(in: &state)
    }
    do throws(DataDirectoryError) { try store?.directory.settleShards() } catch {
      throw NodeStartError(error, at: configuration.dataDirectory)
    }
  }

  func close() {
    resolver.finish()
    access?.stop()
    store?.stop()
  }

  // MARK: Plan

  /// `mailboxes` are those of the event loops.
  func plan(mailboxes: [Mailbox<LoopMessage>]) throws(NodeStartError) -> NodePlan {
    try state.check(configuration)
    if state.origin != .cluster, let name = state.clusterName, name != configuration.clusterName {
      log.warning(
        "cluster-name",
        "The data is from \(ClusterName.describe(name)), and now belongs to"
          + " \(ClusterName.describe(configuration.clusterName)). To keep the name, give all nodes --cluster-name \(name)."
      )
    }
    if access != nil { try changeState { $0.access = .onThisNode } }
    let record = try formationRecord()
    // If the last run ended between these two writes, the cluster was formed, but the node has not joined it yet.
    if case .formed(let certificate) = record, state.cluster == nil {
      try join(ClusterDescription(certificate))
    }
    let cluster = state.cluster
    let listeners = try bindListeners()
    let clusterPlan = ClusterPlan(
      role: configuration.role, port: configuration.isClustered ? try bindClusterPort() : nil,
      awaitsBrokers: configuration.isClustered && configuration.expectedBrokers > 1 && state.origin != .cluster,
      formationSettings: ClusterFormationSettings(
        expectedBrokers: configuration.expectedBrokers, first: configuration.settings),
      formationRecord: record, earlierBrokerCount: configuration.isClustered ? state.brokerCount : 0,
      servedCluster: servedCluster)
    var broker = NodeBootstrap.brokerSettings(configuration)
    broker.noteApplying = host.noteApplying
    let shards = cluster == nil ? configuration.shardMap : state.shardMap
    broker.shardMap = shards
    broker.memoryBytes = configuration.memoryBytes
    if cluster != nil, store != nil {
      try prepareShards(record, &broker)
      try loadSettings(shards: shards)
    }
    broker.cluster = settings.settings
    var edge = edgeSettings(cluster ?? ClusterID(0), shards: shards)
    edge.isForming = cluster == nil
    let httpAddress =
      addresses.first?.endpoint.reachable(at: clusterPlan.port?.advertisedAddress.host ?? configuration.hostName)
      .description ?? ""
    return NodePlan(
      configuration: configuration, node: state.node, cluster: cluster ?? ClusterID(0), seed: machine.randomNumber(),
      store: store,
      broker: broker, edge: edge, listeners: listeners, log: log, httpAddress: httpAddress, started: started,
      host: host, connections: connections, mailboxes: mailboxes, access: access,
      clusterPlan: clusterPlan, hasCluster: cluster != nil, settings: KnownSettings(settings, configuration))
  }

  private func loadSettings(shards: ShardMap) throws(NodeStartError) {
    let stored = StoredSettings(state)
    guard state.origin != .cluster else { return settings = stored ?? StoredSettings(.unknown) }
    if stored == nil, state.hasCreatedShards { try requireRules() }
    if !configuration.isClustered { settings.settings.replicas = 1 }
    // If a restore has found no settings, --shards must not become a plan for the existing shards.
    settings.settings.plannedMap = shards
    settings = stored ?? settings
    let old = settings.settings
    settings.obey(configuration)
    do throws(UsageError) { try Setting.checkLevels(from: old, to: settings.settings) } catch {
      throw NodeStartError(event: "settings", message: "Nothing was changed: \(error).", isConfiguration: true)
    }
    let isRestored = stored != nil && state.optionDigests.isEmpty
    if isRestored { try requireRetention(ofBackup: old) }
    guard settings != stored || isRestored else { return }
    for rule in stored?.settings.rules ?? [] where !settings.settings.rules.map(\.filter).contains(rule.filter) {
      log.warning("settings", "--topic-retention has removed the rule for \(rule.filter), so other limits apply there.")
    }
    try changeState(settings.store)
  }

  /// The old cluster may have ignored these options for years, while `tidings settings` has raised its retention.
  private func requireRetention(ofBackup backup: ClusterSettings) throws(NodeStartError) {
    guard settings.settings.mayKeepLess(than: backup) else { return }
    let restored = Setting.retentionOptions(of: backup, against: settings.settings)
    let given = Setting.retentionOptions(of: settings.settings, against: backup)
    throw NodeStartError(
      event: "settings",
      message:
        "This data directory was restored with \(restored), but the node was started with"
        + " \(given), which can delete messages. Nothing was changed. Start it with the restored"
        + " values. Then 'tidings settings' can change them, and says first what that deletes.", isConfiguration: true)
  }

  /// A node that has lost its rules would delete the messages that they have kept.
  private func requireRules() throws(NodeStartError) {
    guard !configuration.givenSettings.contains(.topicRetention) else { return }
    throw NodeStartError(
      event: "settings",
      message: "The restore has found no settings, and some topics may have had a retention rule. Nothing was changed."
        + " Give all rules with --topic-retention, or 'none'.", isConfiguration: true)
  }

  private func formationRecord() throws(NodeStartError) -> ClusterFormationRecord {
    guard !state.formation.isEmpty else { return .none }
    do throws(CodingError) { return try ClusterFormationRecord(decoding: state.formation) } catch {
      throw NodeStartError(
        event: "data-directory",
        message: "This release cannot read how the cluster was formed: \(error). Start the release that has formed it.")
    }
  }

  /// Decides which members the shards start with. Only the formation record and the origin of a standalone directory
  /// name any, and only until the shards have stored them. A broker that has joined a cluster has neither.
  private func prepareShards(_ record: ClusterFormationRecord, _ broker: inout BrokerSettings) throws(NodeStartError) {
    guard configuration.isClustered || state.origin == .standalone else {
      throw NodeStartError(
        event: "data-directory",
        message:
          "This data directory belongs to a broker of a cluster, and may lack messages that the other brokers have. Nothing was changed."
          + " Start the node with --cluster or --join as before. If most brokers are lost for good, make a new cluster from this directory:"
          + " 'tidings restore --data NEW --replace \(configuration.dataDirectory)'.",
        fields: ["path": LogValue(configuration.dataDirectory)], isConfiguration: true)
    }
    broker.journal.allowsNewLog = !state.hasCreatedShards
    broker.isClustered = configuration.isClustered
    if state.origin == .standalone {
      broker.firstVoters = { [node = state.node] _ in [node] }
    } else if !state.hasCreatedShards, case .formed(let certificate) = record {
      let placement = InitialPlacement(certificate)
      broker.firstVoters = { placement.brokers(of: $0) }
    }
  }

  private func bindListeners() throws(NodeStartError) -> [[ClientListener]] {
    var listeners = [[ClientListener]](repeating: [], count: configuration.loopCount)
    var bound: [ClientAddress] = []
    for var address in addresses {
      do throws(SystemError) {
        // Limit the unsent data in the kernel too, in addition to what the node itself buffers for a client.
        let listening = try machine.listen(
          on: address.endpoint.address, loops: configuration.loopCount, unsentBytes: 128 << 10)
        let hasProxyHeader = configuration.proxyProtocol.contains(address.option)
        for (loopIndex, list) in listening.enumerated() {
          listeners[loopIndex] += list.map {
            ClientListener(
              listener: $0, speaks: address.speaks, isEncrypted: address.isEncrypted, hasProxyHeader: hasProxyHeader)
          }
        }
        if address.endpoint.port == 0, let first = listening[0].first {
          address.endpoint = Endpoint(host: address.endpoint.host, port: first.boundAddress.port)
        }
        bound.append(address)
      } catch {
        let message =
          "Cannot listen for \(address.speaks.title)\(address.isEncrypted ? " with TLS" : ""): \(error)."
          + (address.isOptional ? " The node starts without this address." : "")
          + " Choose another address with \(address.flag)\(address.hintToTurnOff)."
        guard address.isOptional else {
          close(listeners)
          throw NodeStartError(event: "listen", message: message)
        }
        log.warning("listen", message)
      }
    }
    addresses = bound
    httpSockets = listeners[0].filter { $0.speaks == .http && !$0.isEncrypted }.map {
      $0.listener.boundAddress.description
    }
    return listeners
  }

  private func close(_ listeners: [[ClientListener]]) {
    for list in listeners { for each in list { each.listener.close() } }
  }

  /// TCP and UDP use the same port number. One that the system chooses for TCP can be in use for UDP.
  private func openClusterSockets(attempts: Int = 16) throws(SystemError) -> (any Listener, any DatagramSocket) {
    let address = clusterEndpoint.address
    let listeners = try machine.listen(on: address, loops: 1, unsentBytes: nil)[0]
    do throws(SystemError) {
      return (listeners[0], try machine.bindDatagrams(to: listeners[0].boundAddress, acceptsV4: address.isWildcard))
    } catch {
      for listener in listeners { listener.close() }
      guard address.port == 0, case .addressInUse = error, attempts > 1 else { throw error }
      return try openClusterSockets(attempts: attempts - 1)
    }
  }

  private func bindClusterPort() throws(NodeStartError) -> ClusterPort.Plan {
    let listener: any Listener
    let datagrams: any DatagramSocket
    do throws(SystemError) { (listener, datagrams) = try openClusterSockets() } catch {
      throw NodeStartError(
        event: "listen", message: "Cannot open the cluster port: \(error). Choose another address with --cluster.")
    }
    let bound = listener.boundAddress
    clusterEndpoint = Endpoint(host: clusterEndpoint.host, port: bound.port)
    let address = try advertised(bound)
    let time = UInt64(max(0, machine.systemTime().milliseconds))
    try changeState { state in
      // It rises even if the clock was set back, so that other nodes can tell which run is the later one.
      state.incarnation = max(time, state.incarnation + 1)
      if state.access == .opened, state.openedSince == nil { state.openedSince = state.incarnation }
      state.clusterName = configuration.clusterName
      state.move(to: address, joining: configuration.join)
    }
    return ClusterPort.Plan(
      secret: secret, join: configuration.join, listener: listener, datagrams: datagrams, resolver: resolver,
      advertisedAddress: address, earlierBrokers: state.brokerAddresses.compactMap { SocketAddress(text: $0) },
      brokerNames: brokerNames(), incarnation: state.incarnation)
  }

  private func brokerNames() -> BrokerNames {
    guard let stored = state.brokerNames else { return BrokerNames() }
    do throws(CodingError) { return try BrokerNames(decoding: stored) } catch {
      log.warning("state", "The stored names of the brokers cannot be read: \(error). The node learns them again.")
      return BrokerNames()
    }
  }

  /// The address that other nodes connect to: the configured one, or the bound one. If the node listens on all
  /// addresses, it is the address that the host name resolves to, as in a container.
  private func advertised(_ bound: SocketAddress) throws(NodeStartError) -> SocketAddress {
    guard let configured = configuration.advertise else {
      guard bound.isUnspecified else { return bound }
      if let own = machine.reachableAddress(of: configuration.hostName, like: bound) { return own }
      throw NodeStartError(
        event: "listen",
        message:
          "--cluster \(configuration.clusterEndpoint) listens on all addresses, but the host name '\(configuration.hostName)'"
          + " resolves to no address that other nodes can reach. Set --advertise HOST:PORT.")
    }
    do throws(SystemError) {
      guard
        let address = try machine.resolve(
          Address(host: configured.host, port: configured.port == 0 ? bound.port : configured.port)
        ).first
      else {
        throw SystemError.addressUnavailable(configured.description)
      }
      return address
    } catch {
      throw NodeStartError(event: "listen", message: "Cannot use --advertise \(configured): \(error).")
    }
  }

  // MARK: Settings

  private static func brokerSettings(_ configuration: NodeConfiguration) -> BrokerSettings {
    var settings = BrokerSettings()
    settings.features = shardFeatures
    settings.journal.segmentBytes = configuration.memory.segment(atMost: settings.journal.segmentBytes)
    if configuration.loopCount >= 8 { settings.readingThreads = 4 }
    configuration.adjustBroker(&settings)
    return settings
  }

  private func edgeSettings(_ cluster: ClusterID, shards: ShardMap) -> EdgeSettings {
    var settings = EdgeSettings(
      cluster: cluster, node: state.node, nodeName: configuration.name, version: TidingsNode.version,
      shardMap: shards)
    settings.clusterName = configuration.clusterName
    settings.trustedProxies = configuration.trustedProxies
    settings.userMemory = configuration.userMemoryBytes ?? configuration.memory.user
    settings.fanout.totalCacheBytes = ShardMemory(bytes: configuration.memoryBytes).cache / configuration.loopCount
    settings.memory = configuration.memory.process
    settings.credentialCacheBytes = configuration.memory.credentials(loops: configuration.loopCount)
    settings.clientMemory = configuration.memory.clients(perUser: settings.userMemory)
    settings.unansweredBytes = configuration.memory.unanswered(loops: configuration.loopCount, hasUsers: access != nil)
    settings.waitingPageBytes = configuration.memory.waitingPages(
      loops: configuration.loopCount, atMost: settings.waitingPageBytes)
    settings.fanout.recentUnstoredBytes = configuration.memory.waitingPages(
      loops: configuration.loopCount, atMost: settings.fanout.recentUnstoredBytes)
    settings.reading.heldPushBytes = configuration.memory.waitingPages(
      loops: configuration.loopCount, atMost: settings.reading.heldPushBytes)
    settings.writeTimeout = configuration.writeTimeout
    settings.heartbeat = configuration.heartbeat
    settings.maximumConnections = configuration.maximumConnections
    settings.outgoingRequests = DescriptorBudget.outgoingRequests(within: machine.descriptorLimit())
    settings.access = SharedAccess(access?.control)
    configuration.adjustEdge(&settings)
    return settings
  }
}
