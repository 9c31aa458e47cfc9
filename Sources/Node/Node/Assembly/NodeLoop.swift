internal import Broker
internal import Clocks
internal import Configuration
internal import Core
internal import Disks
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Links
internal import Logging
internal import Placement
internal import Raft
internal import Replica
internal import Routing
internal import ShardAPI
internal import Wire

/// One event loop of a node: an edge, and the shards that this event loop owns. They call each other directly on the same
/// thread, and exchange mailbox messages between threads. A router connects the edge with all brokers, and the first
/// event loop represents the node in its cluster.
///
/// ```
///   sockets ─▶ EdgeLoop ─ requests ─▶ BrokerLoop ─▶ journal threads
///                   ▲                         │
///                   └──── replies, pushes ◀───┘         other event loops: Mailbox
/// ```
final class NodeLoop: EventLoopApplication {
  typealias MailboxMessage = LoopMessage

  static let listenerKind: UInt8 = 2
  static let brokerTimer: UInt8 = 3
  static let listenerTimer: UInt8 = 4
  static let tickPeriod = TimeSpan.milliseconds(50)
  static let maintenanceCheckInterval = TimeSpan.milliseconds(250)
  /// The maximum number of times that edge and shards exchange messages in one turn. The rest waits for the next turn.
  static let maximumExchangesPerTurn = 8

  let loop: EventLoop<NodeLoop>
  let plan: NodePlan
  let index: Int
  /// The newest map that this event loop has passed on. Its edge adopts it a moment later.
  private(set) var shardMap: ShardMap
  private var acceptors: [(box: ListenerBox, listener: ClientListener)] = []
  var edge: EdgeLoop!
  private let clientHost: ClientHost
  /// nil if the node stores no shards.
  var broker: BrokerLoop?
  var routing: EdgeRouting!
  /// Only on the first event loop.
  var clusterService: ClusterService?
  /// Only on the other event loops, from their first link on.
  private var adoptedLinks: AdoptedLinks?
  /// Nil on an event loop without links.
  private(set) var edgeLinks: EdgeLinks?
  /// Messages for other nodes, collected during this turn.
  var peerOutbox = PeerOutbox()
  var localReplies: [ShardReply] = []
  /// For each event loop.
  var outgoing: [[LoopMessage]]
  var stallGuards: [StallGuard]
  /// Unstored messages that could not be passed on. One that was for several event loops counts for each.
  var unstoredDropped = 0
  var isClosing = false
  private var hasClosedClients = false
  var pendingReports = Waiting<(reports: [LoopReport], then: ([LoopReport]) -> Void)>()
  var pendingAnswers = Waiting<(Result<Bytes, Problem>) -> Void>()
  var databases: [DatabaseThread] = []
  var pendingQuestions: [PendingQuestion] = []
  /// Updated once a second.
  var rateMeter = RateMeter()
  var latencyWindow: LatencyWindow!
  /// Only the first event loop asks for it.
  var evidence = PublishingEvidence()
  private(set) var threadWatch = ThreadWatch()
  private var loadWatch: LoadWatch
  private(set) var load: LoopLoad?
  private var lastSecondAt: Instant
  var statusNotifier: StatusNotifier
  var maintenanceRequests = SafetyCheckQueue<(isWanted: () -> Bool, then: (Result<Bytes, Problem>) -> Void)>()
  var maintenanceCheckedAt = Instant.zero

  init(plan: NodePlan, loop: EventLoop<NodeLoop>) {
    self.plan = plan
    self.loop = loop
    index = loop.index
    shardMap = plan.broker.shardMap
    clientHost = ClientHost(loop: loop, plan: plan)
    lastSecondAt = loop.now
    loadWatch = LoadWatch(at: loop.now)
    statusNotifier = StatusNotifier(at: loop.now)
    outgoing = [[LoopMessage]](repeating: [], count: plan.loopCount)
    stallGuards = [StallGuard](repeating: StallGuard(), count: plan.loopCount)
  }

  // MARK: Start and stop

