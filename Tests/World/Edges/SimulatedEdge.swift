internal import Access
internal import Clocks
internal import Core
internal import Edge
internal import Feeds
internal import MQTT
internal import Replica
internal import Reading

/// A link from an edge to a broker.
struct EdgeLink {
  /// 0 if the link is down.
  var number: UInt32 = 0
  /// The ID of the broker when the link was opened.
  var node = NodeID(0)
  /// The link is broken, but neither end has detected it yet.
  var isBroken = false
}

/// An edge. It runs the same code as a real one, on simulated sockets.
final class SimulatedEdge {
  let index: Int
  var process: EdgeProcess?
  /// The number of starts. Events for an earlier process are ignored.
  var incarnation: Int32 = 0
  /// The process is suspended until this time. Everything that arrives meanwhile waits.
  var pausedUntil: Instant?
  var links: [EdgeLink]
  var clocks = SimulatedClocks(loops: 1)

  init(index: Int, brokers: Int) {
    self.index = index
    links = [EdgeLink](repeating: EdgeLink(), count: brokers)
  }

  var isUp: Bool { process != nil }
}

/// The process of a running edge: the reactor, the router behind it, and what has arrived for them.
final class EdgeProcess: ShardTransport {
  let host: SimulatedHost
  let services = SimulatedNodeServices()
  private(set) var reactor: EdgeReactor!
  var router: ShardRouter
  var routerOutput = RouterOutput()
  /// What brokers have sent since the last turn.
  var arrivedReplies: [(node: NodeID, replies: [ShardReply])] = []
  var arrivedNotices: [ShardReply] = []
  var lostBrokers: [NodeID] = []
  /// When the next turn is due.
  var turnAt: Instant?
  /// Requests about sessions whose replies are checked.
  var sessionRequests: [Ticket: SessionChange] = [:]

  init(host: SimulatedHost, settings: EdgeSettings, routerSeed: UInt64) {
    self.host = host
    router = ShardRouter(shards: settings.shardCount, seed: routerSeed)
    reactor = EdgeReactor(edge: EdgeReactorID(0), settings: settings, host: host, nodeServices: services, shards: self)
    services.edge = reactor
  }

  func send(_ request: ShardRequest, to shard: ShardID) {
    if case .session(.change(let change)) = request.operation { sessionRequests[request.ticket] = change }
    router.submit(shard, request, at: host.instant, into: &routerOutput)
  }
}

extension SimulatedCluster {
  /// The maximum number of times that an edge and its router exchange messages in one turn, as in a real node.
  private static let exchangesPerTurn = 8
  /// How long a turn takes.
  private static let turnTime = TimeSpan(nanoseconds: 20_000)

  func nodeNumber(_ edge: SimulatedEdge) -> Int { plan.brokers + edge.index }

  private var edgeSettings: EdgeSettings {
    var settings = EdgeSettings(cluster: SimulatedCluster.clusterID, node: NodeID(1), nodeName: "edge", version: "0", shardCount: plan.shards)
    settings.retriesPublishes = true
    settings.fanout.recentCacheBytes = plan.cacheBytes
    settings.fanout.readerBuffer = plan.readerBuffer
    settings.reading.pageBytes = plan.pageBytes
    settings.reading.smallestPageBytes = min(plan.pageBytes, settings.reading.smallestPageBytes)
    settings.reading.window = plan.windowBytes
    settings.mqtt.sessionExpiryMaximum = 3600
    settings.mqtt.maximumInFlight = 12
    settings.mqtt.receiveMaximum = 32
    settings.mqttIdleSaveInterval = .seconds(20)
    settings.writeTimeout = .seconds(20)
    return settings
  }

  func start(_ edge: SimulatedEdge) {
    guard !edge.isUp else { return }
    edge.incarnation += 1
    edge.pausedUntil = nil
    log("edge \(edge.index) starts")
    edge.clocks.start(at: now)
    for broker in edge.links.indices { edge.links[broker] = EdgeLink() }
    let host = SimulatedHost(self, edge, seed: random.next())
    edge.process = EdgeProcess(host: host, settings: edgeSettings, routerSeed: random.next())
    queue.add(.edgeTick, at: now, target: edge.index, slot: Int(edge.incarnation))
    wake(edge, at: now)
  }

  /// Kills an edge. It has no disk, so its state is lost. Its clients connect to other edges.
  func stop(_ edge: SimulatedEdge) {
    guard let process = edge.process else { return }
    log("edge \(edge.index) is killed")
    breakLinks(of: nodeNumber(edge))
    edge.process = nil
    for socket in process.host.sockets.values.sorted(by: { $0.number < $1.number }) { edgeDied(socket) }
  }

