internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import EdgeKit
internal import Hosting
internal import Links
internal import Logging
internal import MQTT
internal import MQTTServer
internal import Node
internal import Replica
internal import Routing
internal import Sealing
internal import ShardAPI

/// The process of a node, and the only `Host` that this node knows. All its threads run on the simulator's thread, so
/// nothing is really shared.
final class SimulatedProcess: @unchecked Sendable {
  /// How often the main thread looks at its node.
  private static let stepInterval = TimeSpan.milliseconds(50)

  unowned let cluster: SimulatedCluster
  let computer: SimulatedMachine
  let processID: Int
  let isNextRelease: Bool
  private(set) var checker: BrokerChecker!
  private(set) var node: TidingsNode?
  /// The process is suspended until this time, as by a debugger.
  var pausedUntil = Instant.zero
  /// Until this time, something that no budget counts fills nearly all the memory of the process.
  var bloatedUntil = Instant.zero
  private var memory: Int { (1 + computer.loops) << 30 }
  var isAskedToStop = false
  private(set) var errors: [String] = []
  var lastError: String { errors.last ?? "" }
  /// Whether it has completed its start as a member of a cluster.
  private(set) var hasServed = false
  /// Only kept while the cluster is logging.
  private(set) var logLines: [String] = []
  /// By descriptor. Only used for lookup, and sorted when the process ends.
  var sockets: [Int32: any Watchable] = [:]
  var listeners: [SimulatedListener] = []
  var datagrams: SimulatedDatagramSocket?
  private(set) var threads: [SimulatedThread] = []
  /// The thread whose step is running.
  var runningThread: SimulatedThread?
  private var signals: [Signal] = []
  private var generator: SeededGenerator
  private var hasEnded = false

  /// See `SimulatedMachine.flippedState`. Nil when the node has reported it.
  private var flippedState: String?

  init(on computer: SimulatedMachine, of cluster: SimulatedCluster) {
    self.cluster = cluster
    self.computer = computer
    isNextRelease = computer.hasNextRelease
    processID = Int(cluster.nextDescriptor())
    generator = SeededGenerator(seed: cluster.random.next())
    flippedState = computer.flippedState.take()
    checker = BrokerChecker(of: self)
  }

  /// False as soon as the process is killed, even within a step of one of its threads. The world ignores what it does
  /// after that.
  var isAlive: Bool { !hasEnded && !computer.disk.isOff }
  var isPaused: Bool { pausedUntil > cluster.now }

  /// Does what the program does for `tidings serve`.
  func serve(_ words: [String]) throws(UsageError) {
    let arguments = try Arguments(reading: words, for: ServeOption.command)
    // Brokers with different memory make their leaders change the limit in the log.
    var configuration = try NodeConfiguration.load(
      arguments, environment: [:], hostName: computer.name, processors: computer.loops, memory: memory, on: self)
    configuration.adjustPlugin = { plugin in
      guard var mqtt = plugin as? MQTTPlugin else { return plugin }
      mqtt.settings.idleSaveInterval = .seconds(20)
      mqtt.settings.channel.receiveMaximum = 32
      return mqtt
    }
    if let bytes = cluster.plan.sizes.logBytes { configuration.settings.retention.bytes = bytes * cluster.plan.shards }
    let checker: BrokerChecker? = computer.isStranger ? nil : self.checker
    if computer.isBroker, let checker {
      checker.check(configuration.shardMap)
      cluster.retentionCheck.begin(with: configuration.settings)
    }
    if cluster.plan.sizes.limitsReads {
      configuration.router.reads.pages = 16
      configuration.router.reads.lists = 4
      configuration.links.pageBytes = cluster.plan.sizes.page
    }
    cluster.plan.sizes.least.apply(LeastLimits.router, to: &configuration.router)
    cluster.plan.sizes.least.apply(LeastLimits.links, to: &configuration.links)
    configuration.adjustEdge = { [sizes = cluster.plan.sizes] in sizes.adjust(&$0) }
    configuration.adjustBroker = { [sizes = cluster.plan.sizes, checker] settings in
      sizes.adjust(&settings)
      settings.observer = checker
    }
    if let bytes = cluster.plan.linkPublishBytes { configuration.links.publishBytes = bytes }
    if let budget = cluster.plan.linkBudget {
      configuration.links.budgetBytes = budget.bytes
      configuration.links.reservedBytes = budget.reserved
    }
    if isNextRelease { NextRelease.adjust(&configuration) }
    node = TidingsNode(configuration, host: self)
    let main = makeThread(named: "main")
    do throws(SystemError) { try main.start { self.stepNode } } catch { throw UsageError("\(error)") }
  }

  private func stepNode() -> Sleep {
    let code = node?.step(signals.isEmpty ? nil : signals.removeFirst())
    if let code, isAlive { cluster.exited(self, code: code) }
    return .atMost(Self.stepInterval)
  }

  func signal(_ signal: Signal) {
    cluster.log("\(computer.name) receives the signal '\(signal)'")
    if signal != .hangup { isAskedToStop = true }
    signals.append(signal)
    threads.first?.wake()
  }

  func resume() {
    pausedUntil = cluster.now
    for thread in threads { thread.wake() }
  }

  /// Lets the journal thread carry out only some operations of the round that it has before it.
  func interruptJournal(after operations: Int, seed: UInt64) {
    hasEnded = true
    guard !computer.disk.isOff else { return }
    computer.disk.scheduleStop(after: operations, seed: seed)
    threads.first { $0.name == "journal" }?.runStep()
  }

