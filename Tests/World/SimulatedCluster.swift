public import Core
internal import Edge
internal import Feeds
internal import Raft
internal import Replica

/// A whole cluster with its clients in one thread. It runs the edges and replicas of real nodes on simulated sockets, disks, networks and
/// clocks.
///
/// ```
/// clients ═ sockets ═ edges ═ links ═ brokers ═ disks       faults ─▶ all of these
///                                                           ledger ◀── commits, acknowledgements, deliveries
/// ```
///
/// Everything that happens is an event with a time, and the seed determines all random decisions. The same seed therefore always gives
/// the same run.
public final class SimulatedCluster {
  public let plan: SimulationPlan
  public internal(set) var report = SimulationReport()
  public internal(set) var now = Instant.zero

  var random: SeededGenerator
  var queue = EventQueue()
  var network: SimulatedNetwork
  var ledger: Ledger
  var brokers: [SimulatedBroker] = []
  var edges: [SimulatedEdge] = []
  var publishers: [SimulatedPublisher] = []
  var subscribers: [SimulatedSubscriber] = []
  var consumers: [SimulatedConsumer] = []
  var partitions: [[(Int, Int)]] = []
  var output = ReplicaOutput()
  let initialMembers: Membership
  let wildcard: Filter
  var nextMessage: UInt32 = 1
  static let clusterID = ClusterID(1)
  var lastLink: UInt32 = 0
  /// The ends of each link. The index is the link number minus 1.
  var linkOwners: [(edge: Int, broker: Int)] = []
  var clients: [SimulatedMQTTClient] = []
  var members: [SimulatedMember] = []
  var streamWriters: [SimulatedStreamWriter] = []
  var streamReaders: [SimulatedStreamReader] = []
  /// The connections of all clients. Only used for lookup.
  var sockets: [Int32: SimulatedSocket] = [:]
  var lastSocket: Int32 = 0
  /// The random source of the clients and their connections.
  var clientRandom: SeededGenerator
  /// A violated guarantee that was found where no error can be thrown. It is thrown at the end of the event.
  var pendingError: CheckError?
  let simulatedOperator: SimulatedOperator
  /// All faults have ended, and the cluster must recover.
  var isHealing = false
  private var envelopes: [Envelope?] = []
  private var freeEnvelopes: [Int] = []
  private var trace: UInt64 = 0xcbf2_9ce4_8422_2325
  private let listener: ((String) -> Void)?

  /// `listener` receives the log of the run, line by line.
  public init(_ plan: SimulationPlan, listener: ((String) -> Void)? = nil) {
    self.plan = plan
    self.listener = listener
    simulatedOperator = SimulatedOperator()
    random = SeededGenerator(seed: plan.seed)
    clientRandom = SeededGenerator(seed: plan.seed ^ 0x6d71_7474)
    network = SimulatedNetwork(nodes: plan.brokers + plan.edges)
    network.conditions = plan.network
    ledger = Ledger(
      shards: plan.shards, topicMessages: plan.topics, clients: plan.clients + plan.workers, removesExpiredTopics: plan.hasShortRetention)
    initialMembers = Membership(voters: (0..<min(plan.replicas, plan.brokers)).map { NodeID(UInt64($0 + 1)) })
    wildcard = SimulatedCluster.filter(plan.wildcard)
    brokers = (0..<plan.brokers).map { SimulatedBroker(index: $0, shards: plan.shards) }
    edges = (0..<plan.edges).map { SimulatedEdge(index: $0, brokers: plan.brokers) }
    // Only the first publisher uses the last topic. It publishes there on a condition.
    publishers = (0..<plan.publishers).map { SimulatedPublisher(index: $0, conditionalTopic: $0 == 0 ? plan.topics - 1 : nil) }
    subscribers = (0..<plan.subscribers).map { index in
      let (one, other) = (index % plan.topics, (index + 2) % plan.topics)
      let subscriptions: [TopicSet] =
        switch index % 4 {
        case 0: [TopicSet.all(of: plan)]
        case 1: [TopicSet(one)]
        case 2: [TopicSet(one, other)]
        default: [TopicSet(one), TopicSet(other)]
        }
      return SimulatedSubscriber(index: index, subscriptions: subscriptions, shards: plan.shards)
    }
    consumers = (0..<plan.consumers).map { SimulatedConsumer(index: $0, topics: TopicSet.all(of: plan)) }
    clients = SimulatedCluster.makeClients(plan)
    members = (0..<plan.members).map { SimulatedMember(index: $0) }
    streamWriters = (0..<plan.streamWriters).map { SimulatedStreamWriter(index: $0, seed: plan.seed) }
    streamReaders = streamWriters.map { SimulatedStreamReader(of: $0, seed: plan.seed) }
    for broker in brokers {
      broker.clocks.drift = Int64(random.below(2000)) - 1000
      broker.clocks.error = plan.clocksStartAhead
    }
  }

