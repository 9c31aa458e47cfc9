internal import Core

/// A Redis client that subscribes to channels and patterns, and with RESP3 also publishes to several channels without
/// waiting for replies.
///
/// It has no cursor, so it must stay connected and miss nothing for as long as its node runs.
final class SimulatedRedisClient: SimulatedClient {
  private struct Subscription {
    /// A channel or a pattern.
    let name: String
    /// Only while it is confirmed.
    var checkers: [RedisDeliveryChecker] = []

    var isPattern: Bool { name.last?.isNumber == false }
    func topics(_ plan: SimulationPlan) -> [Int] {
      name == "t?" ? Array(0..<plan.topics) : name.compactMap(\.wholeNumberValue)
    }
  }

  private enum Command {
    case hello
    case change(subscription: Int, isAdding: Bool)
    case publish(UInt32)
  }

  let description: String
  private(set) var stalledUntil = Instant.zero
  var isStopped = false
  private let version: Int
  private var random: SeededGenerator
  private var subscriptions: [Subscription]
  private var connection: (socket: SimulatedSocket, process: SimulatedProcess, since: Instant)?
  private var input: [UInt8] = []
  private var unanswered: [Command] = []
  private var order = RedisOrderChecker()
  /// For each shard, the newest message that any subscription has received.
  private var newest: [ShardID: LedgerRecord] = [:]

  init(index: Int, seed: UInt64) {
    description = "Redis client \(index)"
    version = index % 3 == 1 ? 2 : 3
    random = SeededGenerator(seed: seed &+ UInt64(index) ^ 0x7265_6469_73)
    // The first client has no patterns, and receives a shared stream.
    subscriptions = (["t0", "t1", "t\(2 + index % 3)"] + ["t[13]", "t?"].prefix(index)).map { Subscription(name: $0) }
  }

