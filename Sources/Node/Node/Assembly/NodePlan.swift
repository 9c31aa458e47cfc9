internal import Broker
internal import Clocks
internal import Configuration
internal import Core
internal import Disks
internal import EdgeKit
internal import Hosting
internal import Journal
internal import Links
internal import Logging
internal import Placement
internal import Replica
internal import Synchronization

/// The settings and shared objects of one run of the node. All event loops use the same plan.
final class NodePlan: Sendable {
  let configuration: NodeConfiguration
  let host: any Host
  let machine: any Machine
  let connections: any Connections
  /// One for each event loop.
  let mailboxes: [Mailbox<LoopMessage>]
  let node: NodeID
  let cluster: ClusterID
  let knownMap: KnownShardMap
  /// The newest map. It takes a lock, so hot paths use that of their event loop.
  var shardMap: ShardMap { knownMap.current }
  var shardCount: Int { shardMap.count }
  let loopCount: Int
  let seed: UInt64
  /// nil on a node that stores no shards.
  let store: BrokerStore?
  let broker: BrokerSettings
  let edge: EdgeSettings
  let plugins: [any Plugin]
  /// The listeners of each event loop. They were bound before the loops existed.
  let listeners: [[ClientListener]]
  let sharedState = NodeSharedState()
  let clientCounts = ClientCounts()
  let queuedLinkBytes = QueuedLinkBytes()
  /// nil: everybody may do everything.
  let access: AccessStore?
  let log: Log
  /// The address for clients, as bound.
  let httpAddress: String
  let started: Instant
  let clusterPlan: ClusterPlan
  /// Whether the node belongs to a cluster. Before that, the number of shards and replicas has no meaning.
  let hasCluster: Bool
  let settings: KnownSettings
  var replicas: Int { settings.current.replicas }

  init(
    configuration: NodeConfiguration, node: NodeID, cluster: ClusterID, seed: UInt64, store: BrokerStore?,
    broker: BrokerSettings, edge: EdgeSettings, listeners: [[ClientListener]], log: Log, httpAddress: String,
    started: Instant, host: any Host, connections: any Connections, mailboxes: [Mailbox<LoopMessage>],
    access: AccessStore?, clusterPlan: ClusterPlan, hasCluster: Bool, settings: KnownSettings
  ) {
    self.host = host
    machine = host.machine
    self.connections = connections
    self.mailboxes = mailboxes
    self.access = access
    self.clusterPlan = clusterPlan
    self.hasCluster = hasCluster
    self.settings = settings
    self.configuration = configuration
    self.node = node
    self.cluster = cluster
    loopCount = configuration.loopCount
    self.seed = seed
    self.store = store
    self.broker = broker
    knownMap = KnownShardMap(broker.shardMap)
    self.edge = edge
    plugins = configuration.makePlugins()
    self.listeners = listeners
    self.log = log
    self.httpAddress = httpAddress
    self.started = started
    if access == nil, let state = store?.directory.state, state.access == .onOtherNodes {
      sharedState.setLacksRules(true, from: state.rulesFrom)
    }
  }

  /// Makes all event loops use these settings, unless the node knows newer ones.
  func learn(_ new: ClusterSettings) {
    guard adopt(new) else { return }
    for mailbox in mailboxes { mailbox.post(.settingsChanged) }
  }

  /// Returns whether the settings are newer. If the cluster has finished an upgrade without this node, the node stops:
  /// it would ignore settings and fail on commands that it does not know.
  func adopt(_ new: ClusterSettings) -> Bool {
    do throws(FormatLevelError) { try new.level.requireSupport(upTo: configuration.levels.upperBound) } catch {
      sharedState.failed("The node stops, because its cluster \(error).")
      return false
    }
    return settings.learn(new)
  }

  /// Makes all event loops use this map, unless the node knows a newer one.
  func learn(_ new: ShardMap) {
    guard knownMap.learn(new) else { return }
    for mailbox in mailboxes { mailbox.post(.shardMapChanged) }
  }

  /// The event loop that owns a shard. That never changes, so any map with the shard saves the lock.
  func owner(of shard: ShardID, in map: ShardMap) -> Int {
    owner(ofSlot: shard.index < map.count ? map.slot(of: shard) : shardMap.slot(of: shard))
  }

  func owner(ofSlot slot: Int) -> Int { slot % loopCount }

  var certificates: (any Certificates)? { connections.certificates }

