public import Core
internal import Hosting

/// A whole cluster with its clients in one thread. Its nodes are the ones that production runs; the machines around
/// them are simulated.
///
/// ```
/// clients ═ sockets ═ TidingsNode ═ sockets ═ TidingsNode ═ disk       faults ─▶ all of these
///                                                                      ledger ◀── commits, acknowledgements, deliveries
/// ```
///
/// Everything that happens is an event with a time, and the seed determines all random decisions. The same seed
/// therefore always gives the same run.
public final class SimulatedCluster {
  private struct Event: Comparable {
    let time: Instant
    let order: Int
    let action: () throws -> Void

    static func < (a: Event, b: Event) -> Bool { (a.time, a.order) < (b.time, b.order) }
    static func == (a: Event, b: Event) -> Bool { a.order == b.order }
  }

  public let plan: SimulationPlan
  public internal(set) var report = SimulationReport()
  public private(set) var now = Instant.zero
  /// A hash of all events. The same seed gives the same hash on every machine.
  public private(set) var traceHash: UInt64 = 0xcbf2_9ce4_8422_2325

  var random: SeededGenerator
  /// The random source of the clients.
  var clientRandom: SeededGenerator
  var network = SimulatedNetwork()
  var ledger: Ledger
  /// Set while the cluster recovers, if its pages may make only few calls to the disk.
  var slowSearches: SlowSearches?
  /// Brokers first, then edges.
  private(set) var machines: [SimulatedMachine] = []
  /// Nodes in another namespace, where the name of the brokers means their own.
  var strangers: [SimulatedMachine] = []
  var resolvesStrangers = true
  /// Whether a scenario has told a stranger to join this cluster.
  var expectsStranger = false
  var hasMetStranger = false
  let operatorFiles = OperatorFiles()
  let simulatedOperator = SimulatedOperator()
  var administrator: SimulatedAdministrator?
  let splitter: SimulatedSplitter?
  let upgrader: SimulatedUpgrader
  private(set) var slowJobs: SlowJobs?
  private(set) var ruleEditor: SimulatedRuleEditor?
  var retentionCheck = RetentionCheck()
  var publishers: [SimulatedPublisher] = []
  var subscribers: [SimulatedSubscriber] = []
  var consumers: [SimulatedConsumer] = []
  var clients: [SimulatedMQTTClient] = []
  var redisClients: [SimulatedRedisClient] = []
  var members: [SimulatedMember] = []
  var pusherClients: [SimulatedPusherClient] = []
  var streamWriters: [SimulatedStreamWriter] = []
  var streamReaders: [SimulatedStreamReader] = []
  private(set) var auditor: SimulatedAuditor?
  private(set) var ticker: SimulatedTicker?
  private(set) var mercure: SimulatedMercureClients?
  private(set) var outcasts: SimulatedOutcasts?
  private(set) var lodgers: SimulatedLodgers?
  private(set) var moderator: SimulatedModerator?
  let receiver: SimulatedReceiver?
  let database: SimulatedDatabase?
  var nextMessage: UInt32 = 1
  /// Whether random faults and the operator's procedures may begin.
  var injectsFaults = true
  /// All faults have ended, and the cluster must recover.
  var isHealing = false
  /// False while faults stay. The checks of that phase must know all of them.
  var hasPassingFaults = true
  /// See `SimulatedThread.preemption`. Only one thread at a time can stand still within a step.
  var hasPreemptedThread = false
  var lastElection = Instant.zero
  /// When a publish last ended with an unknown outcome, or after it had stalled.
  var lastUnconfirmedPublish = Instant.zero
  private var events = PriorityQueue<Event>()
  private var eventCount = 0
  private var lastDescriptor: Int32 = 0
  private var lastAddress: UInt16 = 0
  private var failure: CheckError?
  private let listener: ((String) -> Void)?

