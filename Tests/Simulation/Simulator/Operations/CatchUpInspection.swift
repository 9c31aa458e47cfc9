internal import Core
internal import SSE

/// Checks that a distant edge returns to the present, although more than a page is published in each round trip.
extension SimulatedCluster {
  private static let publishInterval = TimeSpan.milliseconds(20)
  private static let outage = TimeSpan.seconds(2)
  /// After the outage, a quiet topic must be live again within this time.
  private static let catchUpTime = TimeSpan.seconds(10)

  func requireCatchUp() throws {
    guard plan.letsDistantEdgeCatchUp, let edge = machines.last, !edge.isBroker,
      let near = machines.dropLast().last(where: { !$0.isBroker || plan.brokersServeClients })
    else { return }
    log("\(edge.name) is cut off while a topic is busy")
    // Each event loop has a feed for each shard.
    let busyTopic = "h/distant/busy"
    let shard = ledger.map.shard(of: Bytes(busyTopic))
    guard
      let quietTopic = (0..<10_000).lazy.map({ "h/distant/\($0)" }).first(where: {
        ledger.map.shard(of: Bytes($0)) == shard
      })
    else { return }
    let quiet = (0..<edge.loops).map { _ in Listener(to: quietTopic, at: edge, self) }
    let busy = (0..<edge.loops).map { _ in Listener(to: busyTopic, at: edge, self) }
    try wait(.seconds(1))
    let deadline = now + Self.outage + Self.catchUpTime
    let payload = String(repeating: "x", count: plan.sizes.page)
    func publishBusy(until end: Instant, _ isDone: () -> Bool = { false }) throws {
      while now < end, !isDone() {
        request("POST", "/v1/topics/\(busyTopic)", body: payload, to: near)
        try wait(Self.publishInterval)
      }
    }
    edge.process?.pausedUntil = now + Self.outage
    for link in edge.links { link.cut() }
    try publishBusy(until: now + Self.outage + .seconds(5))
    var isStored = false
    request("POST", "/v1/topics/\(quietTopic)", body: Listener.greeting, to: near) { isStored = $0?.status == 200 }
    try publishBusy(until: deadline) { !quiet.contains(where: \.isWaiting) }
    guard !isStored || !quiet.contains(where: \.isWaiting) else {
      throw CheckError("\(edge.name) is not live \(Self.catchUpTime.text) after its links have returned")
    }
    for listener in quiet + busy { listener.connectionEnded(self) }
  }
}

extension SimulationPlan {
  /// Whether the network and the limits of this seed can carry the busy topic. With lasting faults, no limit is 1.
  fileprivate var letsDistantEdgeCatchUp: Bool {
    lastEdge.distance > .zero && lastEdge.loops == nil && lasting != nil && sizes.page <= 4 << 10
  }
}

private final class Listener: SimulatedClient {
  static let greeting = "are you there"

  let description: String
  let stalledUntil = Instant.zero
  private var socket: SimulatedSocket?
  private var exchange = HTTPExchange()
  private var input = EventStreamInput()
  private var isGreeted = false

  init(to topic: String, at edge: SimulatedMachine, _ cluster: SimulatedCluster) {
    description = "a subscriber of \(topic)"
    let socket = cluster.connect(self, to: edge)
    socket.capacity = .max
    self.socket = socket
    cluster.send(
      HTTPExchange.request("GET", "/v1/events?topic=\(topic)", ["Accept: text/event-stream"]), through: socket)
  }

  /// An operator can have disconnected it.
  var isWaiting: Bool { socket != nil && !isGreeted }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while true {
      switch try exchange.next() {
      case .needMore: return
      case .head: break
      case .body(let body):
        if input.receive(body).contains(where: { $0.data.text.contains(Self.greeting) }) { isGreeted = true }
      case .end: return connectionEnded(cluster)
      }
    }
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }
}