  var initRequest: InitRequest { InitRequest(at: configuration.dataDirectory, in: host.files) }

  var hasShards: Bool { store != nil && hasCluster }

  /// Logs that a replica was created, opened again or deleted on this node.
  func logEvent(of shard: ShardID, _ move: ReplicaChange) {
    let number = LogValue(Int(shard.value))
    switch move {
    case .created:
      log.info(
        "replica-added", "This broker is creating a replica of shard \(shard) by copying it from the leader.",
        ["shard": number])
    case .born:
      log.info(
        "replica-added", "This broker has created its replica of shard \(shard) by splitting the parent shard.",
        ["shard": number])
    case .deleted:
      log.info(
        "replica-removed", "Other brokers store shard \(shard) now. This broker is deleting its replica.",
        ["shard": number]
      )
    case .reopened:
      log.info("reopened", "The disk works again, and this node has opened shard \(shard) from it.", ["shard": number])
    case .stillFailing(let reason):
      log.error(
        "reopen-failed", "This node cannot open shard \(shard) again yet; retrying. Check the disk.",
        ["shard": number, "error": LogValue(reason)])
    case .failed(let reason):
      log.error(
        "shard-move", "This broker cannot create or delete its replica of shard \(shard). Check its disk.",
        ["shard": number, "error": LogValue(reason)])
    }
  }

  /// Describes a replica that has committed entries which the leader lacks, and says what to do.
  func description(of divergence: Divergence, in shard: ShardID) -> String {
    let data = configuration.dataDirectory
    let location = divergence.offset == .zero ? "" : " at offset \(divergence.offset)"
    let other = divergence.leader == NodeID(0) ? "another broker" : sharedState.name(of: divergence.leader)
    return
      "diverged\(location): \(other) has another version, which lacks acknowledged messages; this broker keeps its own version and does not"
      + " serve the shard; stop it, save its version with"
      + " 'tidings export --data \(data) --shard \(shard) --from \(divergence.offset.value)',"
      + " accept the other one with 'tidings rebuild --data \(data) --shard \(shard)',"
      + " start it, and pass what you saved to 'tidings pub --events'"
  }