  /// `listener` receives the log of the run, line by line.
  public init(_ plan: SimulationPlan, listener: ((String) -> Void)? = nil) {
    self.plan = plan
    self.listener = listener
    receiver = plan.hasWebhook ? SimulatedReceiver(plan) : nil
    database = plan.hasDatabase ? SimulatedDatabase(seed: plan.seed) : nil
    splitter = plan.splits ? SimulatedSplitter(seed: plan.seed) : nil
    upgrader = SimulatedUpgrader(seed: plan.seed)
    random = SeededGenerator(seed: plan.seed)
    clientRandom = SeededGenerator(seed: plan.seed ^ 0x6d71_7474)
    network.conditions = plan.network
    ledger = Ledger(
      topics: plan.topics, clients: plan.clients + plan.workers,
      removesExpiredTopics: plan.hasShortRetention)
    ledger.database = database
    if plan.changesSettings { administrator = SimulatedAdministrator(seed: plan.seed) }
    for index in 0..<plan.brokers + plan.edges {
      let isBroker = index < plan.brokers
      let isLastEdge = !isBroker && index == plan.brokers + plan.edges - 1
      let loops = plan.eventLoops ?? 1 + random.below(3)
      let machine = SimulatedMachine(
        index: index, name: isBroker ? "broker-\(index + 1)" : "edge-\(index - plan.brokers + 1)", isBroker: isBroker,
        loops: isLastEdge ? plan.lastEdge.loops ?? loops : loops,
        address: nextAddress(), disk: SimulatedDisk(capacity: plan.diskBytes))
      if isLastEdge { machine.distance = plan.lastEdge.distance }
      machine.drift = Int64(random.below(2000)) - 1000
      if isBroker { machine.clockError = plan.clocksStartAhead }
      if plan.splits { machine.disk.hasHardLinks = random.below(8) > 0 }
      machines.append(machine)
    }
    // Only the first publisher uses the last topic. It publishes there on a condition.
    publishers = (0..<plan.publishers).map {
      SimulatedPublisher(index: $0, conditionalTopic: $0 == 0 ? plan.topics - 1 : nil)
    }
    subscribers = (0..<plan.subscribers).map { index in
      let one = index % plan.topics
      let other = (index + 2) % plan.topics
      let subscriptions: [TopicSet] =
        switch index % 4 {
        case 0: [TopicSet.all(of: plan)]
        case 1: [TopicSet(one)]
        case 2: [TopicSet(one, other)]
        default: [TopicSet(one), TopicSet(other)]
        }
      return SimulatedSubscriber(index: index, subscriptions: subscriptions)
    }
    consumers = (0..<plan.consumers).map { SimulatedConsumer(index: $0, topics: TopicSet.all(of: plan)) }
    clients = SimulatedCluster.makeClients(plan)
    redisClients = (0..<plan.redisClients).map { SimulatedRedisClient(index: $0, seed: plan.seed) }
    members = (0..<plan.members).map { SimulatedMember(index: $0) }
    pusherClients = (0..<plan.pusherClients).map(SimulatedPusherClient.init)
    streamWriters = (0..<plan.streamWriters).map { SimulatedStreamWriter(index: $0, seed: plan.seed) }
    streamReaders = streamWriters.map { SimulatedStreamReader(of: $0, seed: plan.seed) }
    let applications = "{\(SimulatedPusherClient.application), \(SimulatedMercureClients.application)}"
    operatorFiles.write(applications, to: SimulationPlan.applicationsPath)
    operatorFiles.write("postgresql://database/shop", to: SimulatedDatabase.urlFile)
    operatorFiles.write(SimulatedUsers.secret, to: SimulationPlan.tokenSecretPath)
    operatorFiles.write(SimulatedUsers.rules(admittingGuest: true), to: SimulationPlan.rulesPath)
    operatorFiles.write("the secret of the simulated cluster\n", to: SimulationPlan.secretPath)
  }

  var shards: Range<Int> { ledger.shards.indices }
  var brokers: [SimulatedMachine] { Array(machines[..<plan.brokers]) }