  static func filter(_ text: String) -> Filter {
    do { return try Filter(text) } catch { preconditionFailure("'\(text)' is not a valid filter: \(error)") }
  }

  /// The simulated time, for MQTT clients. The same as `now`.
  var time: Instant { now }

  /// A hash of all events. The same seed gives the same hash on every machine.
  public var traceHash: UInt64 { trace }

  /// Runs the cluster with faults for the planned time, then ends the faults and checks that it recovers.
  public func run() throws(Violation) {
    do throws(CheckError) {
      for broker in brokers { try start(broker) }
      for edge in edges { start(edge) }
      for publisher in publishers { queue.add(.publisher, at: .zero + .milliseconds(random.below(2000)), target: publisher.index) }
      for subscriber in subscribers { queue.add(.subscriber, at: .zero + .milliseconds(random.below(2000)), target: subscriber.index) }
      for consumer in consumers { queue.add(.consumer, at: .zero + .milliseconds(random.below(2000)), target: consumer.index) }
      for client in clients { queue.add(.client, at: .zero + .milliseconds(clientRandom.below(2000)), target: client.index) }
      for member in members { queue.add(.member, at: .zero + .milliseconds(clientRandom.below(2000)), target: member.index) }
      for writer in streamWriters {
        queue.add(.streamWriter, at: .zero + .seconds(1), target: writer.index)
        queue.add(.streamReader, at: .zero + .seconds(1), target: writer.index)
      }
      startOperations()
      queue.add(.fault, at: .zero + .seconds(3))
      queue.add(.memoryCheck, at: .zero + .seconds(1))
      if plan.clocksStartAhead != 0 { for broker in brokers { queue.add(.clockCorrected, at: .zero + .seconds(20), target: broker.index) } }
      try run(until: .zero + plan.duration)
      try heal()
    } catch {
      throw Violation(text: error.text, at: now)
    }
    report.simulatedTime = now - .zero
    report.acknowledged = ledger.acknowledgedCount
    report.committed = ledger.committedCount
    report.restarts = simulatedOperator.restarts
    report.replacements = simulatedOperator.replacements
    report.removals = simulatedOperator.removals
    report.restores = simulatedOperator.restores
    report.deliveries = ledger.checkedDeliveries
  }

  func run(until end: Instant) throws(CheckError) {
    while let next = queue.nextTime, next <= end {
      let event = queue.removeFirst()
      now = event.time
      ledger.currentTime = now
      report.events += 1
      addToTrace(UInt64(truncatingIfNeeded: event.time.nanoseconds) ^ UInt64(event.kind.rawValue) << 56)
      addToTrace(UInt64(UInt32(bitPattern: event.target)) << 32 | UInt64(UInt32(bitPattern: event.slot)))
      try handle(event)
      if let problem = self.pendingError { throw problem }
    }
    now = end
  }

  @inline(__always) private func addToTrace(_ value: UInt64) { trace = (trace ^ value) &* 0x0000_0100_0000_01b3 }