  /// Logs an event of a shard, with an explanation for the operator.
  func logEvent(of shard: ShardID, _ fact: ReplicaFact) {
    let number = LogValue(Int(shard.value))
    switch fact {
    case .opened(let verdict, let first, let committed):
      let range: KeyValuePairs<String, LogValue> = [
        "shard": number, "first": LogValue(Int(first.value)), "committed": LogValue(Int(committed.value)),
        "found": LogValue("\(verdict)"),
      ]
      switch verdict {
      case .fresh, .clean: log.debug("shard-opened", "The log is undamaged.", range)
      case .tornTail:
        log.warning(
          "torn-tail",
          "The last write to shard \(shard) before the crash was incomplete and was removed. No acknowledged message is lost.",
          range)
      case .corrupt:
        log.error(
          "corrupt",
          "The log of shard \(shard) is damaged. Check the disk. In a cluster, this broker copies the shard from the others."
            + " On a standalone node, see 'Damage' in docs/operate/operations.md.", range)
      }
    case .journalFailed(let reason):
      log.error(
        "journal-failed",
        "A disk write failed. This node cannot store messages in shard \(shard) until it has reopened the shard; retrying. Check the disk.",
        ["shard": number, "error": LogValue(reason)])
    case .damaged(let reason):
      log.error(
        "damaged", "Part of the log of shard \(shard) is damaged. See 'Damage' in docs/operate/operations.md.",
        ["shard": number, "error": LogValue(reason)])
    case .readFailed(let reason):
      log.error(
        "read-failed",
        "A file of shard \(shard) cannot be read at the moment; retrying. Check the disk and the limit of open files.",
        ["shard": number, "error": LogValue(reason)])
    case .snapshotDamaged(let reason):
      log.error(
        "snapshot-damaged",
        "A snapshot of shard \(shard) is damaged. This node writes a new one. No message is lost. Check the disk.",
        ["shard": number, "error": LogValue(reason)])
    case .snapshotReplaced:
      log.info("snapshot-replaced", "A new snapshot of shard \(shard) has replaced the damaged one.", ["shard": number])
    case .unreadable(let reason):
      log.error(
        "unreadable",
        "The files of shard \(shard) cannot be read, so this node serves only its other shards; retrying. Check the disk and the folder"
          + " shards/\(shard). See 'Damage' in docs/operate/operations.md.",
        ["shard": number, "error": LogValue(reason)])
    case .outdated(let reason):
      log.info(
        "outdated",
        "This broker cannot continue its log of shard \(shard). It copies the whole log from the other brokers.",
        ["shard": number, "reason": LogValue(reason.description)])
    case .full where store?.directory.reserve.lacksInodes == true:
      log.error(
        "disk-full",
        "The file system has no free inodes. Shard \(shard) stores no messages here until it can create files. Delete other files.",
        ["shard": number])
    case .full:
      log.error(
        "disk-full",
        "The disk is full. Shard \(shard) stores no messages here until there is free space. Delete topics or other files.",
        ["shard": number])
    case .spaceAvailable:
      log.info("disk-has-room", "The disk has free space again. Shard \(shard) accepts publishes.", ["shard": number])
    case .snapshotWritten(let offset):
      log.debug("snapshot", nil, ["shard": number, "offset": LogValue(Int(offset.value))])
    case .snapshotRefused(let offset):
      log.warning(
        "snapshot-refused", "Cannot write a snapshot of shard \(shard); retrying. Check the disk.",
        ["shard": number, "offset": LogValue(Int(offset.value))])
    case .trimmed(let first): log.debug("trimmed", nil, ["shard": number, "first": LogValue(Int(first.value))])
    case .erased(let bytes):
      log.debug("erased", "Removed deleted messages from the disk.", ["shard": number, "bytes": LogValue(bytes)])
    case .becameLeader(let term):
      log.debug("leads", "This broker leads shard \(shard).", ["shard": number, "term": LogValue(Int(term))])
    case .steppedDown(let term):
      log.info(
        "leads-no-more", "This broker no longer leads shard \(shard). The shard elects another leader.",
        ["shard": number, "term": LogValue(Int(term))])
    case .leaderChanged, .membershipChanged: break
    case .membersUnreachable(let nodes):
      log.debug(
        "members-unanswered",
        "The replicas of shard \(shard) cannot be moved yet."
          + " No answer from \(nodes.map { sharedState.name(of: $0) }.joined(separator: ", ")).",
        ["shard": number])
    case .snapshotInstalled(let offset):
      log.info(
        "snapshot-installed", "The replica of shard \(shard) was far behind and has received the leader's snapshot.",
        ["shard": number, "offset": LogValue(Int(offset.value))])
    case .rebuilding:
      log.warning(
        "repairing",
        "This broker is deleting its replica of shard \(shard), and will copy it again from the other brokers.",
        ["shard": number])
    case .repaired:
      log.info(
        "repaired", "The replica of shard \(shard) is complete again and counts toward the quorum.", ["shard": number])
    case .diverged(let divergence):
      log.error(
        "diverged", "Shard \(shard) has \(description(of: divergence, in: shard)).",
        [
          "shard": number, "offset": LogValue(Int(divergence.offset.value)), "leader": LogValue(divergence.leader),
          "term": LogValue(Int(clamping: divergence.term)),
        ])
    case .disputed(let offset, let node):
      log.warning(
        "disputed",
        "\(sharedState.name(of: node)) leads shard \(shard) but lacks messages that are committed here. This broker does not follow it."
          + " The majority decides which version remains.",
        ["shard": number, "offset": LogValue(Int(offset.value)), "from": LogValue(node)])
    case .leaderContradictsItself(let offset, let node):
      log.error(
        "contradiction",
        "\(sharedState.name(of: node)) leads shard \(shard) but contradicts earlier entries of the same term. This broker ignores it."
          + " Check the disk of \(sharedState.name(of: node)).",
        ["shard": number, "offset": LogValue(Int(offset.value)), "from": LogValue(node)])
    case .closed, .settingsLearned, .mapLearned: break
    }
  }
}

extension NodePlan {
  /// The space that messages can use, and when it will be used up. Nil on a node that stores no shards.
  var disk: (freeBytes: Int, secondsUntilFull: Int?)? {
    guard let free = store?.directory.reserve.space.freeBytes else { return nil }
    return (free, sharedState.diskForecast.secondsUntilFull)
  }

  /// How many clients the node accepts now. It changes with the number of other nodes.
  var connectionLimit: Int { connectionLimit(shards: shardCount) }