  /// A running node for a client; nil if there is none.
  var randomEdge: SimulatedMachine? {
    let up = machines.filter { $0.isUp && (!$0.isBroker || plan.brokersServeClients) }
    return up.isEmpty ? nil : up[clientRandom.below(up.count)]
  }

  func machine(at address: SocketAddress) -> SimulatedMachine? {
    strangers.first { $0.address.v6Bits == address.v6Bits } ?? machines.first { $0.address.v6Bits == address.v6Bits }
  }

  func nextAddress() -> SocketAddress {
    lastAddress &+= 1
    return .v4(10, 0, UInt8(lastAddress >> 8), UInt8(lastAddress & 0xff), port: 0)
  }

  func nextDescriptor() -> Int32 {
    lastDescriptor += 1
    return lastDescriptor
  }

  /// Runs the cluster with random faults for the planned time. Then it must serve with faults that stay, and recover
  /// when they end.
  public func run() throws(Violation) {
    try run {
      if plan.hasOperator { after(.seconds(3)) { self.simulatedOperator.begin(self) } }
      after(.milliseconds(random.below(4000)), injectRandomFault)
      scheduleCopies()
      try wait(plan.duration)
      try splitter?.waitForEnoughSplits(self)
      if let lasting = plan.lasting { try requireService(during: lasting) }
    }
  }

  /// Starts the nodes and the clients, runs `script`, and checks that the cluster recovers after it.
  func run(checkingRecovery: Bool = true, _ script: () throws -> Void) throws(Violation) {
    defer {
      for machine in machines + strangers { machine.process.take()?.end() }
      events = PriorityQueue()
      report.simulatedTime = now - .zero
      report.acknowledged = ledger.acknowledgedCount
      report.webhookFailures = ledger.givenUpByWebhook.count
      report.deliveries = ledger.checkedDeliveries
      report.splits = ledger.earlierCursors.count
    }
    for machine in machines { after(.milliseconds(random.below(1000))) { self.start(machine) } }
    if plan.clocksStartAhead != 0 { after(.seconds(20)) { for broker in self.brokers { broker.clockError = 0 } } }
    log("these limits are 1: \(plan.sizes.least.names)")
    startClients()
    do {
      try script()
      if checkingRecovery {
        try heal()
        try requireCatchUp()
      }
      if let sleep = plan.sleep { try requireWholeRetention(after: sleep) }
    } catch {
      let text = (error as? CheckError)?.text ?? "\(error)"
      throw Violation(text: ledger.earlierCursors.isEmpty ? text : "\(text) [shards: \(ledger.map.history)]", at: now)
    }
  }