  private func handle(_ event: Event) throws(CheckError) {
    switch event.kind {
    case .brokerTick:
      let broker = brokers[Int(event.target)]
      guard broker.isUp, broker.incarnation == event.slot else { return }
      if deferIfPaused(event, broker) { return }
      try tick(broker)
    case .edgeTick:
      let edge = edges[Int(event.target)]
      if edge.isUp, edge.incarnation == event.slot { tick(edge) }
    case .edgeTurn:
      let edge = edges[Int(event.target)]
      if edge.incarnation == event.slot { try runTurn(of: edge) }
    case .socketOpens: socketOpens(event)
    case .socketInput: socketInput(event)
    case .socketOutput: try socketOutput(event)
    case .socketReset: socketReset(event)
    case .member: performNextAction(of: members[Int(event.target)])
    case .streamWriter: performNextAction(of: streamWriters[Int(event.target)])
    case .streamReader: performNextAction(of: streamReaders[Int(event.target)])
    case .poll: pollAgain(subscribers[Int(event.target)])
    case .memoryCheck:
      queue.add(.memoryCheck, at: now + .seconds(1))
      for edge in edges { try checkMemory(of: edge) }
    case .arrival: try messageArrives(event)
    case .diskDone:
      if !deferIfPaused(event, brokers[Int(event.target)]) { try diskDone(event) }
    case .diskIdle:
      if !deferIfPaused(event, brokers[Int(event.target)]) { diskIdle(event) }
    case .readDone:
      if !deferIfPaused(event, brokers[Int(event.target) / plan.shards]) { try readDone(event) }
    case .publisher: performNextAction(of: publishers[Int(event.target)])
    case .subscriber: try performNextAction(of: subscribers[Int(event.target)])
    case .consumer:
      queue.add(.consumer, at: now + .milliseconds(100 + clientRandom.below(2000)), target: Int(event.target))
      consumers[Int(event.target)].performNextAction(self)
    case .client: performNextAction(of: clients[Int(event.target)])
    case .operatorStep: try runOperator()
    case .report: try sendReport(of: brokers[Int(event.target)])
    case .fault: try injectRandomFault()
    case .brokerStarts:
      let broker = brokers[Int(event.target)]
      if event.slot == 1, broker.isUp { stop(broker, losesPower: true) }
      try start(broker)
    case .brokerResumes:
      let broker = brokers[Int(event.target)]
      guard broker.isUp, broker.incarnation == event.slot else { return }
      try resume(broker)
    case .edgeStarts: start(edges[Int(event.target)])
    case .edgeStops:
      let edge = edges[Int(event.target)]
      guard edge.incarnation == event.slot, let process = edge.process else { return }
      process.reactor.closeAll()
      try runTurn(of: edge)
      stop(edge)
      start(edge)
    case .linkDown: try linkDown(event)
    case .partitionEnds: partitionEnds(event)
    case .diskHeals: diskHeals(event)
    case .clockCorrected: brokers[Int(event.target)].clocks.error = 0
    case .powerFails: powerFails(event)
    }
  }

  /// Stores an event if the process of the broker is suspended. Returns whether it is. The event is handled when the process resumes.
  private func deferIfPaused(_ event: Event, _ broker: SimulatedBroker) -> Bool {
    guard broker.pausedUntil != nil else { return false }
    broker.deferredEvents.append(event)
    return true
  }

  func resume(_ broker: SimulatedBroker) throws(CheckError) {
    guard broker.pausedUntil != nil else { return }
    log("broker \(broker.index) resumes")
    broker.pausedUntil = nil
    let missed = broker.deferredEvents
    broker.deferredEvents.removeAll()
    for event in missed { try handle(event) }
  }

  // MARK: Messages between nodes

  /// Discards all messages in flight. Their slots are not reused, because the events of their arrival are still in the queue.
  func dropMessagesInFlight() {
    for slot in envelopes.indices { envelopes[slot] = nil }
  }

