internal import Core
internal import Raft
internal import Replica
internal import SSE

/// Publishes stored and unstored messages to a few topics, and checks at the end that slow watchers get the last one of
/// each.
///
/// A payload begins with `s` or `u`, for stored and unstored, and the number of the message.
final class SimulatedTicker {
  /// `SimulationPlan.options` lists `n/rule` in `--unstored`.
  static let topics = ["n/stored", "n/kept", "n/flag", "n/rule", "n/mixed"]

  let redis = SimulatedRedisTicker()
  private let watchers = (0..<4).map { SimulatedWatcher(index: $0) }
  private var lastNumber = 0
  /// The number of the last message that was sent to each topic.
  private var last = [Int](repeating: 0, count: topics.count)

  func begin(_ cluster: SimulatedCluster) {
    for watcher in watchers { watcher.performNextAction(cluster) }
    tick(cluster)
    redis.performNextAction(cluster)
  }

  private func tick(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    cluster.after(.milliseconds(cluster.clientRandom.below(1000))) { self.tick(cluster) }
    guard let node = cluster.randomEdge else { return }
    let topics = (0...cluster.clientRandom.below(12)).map { _ in cluster.clientRandom.below(Self.topics.count) }
    cluster.request("POST", "/v1/publish", body: batch(topics, cluster), to: node)
  }

  private func batch(_ topics: [Int], _ cluster: SimulatedCluster) -> String {
    let events = topics.map { topic in
      lastNumber += 1
      last[topic] = lastNumber
      let isStored = topic < 2 || (topic == 4 && cluster.clientRandom.below(2) == 0)
      let data =
        "\(isStored ? "s" : "u")\(lastNumber) \(String(repeating: "x", count: cluster.clientRandom.below(200)))"
      return "{\"topic\":\"\(Self.topics[topic])\",\"data\":\"\(data)\",\"stored\":\(isStored || topic == 3)}"
    }
    return "[\(events.joined(separator: ","))]"
  }

  /// Unstored messages may be lost with a leader. So this runs after the last fault, and again if a leader has changed
  /// nevertheless.
  func checkLastMessages(_ cluster: SimulatedCluster) throws {
    let shards = cluster.shards
    guard !cluster.plan.hasShortRetention, !shards.contains(where: cluster.isStoppedByDamage) else { return }
    var terms: [Term?] { shards.map { cluster.leader(of: $0)?.status.raft.term } }
    func publish(rounds: Int) throws {
      try cluster.require(
        200, "POST", "/v1/publish", body: batch((0..<rounds).flatMap { _ in Self.topics.indices }, cluster))
      // The next messages can go through another node, and must not overtake these.
      try cluster.wait(.seconds(2))
    }
    func missing(at watchers: [SimulatedWatcher]) -> String? {
      for watcher in watchers {
        guard let topic = last.indices.first(where: { watcher.last[$0] != last[$0] }) else { continue }
        return
          "\(watcher.description) ends with message \(watcher.last[topic]) of \(Self.topics[topic]), and not with \(last[topic])"
      }
      return nil
    }
    let deadline = cluster.now + .seconds(120)
    while true {
      for watcher in watchers { watcher.stalledUntil = cluster.now }
      let before = terms
      try publish(rounds: 1)
      if let problem = missing(at: watchers) {
        guard cluster.now < deadline else { throw CheckError("the cluster did not recover: \(problem)") }
        continue
      }
      for watcher in watchers { watcher.stalledUntil = cluster.now + .seconds(7) }
      let endsBefore = watchers.map(\.endedConnections)
      // An edge disconnects a client with `newest` when it has to drop unstored messages of a burst. Those are lost, and
      // the client knows it. A burst of this size may cause that only if the edge has no room for bursts at all.
      let mayDisconnect = cluster.plan.sizes.least.contains("fanout.recentUnstoredBytes")
      var judged: [SimulatedWatcher] {
        zip(watchers, endsBefore).filter { $0.wantsNewest && (!mayDisconnect || $0.endedConnections == $1) }.map(\.0)
      }
      for rounds in [12, 12, 1] { try publish(rounds: rounds) }
      for _ in 0..<300 where missing(at: judged) != nil { try cluster.wait(.milliseconds(100)) }
      guard terms == before else { continue }
      if let problem = missing(at: judged) { throw CheckError(problem) }
      return try cluster.wait(until: "the watchers without 'newest' have all stored messages") {
        watchers.allSatisfy { $0.wantsNewest || $0.storedCount == cluster.ledger.committedTicks }
      }
    }
  }
}