  func started(on loop: EventLoop<NodeLoop>) {
    let mailbox = loop.mailbox
    loop.onLongTurn = { [plan] turn in
      // The longest turn is always logged. At most about 100 ever longer turns of a loop fit into ten seconds.
      plan.log.write(
        turn.processorTime < LongTurn.limit ? .debug : .info, "long-turn",
        "An event loop has kept its clients waiting, mostly for \(turn.work).",
        [("processor-ms", .number(turn.processorTime.milliseconds)), ("work-ms", .number(turn.workTime.milliseconds))],
        magnitude: turn.processorTime.milliseconds)
    }
    if let store = plan.store, plan.hasCluster { broker = makeBroker(store, mailbox) }
    edge = EdgeLoop(
      edge: EdgeLoopID(UInt32(index)), settings: plan.edge, plugins: plan.plugins + [SettingsRoutes(plan: plan)],
      host: clientHost, nodeServices: self, shards: self)
    edge.service(StatusSource.self).collect = { [unowned self] in collectStatus(then: $0) }
    edge.setTimeUsable(false)
    edge.lockOutClients(because: plan.missingRules)
    edge.use(plan.settings.current)
    edge.limitConnections(to: plan.connectionLimit)
    latencyWindow = LatencyWindow(at: loop.now, transports: edge.latencies.count)
    let router = ShardRouter(
      of: edge.identity, at: edge.id, map: edge.shardMap, settings: routerSettings(shards: edge.shardMap.count),
      seed: plan.seed &+ 77 &* UInt64(index))
    routing = EdgeRouting(router) { [unowned self] in send($0) }
    if broker != nil, !plan.clusterPlan.awaitsBrokers { routing.brokerConnected(plan.node) }
    if index == 0 {
      clusterService = ClusterService(on: self)
      edgeLinks = clusterService?.port?.edgeLinks
    }
    do throws(BrokerError) {
      try broker?.open(at: loop.now)
    } catch {
      plan.sharedState.failed(error.description)
      loop.stop()
      return
    }
    if let broker { clusterService?.timekeeper.voters = Set(broker.statuses().flatMap(\.raft.membership.voters)) }
    requestEvidence()
    loop.requestImmediateTurn()
    scheduleTick()
    plan.sharedState.loopOpened()
  }

  private func makeBroker(_ store: BrokerStore, _ mailbox: Mailbox<LoopMessage>) -> BrokerLoop {
    let held = store.directory.state.shards.held
    let shards = shardMap.all.filter { plan.owner(of: $0, in: shardMap) == index && held.contains($0) }
    var settings = plan.broker
    settings.ownEdge = EdgeLoopID(UInt32(index))
    let broker = BrokerLoop(
      shards: shards, store: store, settings: settings, seed: plan.seed, clock: { [loop] in loop.readClock() },
      suspendedTime: { [plan] in plan.machine.suspendedTime() },
      postToSelf: { mailbox.post(.broker($0)) },
      postToSlot: { [plan] slot, message in plan.mailboxes[plan.owner(ofSlot: slot)].post(.broker(message)) },
      postToEdge: { [unowned self] edge, replies in
        if Int(edge.value) == index {
          localReplies.append(contentsOf: replies)
        } else {
          outgoing[Int(edge.value)].append(.localReplies(replies))
        }
      },
      postToRemoteEdges: { [unowned self] in sendToRemoteEdges($0) },
      postToPeer: { [unowned self] node, shard, message in peerOutbox.add(message, of: shard, to: node) },
      postOrder: { [unowned self] node, shard, order in peerOutbox.add(.order(shard, order), to: node) },
      onFact: { [unowned self] shard, fact in
        plan.logEvent(of: shard, fact)
        if fact.changesStatus { plan.sharedState.statusChanged() }
        if case .settingsLearned(let settings) = fact { plan.learn(settings) }
        if case .mapLearned(let map) = fact { plan.learn(map) }
        if case .becameLeader = fact { send(.announceLeadership(shard), to: 0) }
        if case .leaderChanged(let leader?, _) = fact { routing.setLeader(leader, of: shard, at: loop.now) }
      })
    broker.onReplicaChange = { [unowned self] shard, move in plan.logEvent(of: shard, move) }
    return broker
  }

  private func sendToRemoteEdges(_ replies: [AddressedReply]) {
    replies.forEachLoopOfLinks(among: plan.loopCount) { loopIndex, replies in
      guard loopIndex == index else { return outgoing[loopIndex].append(.toRemoteEdges(replies)) }
      begin(.links)
      edgeLinks?.answer(replies)
      begin(.shardRequests)
    }
  }

  func stopped() {
    for (box, _) in acceptors { box.close() }
    // If the node restarts its event loops as a member of its cluster, the old connections would lead nowhere.
    edge.closeAll()
    for database in databases { database.close() }
    clusterService?.port?.close()
    adoptedLinks?.edgeLinks.links.close(sending: nil)
    plan.sharedState.loopEnded()
  }