  func scheduleArrival(of envelope: Envelope, at time: Instant) {
    let slot: Int
    if let free = freeEnvelopes.popLast() {
      envelopes[free] = envelope
      slot = free
    } else {
      envelopes.append(envelope)
      slot = envelopes.count - 1
    }
    queue.add(.arrival, at: time, target: envelope.to, slot: slot)
  }

  /// Sends a message from one broker to another. It can be lost, duplicated, delayed and overtaken.
  func send(_ message: ReplicaMessage, from: Int, to node: NodeID, _ shard: Int) throws(CheckError) {
    guard let to = broker(withID: node)?.index, !network.isBlocked(from, to) else { return }
    let sender = brokers[from].node
    if network.conditions.loss > 0, random.below(10_000) < network.conditions.loss {
      report.lostMessages += 1
      return
    }
    let envelope = Envelope(from: from, to: to, link: 0, message: .replica(shard: shard, try encodeAndDecode(message, of: shard), from: sender))
    scheduleArrival(of: envelope, at: now + network.delay(&random))
    if network.conditions.duplication > 0, random.below(10_000) < network.conditions.duplication {
      report.duplicatedMessages += 1
      scheduleArrival(of: envelope, at: now + network.delay(&random))
    }
  }

  func deliver(_ replies: [ShardReply], to edge: EdgeReactorID, from broker: Int) throws(CheckError) {
    let link = edge.value
    guard link > 0, Int(link) <= linkOwners.count else { return }
    let owner = edges[linkOwners[Int(link) - 1].edge]
    guard owner.isUp, owner.links[broker].number == link, !owner.links[broker].isBroken else { return }
    let to = nodeNumber(owner)
    guard !network.isBlocked(broker, to) else { return breakLink(owner, broker) }
    let crossed = try encodeAndDecode(replies, to: edge)
    scheduleArrival(
      of: Envelope(from: broker, to: to, link: link, message: .replies(crossed)), at: network.arrivalInOrder(broker, to, at: now, &random))
  }

  private func messageArrives(_ event: Event) throws(CheckError) {
    let slot = Int(event.slot)
    if Int(event.target) < plan.brokers, brokers[Int(event.target)].isUp, deferIfPaused(event, brokers[Int(event.target)]) { return }
    guard let envelope = envelopes[slot].take() else { return }
    freeEnvelopes.append(slot)
    // A message is lost if a partition begins before it arrives.
    guard !network.isBlocked(envelope.from, envelope.to) else { return }
    switch envelope.message {
    case .replica(let shard, let message, let sender):
      let broker = brokers[envelope.to]
      guard broker.isUp else { return }
      // Real nodes exchange their times when a link is opened.
      if !broker.clocks.comparedBrokers.contains(envelope.from) { compareClocks(of: broker) }
      broker.replicas[shard].process?.replica.receive(message, from: sender, at: broker.monotonicTime(now), into: &output)
      try endTurn(of: broker, shard)
    case .request(let shard, let request):
      let broker = brokers[envelope.to]
      let edge = edges[envelope.from - plan.brokers]
      guard broker.isUp, edge.links[envelope.to].number == envelope.link, !edge.links[envelope.to].isBroken else { return }
      guard broker.replicas[shard].isUp else {
        // The broker could not open the shard. The broken link makes the edge use another broker.
        return breakLink(edge, envelope.to)
      }
      broker.replicas[shard].process?.replica.receive(request, at: broker.monotonicTime(now), wall: broker.wallTime(now, shard), into: &output)
      try endTurn(of: broker, shard)
    case .replies(let replies):
      let edge = edges[envelope.to - plan.brokers]
      guard edge.isUp, edge.links[envelope.from].number == envelope.link, !edge.links[envelope.from].isBroken else { return }
      receive(replies, edge, from: envelope.from)
    }
  }

  func log(_ text: @autoclosure () -> String) {
    guard let listener else { return }
    listener("\(Double(now.nanoseconds / 1_000_000) / 1000) \(text())")
  }
}
