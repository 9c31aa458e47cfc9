internal import Core

/// A Redis client that only has a name. It needs no shard, so only its node or an operator can end its connection.
final class SimulatedVisitor: SimulatedClient {
  let name: String
  let machine: SimulatedMachine
  let stalledUntil = Instant.zero
  private(set) var socket: SimulatedSocket?
  private var received = ""

  init(_ name: String, at machine: SimulatedMachine, _ cluster: SimulatedCluster) {
    self.name = name
    self.machine = machine
    let socket = cluster.connect(self, to: machine, speaking: .redis)
    self.socket = socket
    let commands =
      (cluster.plan.hasAccessRules ? [["AUTH", SimulatedUsers.applicationToken]] : []) + [
        ["CLIENT", "SETNAME", name], ["PING"],
      ]
    cluster.send(
      Bytes(commands.map { "*\($0.count)\r\n" + $0.map { "$\($0.utf8.count)\r\n\($0)\r\n" }.joined() }.joined()),
      through: socket)
  }

  var description: String { "\(name) at \(machine.name)" }
  var isConnected: Bool { socket != nil && received.hasSuffix("+PONG\r\n") }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) { received += bytes.text }
  func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }
}

/// An operator who lists and disconnects clients.
extension SimulatedCluster {
  /// During the faults: lists the devices and the event streams, and disconnects a stream. Its subscriber must resume
  /// as after any other end.
  func disconnectRandomStream() {
    guard !isHealing else { return }
    after(.milliseconds(1000 + clientRandom.below(6000)), disconnectRandomStream)
    guard let node = randomEdge else { return }
    request("GET", "/v1/devices?sort=newest", to: node) { response throws(CheckError) in
      guard let response, response.status == 200 else { return }
      let names = try Self.page(response.body).items.map { [$0["name"], $0["owner"]] }
      guard Set(names).count == names.count else {
        throw CheckError("\(node.name) lists a device twice: \(response.body.text)")
      }
    }
    request("GET", "/v1/clients?transport=sse", to: node) { [self] response throws(CheckError) in
      guard let response, response.status == 200 else { return }
      let ids = try Self.page(response.body).items.compactMap { $0["id"] }
      guard Set(ids).count == ids.count else {
        throw CheckError("\(node.name) lists a client twice: \(response.body.text)")
      }
      if !ids.isEmpty, !isHealing, let other = randomEdge {
        request("DELETE", "/v1/clients/\(ids[clientRandom.below(ids.count)])", to: other)
      }
    }
  }

  /// Without faults: connects clients to all nodes. Pages from any nodes must list each once, and a disconnect must end
  /// exactly the one it names.
  func checkClientList() throws {
    var visitors: [SimulatedVisitor] = []
    defer { for visitor in visitors { visitor.connectionEnded(self) } }
    for machine in machines where !machine.isBroker || plan.brokersServeClients {
      for _ in 0..<3 {
        let visitor = SimulatedVisitor("visitor-\(visitors.count)", at: machine, self)
        visitors.append(visitor)
      }
    }
    try wait(until: "the visitors are connected") { visitors.allSatisfy(\.isConnected) }
    let listed = try listVisitors(visitors)
    let chosen = listed[clientRandom.below(listed.count)]
    try require(200, "DELETE", "/v1/clients/\(chosen["id"] ?? "")")
    let rest = visitors.filter { $0.name != chosen["clientId"] }
    try wait(until: "exactly \(chosen) is disconnected") {
      visitors.filter { $0.socket != nil }.map(\.name) == rest.map(\.name)
    }
    try listVisitors(rest)
  }

  @discardableResult private func listVisitors(_ expected: [SimulatedVisitor]) throws -> [[String: String]] {
    var items = [[String: String]]()
    var after = String?.some("")
    while let cursor = after {
      let page = try completePage("/v1/clients?search=visitor-&limit=\(1 + clientRandom.below(4))&after=\(cursor)")
      items += page.items
      after = page.next
      guard items.count <= expected.count else { break }
    }
    let listed = items.map { "\($0["clientId"] ?? "") at \($0["node"] ?? "")" }.sorted()
    guard listed == expected.map(\.description).sorted() else {
      throw CheckError("the operator sees \(listed) instead of \(expected.map(\.description))")
    }
    return items
  }

  static func page(_ body: Bytes) throws(CheckError) -> (items: [[String: String]], next: String?) {
    let page = try ReceivedJSON.members(of: body)
    return (try ReceivedJSON.elements(of: page["items"] ?? "").map(ReceivedJSON.members), page["next"])
  }
}