  /// The kernel closes the sockets, and frees the memory.
  func end() {
    hasEnded = true
    for (_, socket) in sockets.sorted(by: { $0.key < $1.key }) { socket.processEnded() }
    for thread in threads { thread.end() }
    sockets = [:]
    listeners = []
    datagrams = nil
    threads = []
    node = nil
    checker = nil
  }
}

extension SimulatedProcess: Host, LogOutput, Connections {
  var machine: any Machine { self }
  var files: any FileSystem { SimulatedFileSystem(disk: computer.disk, operatorFiles: cluster.operatorFiles) }
  var logOutput: any LogOutput { self }
  var noteApplying: @Sendable ((position: Position, time: WallTime)?) -> Void { { _ in } }
  var isTerminal: Bool { true }
  var certificates: (any Certificates)? { nil }

  func connections(for configuration: NodeConfiguration, secret: ClusterSecret) -> any Connections { self }
  func clientSockets(on loop: any LoopControl, counts: ClientCounts) -> any ClientSockets {
    SimulatedConnections(of: self, on: loop)
  }
  func linkNetwork(on loop: any LoopControl) -> any LinkNetwork { SimulatedConnections(of: self, on: loop) }

  func webServer(at url: String) throws(UsageError) -> any WebServer {
    guard url == SimulatedReceiver.url else { throw UsageError("the simulation has no such web server") }
    return SimulatedWebServer(process: self)
  }

  func connectToDatabase(at url: String) -> any DatabaseConnection { SimulatedDatabaseConnection(self) }

  func write(_ line: UnsafeRawBufferPointer, timeout: TimeSpan) -> Bool {
    guard isAlive else { return true }
    // Without the time, and the end of the line.
    let text = String(decoding: line.drop { $0 != UInt8(ascii: " ") }.dropLast(), as: UTF8.self)
    if text.drop(while: \.isWhitespace).lowercased().hasPrefix("error") { errors.append(text) }
    if text.contains("The node accepts clients") { hasServed = true }
    if cluster.isLogging { logLines.append(text) }
    cluster.log("\(computer.name):\(text)")
    // Both sides are watched, because a log leaves out lines that come too often.
    if text.hasPrefix(" INFO  node-joined:"), text.contains(" is up."),
      text.contains(SimulatedCluster.strangerPrefix) != computer.isStranger
    {
      cluster.hasMetStranger = true
      if !cluster.expectsStranger { cluster.fail("a stranger has entered the cluster: \(computer.name) logs:\(text)") }
    }
    guard !computer.isStranger else { return true }
    if text.hasPrefix(" ERROR clock:"), !cluster.machines.contains(where: \.hasHadWrongClock) {
      cluster.fail("all clocks are correct, but \(computer.name) logs:\(text)")
    }
    if text.hasPrefix(" INFO  long-turn:") { cluster.fail("\(computer.name) logs:\(text)") }
    // Most wrong bits would do their harm only long after the end of a seed.
    if text.hasPrefix(" WARN  state:"), let name = flippedState.take(), text.contains("is out of date") {
      cluster.fail("\(computer.name) takes \(name) for intact, although a bit in it is flipped:\(text)")
    }
    return true
  }
}

extension SimulatedProcess: Machine {
  func monotonicTime() -> Instant { computer.monotonicTime(cluster.now + (runningThread?.work() ?? .zero)) }
  func systemTime() -> WallTime { computer.systemTime(cluster.now) }
  func suspendedTime() -> TimeSpan { computer.suspendedTime }
  func processorTime() -> TimeSpan { runningThread?.processorTime ?? .zero }
  func randomNumber() -> UInt64 { generator.next() }
  func residentBytes() -> Int { bloatedUntil > cluster.now ? memory / 10 * 9 : 0 }
  func containerBytes(ifLimitedTo limit: Int) -> Int? { nil }
  func releaseFreeMemory() {}
  func descriptorLimit() -> Int { 1 << 20 }
  func openDescriptors() -> Int? { sockets.count }
  func makeThread(named name: String) -> any MachineThread { makePoller(named: name) }

  func runningThreads() -> [RunningThread] { threads.compactMap(\.running) }

  func makePoller(named name: String) -> any Poller {
    threads.append(SimulatedThread(named: name, in: self))
    return threads[threads.count - 1]
  }

  /// One name stands for all brokers, as a headless service does in Kubernetes.
  func resolve(_ address: Address) throws(SystemError) -> [SocketAddress] {
    if computer.isStranger, address.host == SimulationPlan.brokersName {
      guard cluster.resolvesStrangers else { throw .unresolved(address.host, reason: "the name is not known yet") }
      return cluster.strangers.filter(\.isBroker).map { $0.address(.cluster) }
    }
    if address.host == SimulationPlan.brokersName { return cluster.brokers.map { $0.address(.cluster) } }
    guard var found = SocketAddress(numericHost: address.host) else {
      throw .unresolved(address.host, reason: "the name is unknown")
    }
    found.port = address.port
    return [found]
  }

  func listen(on address: Address, loops: Int, unsentBytes: Int?) throws(SystemError) -> [[any Listener]] {
    let bound = try resolve(address)[0]
    guard !listeners.contains(where: { $0.boundAddress == bound }) else { throw .addressInUse(address.description) }
    listeners += (0..<loops).map { _ in SimulatedListener(at: bound, in: self) }
    return listeners.suffix(loops).map { [$0] }
  }

  func bindDatagrams(to address: SocketAddress, acceptsV4: Bool) throws(SystemError) -> any DatagramSocket {
    guard datagrams == nil else { throw .addressInUse(address.description) }
    let socket = SimulatedDatagramSocket(at: address, in: self)
    datagrams = socket
    return socket
  }
}