  private func startServing() {
    broker?.isNodeStarting = false
    for listener in plan.listeners[index] {
      // TLS has no response for "busy" before the handshake, so the connection is only closed.
      let box = ListenerBox(
        listener.listener, rejectionResponse: listener.isEncrypted ? [] : Array(listener.speaks.busyResponse.utf8))
      do throws(SystemError) {
        try loop.startAccepting(box.acceptor, token(of: acceptors.count))
        acceptors.append((box, listener))
      } catch {
        plan.log.error(
          "listen", "The node cannot accept clients on one of its addresses. Restart the node.",
          ["error": LogValue(error)])
      }
    }
    do throws(SystemError) {
      try clusterService?.start()
    } catch {
      plan.sharedState.failed("The node stops, because it cannot use the cluster port: \(error)")
    }
  }

  private func token(of listener: Int) -> PollToken {
    PollToken(kind: Self.listenerKind, SlotKey(index: UInt32(listener), generation: 0))
  }

  // MARK: Events

  private func begin(_ work: LoopWork) { loop.beginWork(work.name) }

  func ready(_ token: PollToken, _ readiness: Readiness) {
    switch token.kind {
    case EdgeLoop.connectionKind:
      begin(.clientSockets)
      clientHost.encryption?.socketReady(token)
      edge.socketReady(of: token.slot, SocketEvents(rawValue: readiness.rawValue))
    case Self.listenerKind:
      begin(.accepting)
      accept(Int(token.slot.index))
    default:
      begin(.links)
      clusterService?.port?.ready(token, readiness)
      adoptedLinks?.edgeLinks.links.ready(token, readiness)
    }
  }

  private func accept(_ listener: Int) {
    guard listener < acceptors.count, !isClosing else { return }
    let key = TimerKey(PollToken(kind: Self.listenerTimer, SlotKey(index: UInt32(listener), generation: 0)).rawValue)
    let clientProtocol = acceptors[listener].listener.speaks
    let encryption = acceptors[listener].listener.isEncrypted ? clientHost.encryption : nil
    let hasProxyHeader = acceptors[listener].listener.hasProxyHeader
    let outcome = loop.accept(&acceptors[listener].box.acceptor, resumeKey: key) { descriptor, peer in
      encryption?.encrypt(descriptor, for: clientProtocol)
      edge.accept(
        ClientSocket(descriptor.rawValue), from: RemoteAddress(peer), speaking: clientProtocol,
        hasProxyHeader: hasProxyHeader)
    }
    if case .paused(let error) = outcome {
      plan.log.warning(
        "accept-paused",
        "No file descriptors are left, so new connections wait. Raise the limit of open files, or add nodes.",
        ["error": LogValue(error)])
    }
  }

  func expired(_ timer: TimerKey) {
    let token = PollToken(rawValue: timer.rawValue)
    switch token.kind {
    case Self.brokerTimer:
      begin(.shardMaintenance)
      broker?.tick(at: loop.now, running: loop.runningTime, wall: loop.wallTime)
      begin(.membership)
      routing.tick(at: loop.now)
      clusterService?.tick()
      requestEvidence()
      if hasClosedClients, broker?.isClosed ?? true { loop.stop() }
      if plan.sharedState.isStopping { plan.sharedState.setIdle(edge.connectionCount == 0, at: index) }
      tickEverySecond()
      tickStatusNotifier()
      tickMaintenanceRequests()
      finishDueQuestions()
      scheduleTick()
    case Self.listenerTimer:
      let listener = Int(token.slot.index)
      guard listener < acceptors.count, !isClosing else { return }
      do throws(SystemError) {
        try loop.resumeAccepting(&acceptors[listener].box.acceptor, self.token(of: listener))
      } catch {
        plan.log.error(
          "listen", "The node no longer accepts clients on one of its addresses. Restart the node.",
          ["error": LogValue(error)])
      }
    case let kind where ClusterPort.ownsTimer(kind):
      begin(.links)
      clusterService?.port?.expired(timer)
      adoptedLinks?.edgeLinks.links.expired(timer)
    default:
      begin(.clientTimers)
      edge.timerFired(timer)
    }
  }

  private func requestEvidence() {
    guard index == 0, plan.hasCluster, !isClosing else { return }
    for (shard, request) in evidence.requests(for: edge.shardMap, at: loop.now) { send(request, to: shard) }
    checkFirstEvidence()
  }

  func checkFirstEvidence() {
    if evidence.hasConfirmation { plan.sharedState.reachedLeader() }
    if !evidence.isAwaited(after: loop.now - plan.started) { plan.sharedState.gotEvidence() }
  }

