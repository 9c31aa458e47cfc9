internal import Access
internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Edge
internal import EdgeKit
internal import GroupLogs
internal import HTTPServer
internal import Hosting
internal import Journal
internal import Logging
internal import Placement
internal import Sealing
internal import Security
internal import ShardAPI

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

/// Prepares a node before its reactors start: opens the data directory, reads the identity and binds the addresses.
/// Creates a `NodePlan` for each run of the reactors.
final class NodeBootstrap {
  private let configuration: NodeConfiguration
  private let log: Log
  private let store: BrokerStore?
  private var identity: NodeIdentity
  private var settings: SettingsFile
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
  private var lastIncarnation: UInt64 = 0

  init(_ configuration: NodeConfiguration, _ host: any Host, _ log: Log) throws(NodeStartError) {
    let machine = host.machine
    self.host = host
    started = machine.monotonicTime()
    self.configuration = configuration
    self.log = log
    addresses = configuration.clientAddresses
    clusterEndpoint = configuration.clusterEndpoint
    settings = SettingsFile(configuration.settings)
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
    let newIdentity = NodeIdentity(
      node: NodeID(machine.randomNumber()), cluster: isAlone ? ClusterID(machine.randomNumber()) : nil,
      shards: configuration.shardMap)
    guard configuration.role != .edge else {
      store = nil
      identity = newIdentity
      return
    }
    try NodeBootstrap.checkFirstRules(configuration, access, host)
    let store = try NodeBootstrap.open(configuration, newIdentity, host, log)
    self.store = store
    identity = store.directory.identity
    logReplay(store.directory.replayResult)
    if identity.cluster != nil { compareOptions(with: try shardMap(), of: "data directory") }
    if isAlone, identity.cluster == nil {
      throw NodeStartError(
        event: "data-directory",
        message: "This data directory belongs to a broker whose cluster was not formed yet."
          + " Start the node with --join as before, or choose another directory with --data.",
        fields: ["path": LogValue(configuration.dataDirectory)])
    }
  }

  /// Runs before the data directory is created, because that stores the first shards for good.
  private static func checkFirstRules(_ configuration: NodeConfiguration, _ access: AccessStore?, _ host: any Host)
    throws(NodeStartError)
  {
    let splits = SplitPlan(from: ShardMap(1), to: configuration.shardMap)
    do throws(TopicError) { try splits.keepWhole(access?.control.applications.withCommonOrder ?? []) } catch {
      let path = configuration.dataDirectory
      let wasUsed: Bool
      do throws(DataDirectoryError) { wasUsed = try DataDirectory.hasIdentity(at: path, in: host.files) } catch {
        throw NodeStartError(error, at: path)
      }
      // An application that was added later must not keep the node from starting.
      guard wasUsed else { throw NodeStartError(invalidRules: error) }
    }
  }

  private static func open(
    _ configuration: NodeConfiguration, _ newIdentity: NodeIdentity, _ host: any Host, _ log: Log
  ) throws(NodeStartError) -> BrokerStore {
    let holder = "node \(configuration.name), process \(host.processID), since \(host.machine.systemTime().timestamp)"
    let directory: DataDirectory
    do throws(DataDirectoryError) {
      directory = try DataDirectory(
        path: configuration.dataDirectory, in: host.files, fresh: newIdentity, holder: holder)
    } catch {
      throw NodeStartError(error, at: configuration.dataDirectory)
    }
    do throws(SystemError) {
      return try BrokerStore(directory, on: host.machine, settings: brokerSettings(configuration)) { error in
        log.error(
          "group-log",
          "The group log cannot be used, so each shard syncs its own files. Publishing is slower, but no data is lost.",
          ["error": LogValue(error)])
      } onShortage: { error in
        log.warning(
          "shortage",
          "Writes to the disk wait, because the node cannot open a file; retrying. No data is lost. Raise the limit of open files.",
          ["error": LogValue(error)])
      }
    } catch { throw NodeStartError(threadFailure: error) }
  }