  /// Suspends the process of an edge. The other nodes close the links of an edge that is silent for too long.
  func pause(_ edge: SimulatedEdge, for span: TimeSpan) {
    log("edge \(edge.index) is paused for \(span.milliseconds) ms")
    edge.pausedUntil = now + span
    if span >= SimulatedCluster.linkPatience {
      for broker in edge.links.indices where edge.links[broker].number != 0 && !edge.links[broker].isBroken {
        breakLink(edge, broker, after: SimulatedCluster.linkPatience)
      }
    }
    wake(edge, at: now + span)
  }

  /// How long a node waits for a sign of life on a link.
  private static let linkPatience = TimeSpan.seconds(3)

  // MARK: Links

  /// Breaks a link. Both ends detect it within 550 ms, or after `delay`.
  func breakLink(_ edge: SimulatedEdge, _ broker: Int, after delay: TimeSpan? = nil) {
    guard edge.links[broker].number != 0, !edge.links[broker].isBroken else { return }
    edge.links[broker].isBroken = true
    queue.add(
      .linkDown, at: now + (delay ?? .milliseconds(50 + random.below(500))), target: edge.index * plan.brokers + broker,
      slot: Int(edge.links[broker].number))
  }

  func breakLinks(of node: Int) {
    for edge in edges {
      for broker in edge.links.indices where node == broker || node == nodeNumber(edge) { breakLink(edge, broker) }
    }
  }

  func linkDown(_ event: Event) throws(CheckError) {
    let edge = edges[Int(event.target) / plan.brokers]
    let broker = Int(event.target) % plan.brokers
    let number = UInt32(event.slot)
    if brokers[broker].isUp {
      for shard in brokers[broker].replicas.indices { brokers[broker].replicas[shard].process?.replica.removeEdge(EdgeReactorID(number)) }
    }
    guard edge.links[broker].number == number else { return }
    edge.process?.lostBrokers.append(edge.links[broker].node)
    edge.links[broker] = EdgeLink()
    wake(edge, at: now)
  }

  /// Opens links to all brokers that can be reached.
  private func reconnect(_ edge: SimulatedEdge, _ process: EdgeProcess) {
    let node = nodeNumber(edge)
    for broker in edge.links.indices where edge.links[broker].number == 0 {
      guard brokers[broker].isUp, !network.isBlocked(node, broker), !network.isBlocked(broker, node) else { continue }
      lastLink += 1
      edge.links[broker] = EdgeLink(number: lastLink, node: brokers[broker].node)
      linkOwners.append((edge.index, broker))
      process.router.brokerConnected(brokers[broker].node)
      compareClocks(of: edge)
    }
  }

  // MARK: Turns

  /// What a node does for its edge every 50 ms.
  func tick(_ edge: SimulatedEdge) {
    queue.add(.edgeTick, at: now + .milliseconds(plan.tickMilliseconds), target: edge.index, slot: Int(edge.incarnation))
    guard edge.pausedUntil == nil, let process = edge.process else { return }
    if process.lostBrokers.isEmpty { reconnect(edge, process) }
    if now >= edge.clocks.nextComparisonAt { compareClocks(of: edge) }
    process.router.tick(at: now, into: &process.routerOutput)
    wake(edge, at: now)
  }

  /// Schedules a turn, unless an earlier one is already scheduled.
  func wake(_ edge: SimulatedEdge, at time: Instant) {
    guard let process = edge.process else { return }
    let due = max(time, edge.pausedUntil ?? time)
    if let scheduled = process.turnAt, scheduled <= due { return }
    process.turnAt = due
    queue.add(.edgeTurn, at: due, target: edge.index, slot: Int(edge.incarnation))
  }

  /// Runs one turn of the edge's event loop, in the same order as a real node.
  func runTurn(of edge: SimulatedEdge) throws(CheckError) {
    guard let process = edge.process, process.turnAt == now else { return }
    process.turnAt = nil
    if let until = edge.pausedUntil, until > now { return wake(edge, at: until) }
    if edge.pausedUntil != nil {
      log("edge \(edge.index) resumes")
      edge.pausedUntil = nil
    }
    let host = process.host
    host.beginTurn(at: now, wall: edge.clocks.time(now, loop: 0))
    host.deliverEvents(to: process.reactor)
    for node in process.lostBrokers { process.router.brokerDisconnected(node, at: now, into: &process.routerOutput) }
    process.lostBrokers.removeAll()
    for (node, replies) in process.arrivedReplies {
      for reply in replies { process.router.receive(reply, from: node, at: now, into: &process.routerOutput) }
    }
    process.arrivedReplies.removeAll()
    process.routerOutput.replies += process.arrivedNotices
    process.arrivedNotices.removeAll()
    while let timer = host.timers.popDue() { process.reactor.timerFired(timer) }
    var exchanges = 0
    repeat {
      process.reactor.flushRequests()
      try exchange(process, edge)
      exchanges += 1
    } while (process.reactor.hasRequests || process.router.needsFlush) && exchanges < Self.exchangesPerTurn
    process.reactor.flushOutput()
    try exchange(process, edge)
    guard edge.process === process else { return }
    if host.needsTurn || process.router.needsFlush || !process.routerOutput.replies.isEmpty {
      wake(edge, at: now + Self.turnTime)
    } else if let deadline = host.timers.nextDeadline {
      wake(edge, at: max(deadline, now + Self.turnTime))
    }
  }