  /// Takes no lock, because each event loop asks once a second.
  func connectionLimit(shards: Int) -> Int {
    min(
      edge.maximumConnections,
      DescriptorBudget.connections(
        within: machine.descriptorLimit(), configuration, shards: shards, peers: peerCount))
  }

  var mostShards: Int { DescriptorBudget.shards(within: machine.descriptorLimit(), configuration, peers: peerCount) }

  private var peerCount: Int { sharedState.runningPeerCount }

  /// Why an edge does not serve the brokers that its `--join` leads to, or nil.
  var wrongBrokers: String? {
    sharedState.unrelatedCluster.map {
      "\(configuration.name) belongs to cluster \(cluster), but --join leads to the unrelated cluster \($0): check that the"
        + " brokers have their volumes, or restart this edge if the new cluster is intended"
    }
  }

  /// Why a restored broker does not serve yet, or nil.
  var missingBrokers: String? {
    guard clusterPlan.awaitsBrokers, !sharedState.hasMetBrokers else { return nil }
    return
      "\(configuration.name) has the only copy of the data, and waits until \(configuration.expectedBrokers) brokers run:"
      + " start the others with empty directories, or change --bootstrap-expect"
  }
}

/// A bound address for clients, and its protocol.
struct ClientListener: Sendable {
  let listener: any Listener
  let speaks: ListenerProtocol
  let isEncrypted: Bool
  /// Whether trusted proxies begin with the PROXY protocol.
  let hasProxyHeader: Bool
}

/// State that the event loops and the main thread share. Not used on hot paths.
final class NodeSharedState: Sendable {
  private struct State {
    var openedLoops = 0
    var endedLoops = 0
    var idleLoops: Set<Int> = []
    var failure: String?
    var joinedCluster: ClusterDescription?
    var peers = PeerView()
    var formationStatus = "This node is not in a cluster yet: it is searching for other nodes."
    var hasInit = false
    var hasMetBrokers = false
    var isClusterReplaced = false
    var unrelatedCluster: ClusterID?
    var clockProblem: String?
    var settledClock: NodeClock?
    var rulesFrom: String?
    var history = StatusHistory()
    var diskForecast = DiskForecast()
    var health = OwnHealth()
  }

  private let state = Mutex(State())
  private let draining = Atomic<Bool>(false)
  private let stopping = Atomic<Bool>(false)
  private let left = Atomic<Bool>(false)
  private let rulesMissing = Atomic<Bool>(false)
  private let hasEvidence = Atomic<Bool>(false)
  private let hasLeader = Atomic<Bool>(false)
  private let runningPeers = Atomic(0)
  private let changes = Atomic<UInt64>(0)
  private let pushes = Atomic<UInt64>(0)

  func loopOpened() { state.withLock { $0.openedLoops += 1 } }
  func loopEnded() { state.withLock { $0.endedLoops += 1 } }
  func failed(_ reason: String) { state.withLock { if $0.failure == nil { $0.failure = reason } } }

  /// The node, which had no cluster, now belongs to this one.
  func setJoinedCluster(_ cluster: ClusterDescription) {
    state.withLock { if $0.joinedCluster == nil { $0.joinedCluster = cluster } }
  }
  var joinedCluster: ClusterDescription? { state.withLock { $0.joinedCluster } }

  /// The `--join` of this edge leads to a restored cluster now, and its own is gone.
  func clusterWasReplaced() { state.withLock { $0.isClusterReplaced = true } }
  var isClusterReplaced: Bool { state.withLock { $0.isClusterReplaced } }

  /// The brokers of this edge are gone, and its `--join` leads to this cluster, which was not restored from theirs.
  var unrelatedCluster: ClusterID? { state.withLock { $0.unrelatedCluster } }
  func setUnrelatedCluster(_ cluster: ClusterID?) { state.withLock { $0.unrelatedCluster = cluster } }

  /// The name of a node, or its identifier if the name is unknown.
  func name(of node: NodeID) -> String { peers.member(node)?.name ?? "node \(node)" }

  func setPeers(_ peers: PeerView) {
    state.withLock { $0.peers = peers }
    runningPeers.store(peers.members.count { !$0.status.hasEnded }, ordering: .relaxed)
  }
  var runningPeerCount: Int { runningPeers.load(ordering: .relaxed) }
  var peers: PeerView { state.withLock { $0.peers } }

  var history: StatusHistory { state.withLock { $0.history } }
  func addToHistory(_ json: Bytes, at now: Instant) { state.withLock { $0.history.add(json, at: now) } }