  private func startClients() {
    func soon(_ action: @escaping () throws -> Void) { after(.milliseconds(1000 + clientRandom.below(2000)), action) }
    for publisher in publishers { soon { self.performNextAction(of: publisher) } }
    for subscriber in subscribers { soon { try self.performNextAction(of: subscriber) } }
    for consumer in consumers { soon { self.performNextAction(of: consumer) } }
    for client in clients { soon { self.performNextAction(of: client) } }
    for client in redisClients { soon { client.performNextAction(self) } }
    for member in members { soon { self.performNextAction(of: member) } }
    for client in pusherClients { soon { client.performNextAction(self) } }
    for writer in streamWriters { soon { self.performNextAction(of: writer) } }
    for reader in streamReaders { soon { self.performNextAction(of: reader) } }
    if plan.hasAccessRules {
      outcasts = SimulatedOutcasts(seed: plan.seed)
      soon { SimulatedGuest().performNextAction(self) }
      soon { self.outcasts?.performNextAction(self) }
      lodgers = SimulatedLodgers(seed: plan.seed)
      soon { self.lodgers?.performNextAction(self) }
    }
    if plan.hasHostileClient {
      soon { HostileClient(random: SeededGenerator(seed: self.clientRandom.next())).performNextAction(self) }
      moderator = SimulatedModerator(seed: plan.seed)
      soon { self.moderator?.performNextAction(self) }
      after(.seconds(1)) { SimulatedLatecomer(seed: self.plan.seed).performNextAction(self) }
    }
    if plan.pollsAsWorker { soon { SimulatedWorker(index: self.clients.count).poll(self) } }
    if plan.managesClients { soon(disconnectRandomStream) }
    if plan.managesClients { soon(traceEverything) }
    if let administrator { soon { administrator.performNextAction(self) } }
    if let splitter { soon { splitter.performNextAction(self) } }
    if plan.hasSlowJobs { slowJobs = SlowJobs(seed: plan.seed) }
    slowJobs?.performNextAction(self)
    if plan.editsRules { ruleEditor = SimulatedRuleEditor(seed: plan.seed) }
    ruleEditor?.rest(self)
    if plan.upgrades { after(.seconds(5)) { self.upgrader.performNextAction(self) } }
    if plan.hasBursts { soon { SimulatedBurstPublisher().performNextAction(self) } }
    if plan.hasPoller { soon { SimulatedPoller().poll(self) } }
    if plan.hasPipeliningProducer { soon { PipeliningProducer().begin(self) } }
    if plan.hasMercure {
      mercure = SimulatedMercureClients(seed: plan.seed)
      soon { self.mercure?.performNextAction(self) }
    }
    if plan.hasTicker {
      ticker = SimulatedTicker()
      soon { self.ticker?.begin(self) }
    }
    if let receiver { soon { receiver.performNextAction(self) } }
    if let database { soon { database.performNextAction(self) } }
    soon(checkMemory)
    if plan.hasAuditor {
      auditor = SimulatedAuditor()
      after(.seconds(2)) { self.auditor?.stayConnected(self) }
    }
  }

  // MARK: Time

  /// Actions with the same time keep the order in which they were added.
  func at(_ time: Instant, _ action: @escaping () throws -> Void) {
    eventCount += 1
    events.add(Event(time: time, order: eventCount, action: action))
  }

  func after(_ span: TimeSpan, _ action: @escaping () throws -> Void) { at(now + span, action) }

  /// Lets this time pass.
  func wait(_ span: TimeSpan) throws {
    let end = now + span
    while failure == nil, let next = events.first, next.time <= end {
      let event = events.removeFirst()
      now = event.time
      ledger.currentTime = event.time
      traceHash = (traceHash ^ UInt64(event.time.nanoseconds) ^ UInt64(event.order) << 40) &* 0x0000_0100_0000_01b3
      try event.action()
    }
    if let failure { throw failure }
    // `waitWithinStep` can have gone further.
    now = max(now, end)
  }

  /// Lets the rest of the cluster go on, while the calling thread stands still in the middle of a step.
  func waitWithinStep(_ span: TimeSpan) {
    do { try wait(span) } catch { fail((error as? CheckError)?.text ?? "\(error)") }
  }

  /// Lets time pass until the condition holds.
  func wait(until goal: String, within limit: TimeSpan = .seconds(90), _ isReached: () -> Bool) throws {
    let end = now + limit
    while !isReached() {
      guard now < end else { throw CheckError("it took more than \(limit.milliseconds / 1000) s until \(goal)") }
      try wait(.milliseconds(1))
    }
  }

  /// Reports a violated guarantee where no error can be thrown. The run ends after the current event.
  func fail(_ text: String) { failure = failure ?? CheckError(text) }

  var isLogging: Bool { listener != nil }

  func log(_ text: @autoclosure () -> String) { listener?("\(Double(now.nanoseconds / 1_000_000) / 1000) \(text())") }
}

extension TimeSpan {
  static func + (a: TimeSpan, b: TimeSpan) -> TimeSpan { TimeSpan(nanoseconds: a.nanoseconds + b.nanoseconds) }
}