  private func watchThreads() {
    let wasAlive = threadWatch.stuck.isEmpty
    threadWatch.check(plan.machine.runningThreads())
    if wasAlive, let reason = notAliveReason { plan.log.error("stuck", reason) }
  }

  private func scheduleTick() {
    _ = loop.schedule(TimerKey(PollToken(kind: Self.brokerTimer).rawValue), at: loop.runningTime + Self.tickPeriod)
  }

  private func tickEverySecond() {
    let elapsed = loop.now - lastSecondAt
    guard elapsed >= TimeSpan.seconds(1) else { return }
    lastSecondAt = loop.now
    clientHost.encryption?.closeExpired()
    edge.limitConnections(to: plan.connectionLimit(shards: shardMap.count))
    let totals = edge.totals
    rateMeter.sample(published: totals.published, delivered: totals.delivered, over: elapsed)
    latencyWindow.sample(edge.latencies, at: loop.now)
    watchLoad()
    if !acceptors.isEmpty { watchThreads() }
    if clusterService != nil { shareReport() }
    edge.statusChanged()
  }

  private func watchLoad() {
    guard loadWatch.isDue(at: loop.now) else { return }
    let led = (broker?.statuses() ?? []).filter(\.isServing)
    let isCopying = led.contains { $0.lacksReplica(of: plan.replicas, on: plan.node) }
    let published = led.map { ($0.shard, $0.counters.published) }
    load = loadWatch.sample(
      worked: LoopWork.times(in: loop.workTimes), published: published, isCopying: isCopying, at: loop.now)
    if let broker, let shard = load?.busyShard?.shard { load?.busyShard?.prefixes = broker.busiestPrefixes(of: shard) }
  }

  /// Sends changes of the status immediately instead of once a second. The first event loop, which has the cluster port,
  /// informs the other nodes first. Then all event loops send the status to their subscribers.
  private func tickStatusNotifier() {
    if index == 0, statusNotifier.beginUpdateIfDue(changeCount: plan.sharedState.statusChangeCount, at: loop.now) {
      shareReport()
    }
    if statusNotifier.hasNewPush(pushCount: plan.sharedState.statusPushCount) { edge.statusChanged() }
  }

  func received(_ messages: inout [LoopMessage]) {
    // A message for a new shard can overtake the news of the map.
    useShardMap()
    for message in messages {
      begin(message.work)
      handle(message)
    }
  }

  /// Unlike `send`, this handles a message for this event loop at once.
  func post(_ message: LoopMessage, to loopIndex: Int) {
    if loopIndex == index { handle(message) } else { outgoing[loopIndex].append(message) }
  }

  private func handle(_ mailboxMessage: LoopMessage) {
    switch mailboxMessage {
    case .broker(let brokerMessage): broker?.receive(brokerMessage, at: loop.now, wall: loop.wallTime)
    case .localReplies(let replies): localReplies.append(contentsOf: replies)
    case .brokerReplies(let replies, let node): routing.receive(replies, from: node, at: loop.now)
    case .unstoredDropped: edge.unstoredMessagesWereDropped()
    case .brokerLink(let node, let isThere): handleBrokerLink(node, isThere)
    case .setTime(let offset, let isUsable, let doubtedSince):
      loop.setTime(offset: offset)
      broker?.isTimeUsable = isUsable
      broker?.timeDoubtedSince = doubtedSince
      edge.setTimeUsable(isUsable)
    case .toPeer(let node, let messages): sendOnLink(messages, to: node)
    case .remoteRequest(let shard, let request, let link):
      if !link.isReplaced { broker?.receive(.request(shard, request), at: loop.now, wall: loop.wallTime) }
    case .toRemoteEdges(let replies): edgeLinks?.answer(replies)
    case .linkOrder(let link, let order): execute(order, for: link)
    case .linkReceived(let link, let message): clusterService?.received(message, from: link.peer)
    case .linkIssue(let issue): clusterService?.reportIssue(issue)
    case .linkEnded(let link):
      clusterService?.unlinked(link.peer.node, dialled: false, connection: link.peer.connection)
    case .joinAddresses(let addresses, let problems): clusterService?.port?.joinGossip(addresses, problems)
    case .announceLeadership(let shard): clusterService?.announceLeadership(of: shard)
    case .startServing: startServing()
    case .requestReport(let request, let withGauges):
      send(.report(report(withGauges: withGauges), request), to: request.loopIndex)
    case .report(let report, let request): receive(report, for: request)
    case .routeQuestion(let message): clusterService?.peers.route(message)
    case .question(let message): receive(message)
    case .drain(let window): drain(over: window)
    case .handOff(let window): handOff(over: window)
    case .resume: edge.resume()
    case .settingsChanged: useSettings()
    case .stateSaved(let saved, let problem):
      clusterService?.saver.finish(saved, problem: problem)
      if problem == nil { edge.service(SettingsSaves.self).saved(saved.settings.settings.version) }
    case .shardMapChanged: useShardMap()
    case .accessChanged: edge.accessChanged()
    case .rulesDemandChanged: edge.lockOutClients(because: plan.missingRules)
    case .credentialsChecked(let number, let result): edge.credentialsChecked(number, result)
    case .passwordTurn(let turn): edge.beginTurn(turn)
    case .adminCommand(let command, let name, let page):
      clusterService?.membership.runAdminCommand(command, on: name, for: page)
    case .adminResult(let ticket, let result): answer(ticket, result)
    case .close: close()
    }
  }