  var diskForecast: DiskForecast { state.withLock { $0.diskForecast } }
  func setDiskForecast(_ forecast: DiskForecast) { state.withLock { $0.diskForecast = forecast } }

  /// Why a node is not in a cluster yet, as a sentence.
  var formationStatus: String { state.withLock { $0.formationStatus } }
  func setFormationStatus(_ status: String) { state.withLock { $0.formationStatus = status } }

  /// Whether the data directory has an `InitRequest` that waits. The main thread looks once a second.
  var hasInit: Bool { state.withLock { $0.hasInit } }
  func setHasInit(_ hasInit: Bool) { state.withLock { $0.hasInit = hasInit } }

  /// The brokers that `ClusterPlan.awaitsBrokers` stands for have come.
  var hasMetBrokers: Bool { state.withLock { $0.hasMetBrokers } }
  func metBrokers() { state.withLock { $0.hasMetBrokers = true } }

  /// See `PublishingEvidence.isAwaited(after:)`.
  var awaitsEvidence: Bool { !hasEvidence.load(ordering: .acquiring) }
  func gotEvidence() { hasEvidence.store(true, ordering: .releasing) }

  /// Whether the node has reached the leader of any shard since its start.
  var hasReachedLeader: Bool { hasLeader.load(ordering: .acquiring) }
  func reachedLeader() { hasLeader.store(true, ordering: .releasing) }

  /// What is wrong with this machine's clock, as a sentence.
  var clockProblem: String? { state.withLock { $0.clockProblem } }
  /// Nil until the node knows the cluster's time.
  var settledClock: NodeClock? { state.withLock { $0.settledClock } }
  func setClock(_ clock: NodeClock, problem: String?) {
    state.withLock {
      $0.clockProblem = problem
      $0.settledClock = clock.isSettled ? clock : nil
    }
  }

  var health: OwnHealth { state.withLock { $0.health } }
  func setHealth(_ health: OwnHealth) { state.withLock { $0.health = health } }

  /// Whether an event loop of a stopping node has no clients left.
  func setIdle(_ isIdle: Bool, at index: Int) {
    state.withLock { if isIdle { $0.idleLoops.insert(index) } else { $0.idleLoops.remove(index) } }
  }
  var idleCount: Int { state.withLock { $0.idleLoops.count } }

  var openedCount: Int { state.withLock { $0.openedLoops } }
  var endedCount: Int { state.withLock { $0.endedLoops } }
  var failure: String? { state.withLock { $0.failure } }

  var isDraining: Bool { draining.load(ordering: .relaxed) }
  func beginDraining() {
    stopping.store(true, ordering: .relaxed)
    draining.store(true, ordering: .relaxed)
    // Event loops that were idle before must report it again, because clients may have connected since.
    state.withLock { $0.idleLoops.removeAll() }
    statusChanged()
  }

  /// Drains or resumes the node as the operator requested. A stopping node continues to drain.
  func setDraining(_ isDraining: Bool) {
    guard !isStopping else { return }
    draining.store(isDraining, ordering: .relaxed)
    statusChanged()
  }

  /// See `AccessGuard`.
  var lacksRules: Bool { rulesMissing.load(ordering: .relaxed) }
  /// The name of the node whose rules this node lacks, if it is known.
  var rulesFrom: String? { state.withLock { $0.rulesFrom } }
  func setLacksRules(_ lacksRules: Bool, from source: String?) {
    state.withLock { $0.rulesFrom = source }
    rulesMissing.store(lacksRules, ordering: .relaxed)
  }

  /// Whether the process is stopping.
  var isStopping: Bool { stopping.load(ordering: .relaxed) }

  /// The node has left the cluster and no longer stores anything.
  func leftCluster() { left.store(true, ordering: .relaxed) }
  var hasLeftCluster: Bool { left.load(ordering: .relaxed) }

  /// Something changed that subscribers should see before the next full second, such as a new leader or a dead node.
  func statusChanged() { changes.add(1, ordering: .relaxed) }
  var statusChangeCount: UInt64 { changes.load(ordering: .relaxed) }

  /// The other nodes have the change. All event loops now send the status to their subscribers.
  func requestStatusPush() { pushes.add(1, ordering: .relaxed) }
  var statusPushCount: UInt64 { pushes.load(ordering: .relaxed) }
}