  /// A cluster with more shards may have begun with this option, and have been split since.
  private func compareOptions(with actual: ShardMap, of place: String) {
    guard let count = configuration.shardOptions.count, count > actual.count else { return }
    log.warning(
      "shards", "--shards \(count) is ignored, because the \(place) exists. Use 'tidings shards split --to \(count)'.",
      ["shards": LogValue(actual.count), "asked-for": LogValue(count)])
  }

  /// The newest map that the node knows before its event loops run.
  private func shardMap() throws(NodeStartError) -> ShardMap {
    guard identity.cluster != nil else { return configuration.shardMap }
    do throws(DataDirectoryError) { return try store?.directory.shardMap() ?? identity.shards } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  private func logReplay(_ replay: GroupLogReplayResult) {
    for each in replay.damaged {
      let shards = each.shards.map { "\($0)" }.joined(separator: " ")
      log.error(
        "group-log",
        "\(each.name) is damaged, so these shards may lack their newest messages. In a cluster, this broker copies them from the others."
          + " Without other replicas, they can be read but refuse publishes: see 'Damage' in docs/operate/operations.md.",
        [
          "damage": LogValue("\(each.damage)"), "shards": LogValue(shards),
          "kept-as": LogValue(each.quarantinedAs ?? "nothing"),
        ])
    }
    guard replay.rounds > 0 else { return }
    log.info(
      "group-log", "The node did not stop cleanly. The newest messages were recovered from the group log.",
      ["rounds": LogValue(replay.rounds), "writes": LogValue(replay.writes)])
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
    if store != nil { compareOptions(with: cluster.shards, of: "cluster") }
    identity.cluster = cluster.cluster
    identity.shards = cluster.shards
    settings = SettingsFile(cluster.settings)
    guard let store else { return }
    var formedHere = false
    if case .formed = try formationRecord() { formedHere = true }
    do throws(DataDirectoryError) {
      // A broker that joins an existing cluster stores no shards until it is assigned some.
      if !formedHere { _ = try store.openHeldShards(initial: []) }
      try store.directory.write(.settings, settings.text)
      try store.directory.save(identity)
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  func close() {
    resolver.finish()
    access?.stop()
    store?.stop()
  }

  // MARK: Plan

  /// `mailboxes` are those of the event loops.
  func plan(mailboxes: [Mailbox<ReactorMessage>]) throws(NodeStartError) -> NodePlan {
    let record = try formationRecord()
    // If the last run ended between these two writes, the cluster was formed, but the node's identity does not contain
    // it yet.
    if case .formed(let certificate) = record, identity.cluster == nil {
      try join(ClusterDescription(certificate))
    }
    let cluster = identity.cluster
    let listeners = try bindListeners()
    let clusterPlan = ClusterPlan(
      role: configuration.role, port: configuration.isClustered ? try bindClusterPort() : nil,
      awaitsBrokers: try awaitsBrokers(),
      formationSettings: ClusterFormationSettings(
        expectedBrokers: configuration.expectedBrokers, first: configuration.settings),
      formationRecord: record, earlierBrokerCount: try earlierBrokerCount())
    var broker = NodeBootstrap.brokerSettings(configuration)
    let shards = try shardMap()
    broker.shardMap = shards
    let heldShards = cluster == nil ? nil : try prepareShards(record, &broker)
    broker.memoryBytes = configuration.memoryBytes
    if cluster != nil, let store { try loadSettings(from: store.directory, shards: shards) }
    broker.cluster = settings.settings
    var edge = edgeSettings(cluster ?? ClusterID(0), shards: shards)
    edge.isForming = cluster == nil
    let httpAddress =
      addresses.first?.endpoint.reachable(at: clusterPlan.port?.advertisedAddress.host ?? configuration.hostName)
      .description ?? ""
    return NodePlan(
      configuration: configuration, node: identity.node, cluster: cluster ?? ClusterID(0), seed: machine.randomNumber(),
      store: store,
      broker: broker, edge: edge, listeners: listeners, log: log, httpAddress: httpAddress, started: started,
      host: host, connections: connections, mailboxes: mailboxes, access: access,
      clusterPlan: clusterPlan, hasCluster: cluster != nil, settings: KnownSettings(settings, configuration),
      holdings: heldShards)
  }

  private func loadSettings(from directory: DataDirectory, shards: ShardMap) throws(NodeStartError) {
    let text: String?
    let origin: DataDirectory.ShardOrigin?
    do throws(DataDirectoryError) {
      text = try directory.read(.settings)
      origin = try directory.read(.shardsCreated).flatMap(DataDirectory.ShardOrigin.init)
    } catch { throw NodeStartError(event: "data-directory", message: error.description) }
    let stored = text.flatMap { SettingsFile(text: $0) }
    guard !configuration.isClustered || origin == .standalone || origin == .growing else {
      if stored == nil {
        log.warning(
          "settings",
          "The file 'settings' is missing or damaged. This broker gets them from the others. Check the disk.")
      }
      settings = stored ?? SettingsFile(.unknown)
      return
    }
    guard stored != nil || text == nil else {
      throw NodeStartError(
        event: "data-directory",
        message:
          "The file 'settings' in data directory \(directory.path) is damaged. Nothing was changed. Delete it, and give the settings as options."
      )
    }
    if stored == nil, origin != nil { try requireRules(for: shards) }
    if !configuration.isClustered { settings.settings.replicas = 1 }
    // If the file is missing, --shards must not become a plan for the existing shards.
    settings.settings.plannedMap = shards
    settings = stored ?? settings
    do throws(TopicError) {
      try settings.obey(configuration, shards: shards)
      // A plan that is stored already must not keep the node from starting.
      let before = stored?.settings.finalMap(after: shards) ?? shards
      let splits = SplitPlan(from: before, to: settings.settings.finalMap(after: shards))
      try splits.keepWhole(access?.control.applications.withCommonOrder ?? [])
      if !splits.children.isEmpty {
        log.info("shards", "--topic-retention splits the log. " + splits.lostOrder.joined(separator: " "))
      }
    } catch { throw NodeStartError(invalidRules: error) }
    guard settings != stored else { return }
    for rule in stored?.settings.rules ?? [] where !settings.settings.rules.map(\.filter).contains(rule.filter) {
      log.warning("settings", "--topic-retention has removed the rule for \(rule.filter), so other limits apply there.")
    }
    do throws(DataDirectoryError) { try directory.write(.settings, settings.text) } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  /// A node that has lost its rules would delete the messages that they have kept.
  private func requireRules(for shards: ShardMap) throws(NodeStartError) {
    guard !configuration.givenSettings.contains(.topicRetention) else { return }
    for case .filter(let filter) in shards.splits.map(\.test) {
      throw NodeStartError(
        event: "shards",
        message: "The file 'settings' is missing, and \(filter) may have had a retention rule. Nothing was changed."
          + " Give all rules with --topic-retention, or 'none'.", isConfiguration: true)
    }
  }

  private func awaitsBrokers() throws(NodeStartError) -> Bool {
    guard let store, configuration.isClustered, configuration.expectedBrokers > 1 else { return false }
    do throws(DataDirectoryError) {
      let origin = try store.directory.read(.shardsCreated).flatMap(DataDirectory.ShardOrigin.init)
      return origin == .standalone || origin == .growing
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
  }

  private func earlierBrokerCount() throws(NodeStartError) -> Int {
    guard let store, configuration.isClustered else { return 0 }
    do throws(DataDirectoryError) {
      return try store.directory.read(.brokerCount).flatMap { UInt16($0) }.map(Int.init) ?? 0
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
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
        message:
          "The file 'birth' in data directory \(configuration.dataDirectory) is damaged. Nothing was changed. Restore the file"
          + " from a copy of the directory (it never changes in a cluster), or see 'A broker is lost' in docs/operate/operations.md."
      )
    }
    return record
  }

  /// Decides which members the shards start with. Only the formation record and the record of a standalone directory
  /// name any, and only until the shards have stored them. A broker that has joined a cluster has neither. Returns the
  /// held shards, unless the node has always had all.
  private func prepareShards(_ record: ClusterFormationRecord, _ broker: inout BrokerSettings) throws(NodeStartError)
    -> HeldShards?
  {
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
      let hasList = try store.directory.read(.heldShards) != nil
      let hasSplit = broker.shardMap.count > identity.shards.count
      let wasInCluster = made == DataDirectory.ShardOrigin.cluster.rawValue
      // Only the list knows the children in which this broker has voted.
      if wasInCluster, hasSplit, !hasList { throw .damagedShardList(store.directory.path) }
      if configuration.isClustered || (wasStandalone && (hasList || hasSplit)) {
        let held = try store.openHeldShards(
          initial: identity.shards.all.filter { broker.firstVoters($0).contains(node) })
        guard held.all.isSubset(of: broker.shardMap.all) else { throw .damagedMap(store.directory.path) }
        return held
      }
      if !hasList, !wasInCluster { return nil }
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
    }
    throw NodeStartError(
      event: "data-directory",
      message:
        "This data directory belongs to a broker of a cluster, and may lack messages that the other brokers have. Nothing was changed."
        + " Start the node with --cluster or --join as before. If most brokers are lost for good, make a new cluster from this directory:"
        + " 'tidings restore --data NEW \(configuration.dataDirectory)'.",
      fields: ["path": LogValue(configuration.dataDirectory)], isConfiguration: true)
  }

  private func bindListeners() throws(NodeStartError) -> [[ClientListener]] {
    var listeners = [[ClientListener]](repeating: [], count: configuration.reactors)
    var bound: [ClientAddress] = []
    for var address in addresses {
      do throws(SystemError) {
        // Limit the unsent data in the kernel too, in addition to what the node itself buffers for a client.
        let listening = try machine.listen(
          on: address.endpoint.address, loops: configuration.reactors, unsentBytes: 128 << 10)
        let hasProxyHeader = configuration.proxyProtocol.contains(address.option)
        for (reactor, list) in listening.enumerated() {
          listeners[reactor] += list.map {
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
    return ClusterPort.Plan(
      secret: secret, join: configuration.join, listener: listener, datagrams: datagrams, resolver: resolver,
      advertisedAddress: try advertised(bound),
      incarnation: try incarnation())
  }

  /// Higher than in all earlier runs, even if the clock was set back. Other nodes refuse a node that looks like an
  /// older copy of one that they know.
  private func incarnation() throws(NodeStartError) -> UInt64 {
    do throws(DataDirectoryError) {
      // An edge has no disk, but it also runs twice with one identity: before and after it has found its cluster.
      let stored = try store?.directory.read(.incarnation).flatMap { UInt64($0) } ?? 0
      lastIncarnation = max(UInt64(max(0, machine.systemTime().milliseconds)), max(stored, lastIncarnation) + 1)
      try store?.directory.write(.incarnation, String(lastIncarnation))
      return lastIncarnation
    } catch {
      throw NodeStartError(event: "data-directory", message: error.description)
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
    configuration.adjustBroker(&settings)
    return settings
  }

  private func edgeSettings(_ cluster: ClusterID, shards: ShardMap) -> EdgeSettings {
    var settings = EdgeSettings(
      cluster: cluster, node: identity.node, nodeName: configuration.name, version: TidingsNode.version,
      shardMap: shards)
    settings.trustedProxies = configuration.trustedProxies
    settings.userMemory = configuration.userMemoryBytes ?? configuration.memory.user
    settings.fanout.totalCacheBytes = ShardMemory(bytes: configuration.memoryBytes).cache / configuration.reactors
    settings.clientMemory = configuration.memory.clients(perUser: settings.userMemory)
    settings.unansweredBytes = configuration.memory.unanswered(loops: configuration.reactors, hasUsers: access != nil)
    settings.waitingPageBytes = configuration.memory.waitingPages(
      loops: configuration.reactors, atMost: settings.waitingPageBytes)
    settings.fanout.recentUnstoredBytes = configuration.memory.waitingPages(
      loops: configuration.reactors, atMost: settings.fanout.recentUnstoredBytes)
    settings.writeTimeout = configuration.writeTimeout
    settings.heartbeat = configuration.heartbeat
    settings.maximumConnections = configuration.maximumConnections
    settings.outgoingRequests = DescriptorBudget.outgoingRequests(within: machine.descriptorLimit())
    settings.access = SharedAccess(access?.control)
    configuration.adjustEdge(&settings)
    return settings
  }
}