  private func execute(_ order: LinkOrder, for link: AcceptedLink) {
    let adopted = adoptedLinks ?? AdoptedLinks(on: self)
    adoptedLinks = adopted
    edgeLinks = adopted.edgeLinks
    adopted.execute(order, for: link)
  }

  private func useSettings() {
    let settings = plan.settings.current
    edge.use(settings)
    broker?.use(settings)
    clusterService?.settings.announce(settings)
  }

  func useShardMap() {
    guard let map = plan.knownMap.newer(than: shardMap) else { return }
    shardMap = map
    clusterService?.settings.announce(map)
    broker?.use(map)
    routing.learn(map, at: loop.now)
  }

  private func handleBrokerLink(_ node: NodeID, _ isThere: Bool) {
    if isThere {
      routing.brokerConnected(node)
    } else {
      routing.brokerDisconnected(node, at: loop.now)
    }
  }

  /// Refuses new clients, asks the existing ones to reconnect elsewhere, and transfers leaderships.
  private func drain(over window: TimeSpan) {
    closeAcceptors()
    clusterService?.drain()
    handOff(over: window)
  }

  /// Asks clients to reconnect elsewhere and transfers leaderships to other nodes.
  private func handOff(over window: TimeSpan) {
    edge.drain(over: window)
    broker?.transferLeadership(at: loop.now)
  }

  private func closeAcceptors() {
    for (box, _) in acceptors {
      loop.unwatch(box.acceptor.source.descriptor)
      box.close()
    }
    acceptors.removeAll()
  }

  private func close() {
    guard !isClosing else { return }
    isClosing = true
    closeAcceptors()
    edge.closeAll { [unowned self] in
      hasClosedClients = true
      clusterService?.port?.gossip?.leave {}
      broker?.close(at: loop.now, wall: loop.wallTime)
    }
  }

  func turnEnded() {
    if edge.takeDeparture() { routing.withdrawReads { edge.abandonRead($0) } }
    if broker?.hasJobs == true { begin(.shardJobs) }
    broker?.runJobs(at: loop.now, wall: loop.wallTime)
    var exchanges = 0
    repeat {
      begin(.shardRequests)
      edge.flushRequests()
      routing.flush(at: loop.now)
      // Other event loops may have nothing to do until they get these requests and replies.
      flushMailboxes()
      broker?.finishTurn(at: loop.now, wall: loop.wallTime)
      // Other nodes must get the map before this turn's messages about a new shard.
      useShardMap()
      flushMailboxes()
      begin(.delivering)
      deliverReplies()
      if routing.isFollowingSplit { adoptSplits() }
      exchanges += 1
    } while (edge.hasRequests || !localReplies.isEmpty || routing.needsFlush)
      && exchanges < Self.maximumExchangesPerTurn
    begin(.output)
    flushOutgoing()
    edge.flushOutput()
    flushOutgoing()
    if let edgeLinks {
      begin(.links)
      edgeLinks.links.flush()
      // A write can end a link.
      flushMailboxes()
    }
    if !localReplies.isEmpty || routing.hasReplies || broker?.hasJobs == true { loop.requestImmediateTurn() }
  }
}

extension LoopMessage {
  fileprivate var work: LoopWork {
    switch self {
    case .broker, .remoteRequest: .replicas
    case .toPeer, .toRemoteEdges, .linkOrder, .linkReceived: .links
    case .accessChanged: .accessRules
    case .requestReport, .report: .status
    default: .mailbox
    }
  }
}