/// Subscribes to the topics of the ticker, by SSE or WebSocket, with or without `newest`. It is often slow, and resumes
/// with its cursor.
final class SimulatedWatcher: SimulatedClient {
  let description: String
  let wantsNewest: Bool
  var stalledUntil = Instant.zero
  /// The number of the last message that has arrived in each topic.
  private(set) var last = [Int](repeating: 0, count: SimulatedTicker.topics.count)
  private(set) var storedCount = 0
  private(set) var endedConnections = 0

  private let usesWebSocket: Bool
  private var socket: SimulatedSocket? { didSet { if oldValue != nil { endedConnections += 1 } } }
  private var exchange = HTTPExchange()
  private var status = 0
  private var events = EventStreamInput()
  private var frames = WebSocketInput()
  /// Nil until it has a stored message.
  private var cursor: Cursor?
  /// The messages of this connection. Another node can get an unstored one later, and deliver it to the next
  /// connection.
  private var received: Set<Int> = []

  init(index: Int) {
    description = "watcher \(index)"
    usesWebSocket = index & 1 == 1
    wantsNewest = index & 2 == 2
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(200 + cluster.clientRandom.below(3000))) { self.performNextAction(cluster) }
    switch cluster.isHealing ? nil : cluster.clientRandom.below(8) {
    case 0?: socket.take()?.close()
    case 1?, 2?: stalledUntil = cluster.now + .milliseconds(cluster.clientRandom.below(8000))
    default: break
    }
    guard socket == nil, cluster.id != nil, let node = cluster.randomEdge else { return }
    exchange = HTTPExchange()
    status = 0
    received = []
    events = EventStreamInput()
    frames = WebSocketInput()
    let socket = cluster.connect(self, to: node)
    self.socket = socket
    let (name, start) = cursor.map { ("cursor", $0.description) } ?? ("since", "earliest")
    cluster.log("\(description) connects to \(node.name), from \(start)")
    guard usesWebSocket else {
      let target = "/v1/events?topic=n/%2B&format=json&newest=\(wantsNewest)&\(name)=\(start)"
      return cluster.send(HTTPExchange.request("GET", target, ["Accept: text/event-stream"]), through: socket)
    }
    cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), through: socket)
    cluster.send(
      WebSocketInput.frame(
        "{\"op\":\"subscribe\",\"id\":1,\"topic\":\"n/+\",\"newest\":\(wantsNewest),\"\(name)\":\"\(start)\"}"),
      through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket = nil }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard status != 101 else {
      for frame in try frames.receive(bytes) { try receive(event: frame, id: nil, cluster) }
      return
    }
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      case .head(101):
        status = 101
        var rest = ByteBuffer()
        swap(&rest, &exchange.input)
        return try receive(rest.freeze(), cluster)
      case .head(200): continue
      case .head, .end: socket.take()?.close()
      case .body(let piece):
        for event in events.receive(piece) { try receive(event: event.data, id: event.lastEventID.text, cluster) }
      }
    }
  }

  private func receive(event: Bytes, id: String?, _ cluster: SimulatedCluster) throws(CheckError) {
    let members = try ReceivedJSON.members(of: event)
    if ReceivedJSON.asksToTryAgain(members) { socket.take()?.close() }
    guard let topic = SimulatedTicker.topics.firstIndex(of: members["topic"] ?? ""), let data = members["data"] else {
      return
    }
    let isStored = data.first == "s"
    let number = Int(data.dropFirst().prefix { $0 != " " }) ?? 0
    cluster.log(
      "\(description) receives message \(number) of \(SimulatedTicker.topics[topic]) at \(members["position"] ?? "no position")"
    )
    guard received.insert(number).inserted else { throw CheckError("\(description) received message \(number) twice") }
    guard (members["position"] != nil) == isStored, (members["stored"] == "false") != isStored else {
      throw CheckError("\(description) received a message whose position does not fit it: \(event.text)")
    }
    last[topic] = number
    guard isStored else { return cluster.report.unstoredDeliveries += 1 }
    storedCount += 1
    let position = try ReceivedJSON.position(members["position"] ?? "")
    var next = cursor ?? Cursor(cluster: cluster.id!, positions: [])
    guard position.offset > next[position.shard] else {
      throw CheckError("\(description) received position \(position) after \(next)")
    }
    next.advance(to: position)
    cursor = if let id { try ReceivedJSON.cursor(id) } else { next }
  }
}