  // MARK: Sending

  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(1 + random.below(6 * cluster.plan.clientMilliseconds))) {
      self.performNextAction(cluster)
    }
    if !isNodeRunning || !cluster.isHealing && random.below(200) == 0 { disconnect() }
    guard connection != nil else { return connect(cluster) }
    if !cluster.isHealing, random.below(50) == 0, cluster.now >= stalledUntil + .seconds(1) {
      stalledUntil = cluster.now + .milliseconds(random.below(5000))
    }
    guard !isStopped, unanswered.count < 20 else { return }
    let index = random.below(subscriptions.count)
    let isAdding = subscriptions[index].checkers.isEmpty
    if !unanswered.contains(where: { if case .change(index, _) = $0 { true } else { false } }),
      isAdding || random.below(20) == 0
    {
      let name = (subscriptions[index].isPattern ? "P" : "") + (isAdding ? "SUBSCRIBE" : "UNSUBSCRIBE")
      send(.change(subscription: index, isAdding: isAdding), [name, subscriptions[index].name], cluster)
    }
    for _ in 0..<(version == 3 && random.below(2) == 0 ? 1 + random.below(4) : 0) {
      let message = cluster.nextMessage
      cluster.nextMessage += 1
      order.sent(message)
      let payload = SimulatedMessage.payload(message, padding: cluster.plan.payloadBytes)
      send(.publish(message), ["PUBLISH", "t\(random.below(cluster.plan.topics - 1))", payload], cluster)
    }
    order.observe(cluster.ledger)
  }

  private var isNodeRunning: Bool { connection.map { $0.process.computer.process === $0.process } ?? false }

  private func connect(_ cluster: SimulatedCluster) {
    guard let machine = cluster.randomEdge, let process = machine.process else { return }
    cluster.log("\(description) connects to \(machine.name)")
    connection = (cluster.connect(self, to: machine, speaking: .redis), process, cluster.now)
    send(.hello, ["HELLO", "\(version)", "AUTH", "default", SimulatedUsers.applicationToken], cluster)
  }

  private func send(_ command: Command, _ words: [String], _ cluster: SimulatedCluster) {
    guard let socket = connection?.socket else { return }
    unanswered.append(command)
    let array = "*\(words.count)\r\n" + words.map { "$\($0.utf8.count)\r\n\($0)\r\n" }.joined()
    cluster.send(Bytes(random.below(4) == 0 ? words.joined(separator: " ") + "\r\n" : array), through: socket)
  }

  private func disconnect() {
    connection.take()?.socket.close()
    input = []
    unanswered = []
    order = RedisOrderChecker()
    newest = [:]
    for index in subscriptions.indices { subscriptions[index].checkers = [] }
  }

  // MARK: Receiving

  func connectionEnded(_ cluster: SimulatedCluster) throws(CheckError) {
    defer { disconnect() }
    // A node that is starting does not accept the connection.
    if case .hello = unanswered.first { return }
    guard let (_, process, since) = connection, isNodeRunning, !process.isAskedToStop, !process.computer.isLeaving
    else { return }
    guard process.pausedUntil <= since, cluster.report.faults[.drain] == nil else { return }
    guard !isWithoutRoom(since: since, cluster) else { return }
    throw CheckError("\(process.computer.name) has disconnected \(description)")
  }

  /// With access rules this client is a server, which a node near its memory must still serve.
  private func isWithoutRoom(since: Instant, _ cluster: SimulatedCluster) -> Bool {
    !cluster.plan.hasAccessRules && connection.map { $0.process.bloatedUntil + .seconds(1) > since } == true
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard isNodeRunning else { return }
    order.observe(cluster.ledger)
    input += bytes.array
    var rest = input[...]
    while connection != nil, let words = Self.removeValue(from: &rest) {
      input = Array(rest)
      if words.first?.hasSuffix("max number of clients reached") == true,
        isWithoutRoom(since: connection?.since ?? .zero, cluster)
      {
        disconnect()
      } else if words.first == "message" || words.first == "pmessage" {
        try deliver(words, cluster)
      } else {
        try answer(words, cluster)
      }
    }
  }

  /// Returns the strings and numbers in the next value; nil if it is incomplete. Numbers and errors keep their type
  /// byte.
  static func removeValue(from input: inout ArraySlice<UInt8>) -> [String]? {
    guard let end = input.firstIndex(of: UInt8(ascii: "\n")) else { return nil }
    let line = String(decoding: input[..<end].dropLast(), as: UTF8.self)
    input = input[(end + 1)...]
    guard let count = Int(line.dropFirst()), line.first != ":" else { return [line] }
    if line.first == "$" {
      guard input.count >= count + 2 else { return nil }
      defer { input = input.dropFirst(count + 2) }
      return [String(decoding: input.prefix(count), as: UTF8.self)]
    }
    var words: [String] = []
    for _ in 0..<(line.first == "%" ? 2 * count : count) {
      guard let more = removeValue(from: &input) else { return nil }
      words += more
    }
    return words
  }

  private func deliver(_ words: [String], _ cluster: SimulatedCluster) throws(CheckError) {
    let name = words[1]
    let channel = words[words.count - 2]
    let message = SimulatedMessage.number(in: words[words.count - 1])
    guard let index = subscriptions.firstIndex(where: { $0.name == name }),
      let checker = subscriptions[index].checkers.firstIndex(where: { "t\($0.topic)" == channel })
    else {
      throw CheckError("\(description) received message \(message) of \(channel) for \(name), which is not confirmed")
    }
    if let problem = subscriptions[index].checkers[checker].check(message, cluster.ledger) {
      throw CheckError("\(description), subscribed to \(name), \(problem)")
    }
    cluster.report.redisDeliveries += 1
    guard !cluster.ledger.topicMessages.mayRepeat(message), let record = cluster.ledger.firstRecord(of: message) else {
      return
    }
    if let last = newest.updateValue(record, forKey: record.position.shard), last.offset > record.offset {
      throw CheckError("\(description) received \(record) for \(name) after \(last)")
    }
  }

  private func answer(_ words: [String], _ cluster: SimulatedCluster) throws(CheckError) {
    let first = words.first ?? ""
    switch unanswered.first {
    case .hello where first.hasPrefix("-LOADING"): return
    case .hello where first.hasPrefix("-ERR The node has not yet received the revocations"): return disconnect()
    case .hello where first == "server": break
    case .change(let index, let isAdding) where words.count == 3 && words[1] == subscriptions[index].name:
      let topics = isAdding ? subscriptions[index].topics(cluster.plan) : []
      subscriptions[index].checkers = topics.map { RedisDeliveryChecker(topic: $0, cluster.ledger) }
    case .publish(let message) where first.hasPrefix(":") || first.hasPrefix("-ERR"):
      if let problem = order.answered(message, isAcknowledged: first.hasPrefix(":"), cluster.ledger) {
        throw CheckError("\(description): \(problem)")
      }
      if first.hasPrefix(":") { cluster.report.redisAcknowledged += 1 }
    default:
      throw CheckError("\(description) received \(words) as the reply to \(String(describing: unanswered.first))")
    }
    unanswered.removeFirst()
  }

  func confirmedSubscriptions(to topic: Int) -> Int {
    subscriptions.count { $0.checkers.contains { $0.topic == topic } }
  }

  /// What the client still waits for after the last fault, or nil.
  func recoveryProblem(_ cluster: SimulatedCluster) -> String? {
    guard isNodeRunning else { return "\(description) is not connected" }
    if let command = unanswered.first { return "\(description) has no reply to \(command)" }
    for subscription in subscriptions {
      for checker in subscription.checkers {
        if let message = checker.missing(cluster.ledger) {
          return "\(description) has not received message \(message) for \(subscription.name)"
        }
      }
    }
    return nil
  }
}