  /// Sends the requests of the edge to the brokers, and passes replies to the edge.
  private func exchange(_ process: EdgeProcess, _ edge: SimulatedEdge) throws(CheckError) {
    process.router.flush(at: now, into: &process.routerOutput)
    let output = process.routerOutput
    process.routerOutput.removeAll()
    for send in output.sends { try self.send(send, from: edge) }
    for reply in output.replies {
      if case .session(let reply) = reply { try check(reply, process) }
      process.reactor.receive(reply)
    }
    process.reactor.deliverPushes()
  }

  /// Checks what a shard confirms about sessions.
  private func check(_ reply: SessionReply, _ process: EdgeProcess) throws(CheckError) {
    guard let change = process.sessionRequests.removeValue(forKey: reply.ticket), case .success(let answer) = reply.result else { return }
    switch (change, answer) {
    case (.open(let opening), .opened(let opened)): try ledger.sessionChecker.checkOpened(opened, of: opening)
    case (.save(let save), _): try ledger.sessionChecker.checkSaved(save.claim, number: save.number)
    case (.removeWill, _): report.wills += 1
    default: break
    }
  }

  private func send(_ routed: RoutedSend, from edge: SimulatedEdge) throws(CheckError) {
    let broker = SimulatedBroker.machine(of: routed.to)
    let link = edge.links[broker].number
    guard link != 0, edge.links[broker].node == routed.to, !edge.links[broker].isBroken else { return }
    let from = nodeNumber(edge)
    guard !network.isBlocked(from, broker), brokers[broker].isUp else { return breakLink(edge, broker) }
    var request = routed.request
    request.edge = EdgeReactorID(link)
    request = try encodeAndDecode(request, of: routed.shard)
    let arrives = network.arrivalInOrder(from, broker, at: now, &random)
    scheduleArrival(of: Envelope(from: from, to: broker, link: link, message: .request(shard: routed.shard.index, request)), at: arrives)
  }

  func receive(_ replies: [ShardReply], _ edge: SimulatedEdge, from broker: Int) {
    edge.process?.arrivedReplies.append((edge.links[broker].node, replies))
    wake(edge, at: now)
  }

  /// Passes notices of a broker to the edge on the same node.
  func receive(_ notices: [SessionNotice], _ edge: SimulatedEdge) {
    edge.process?.arrivedNotices += notices.map { .sessionNotice($0) }
    wake(edge, at: now)
  }

  /// Checks that the memory of all clients together stays within its bound, however slow they are.
  func checkMemory(of edge: SimulatedEdge) throws(CheckError) {
    guard let process = edge.process else { return }
    let report = process.reactor.report()
    let clients = report.clients.connections.reduce(0, +)
    let largestMessage = plan.payloadBytes + 1024
    // A poll is answered with one response that ends at its `limit` or at `bytesPerResponse`, whichever comes first.
    let polls = report.clients.connections[Transport.http.rawValue] + report.clients.connections[Transport.longPoll.rawValue]
    let response = min(RequestLimits.bytesPerResponse, plan.eventsPerPoll * largestMessage)
    let bound =
      clients * (plan.windowBytes + plan.readerBuffer + plan.shards * max(plan.pageBytes, 4096) + 4 * largestMessage) + polls * response
    guard report.clients.queuedBytes <= bound else {
      throw CheckError("edge \(edge.index) holds \(report.clients.queuedBytes) bytes for \(clients) clients; the bound is \(bound)")
    }
  }
}

/// Answers requests that only a whole node can answer. The simulated clients send none.
final class SimulatedNodeServices: NodeServices {
  weak var edge: EdgeReactor?
  let notReadyReason: String? = nil
  let isDraining = false

  private func refuse(_ page: ResponseTicket) { edge?.respond(to: page.ticket, .unavailable("A simulated node has no status.")) }
  func status(for page: ResponseTicket) { refuse(page) }
  func metrics(for page: ResponseTicket) { refuse(page) }
  func runAdminCommand(_ command: AdminCommand, on node: String, for page: ResponseTicket) { refuse(page) }
  func maintenanceReadiness(for page: ResponseTicket, within wait: TimeSpan) { refuse(page) }
  func sysTopicValues(for edge: EdgeReactorID) {}
  func report(_ refusal: MQTTRejection) {}
  func report(_ refusals: Refusals) {}
  func replaceToken(ofStream number: UInt64, by token: Bytes) {}
  var passwordGate: (any SharedPasswordGate)? { nil }
  func deliver(_ turn: PasswordGate.Turn) {}
  func usage(of user: String) -> (any SharedUserUsage)? { nil }
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeReactorID) { preconditionFailure("simulated clients have no passwords") }
}
