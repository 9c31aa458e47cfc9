import Core
import Testing

@testable import Simulator

@Suite("Nodes with many event loops", .optimised)
struct EventLoopScenarios {
  /// The only shard is on the broker's first event loop, so the others work only for the links of edges.
  private func oneBrokerAndFourEdges(_ plan: inout SimulationPlan) {
    plan.brokers = 1
    plan.replicas = 1
    plan.shards = 1
    plan.edges = 4
    plan.eventLoops = 4
  }

  @Test(
    "Each event loop of a broker serves one of four edges. If the loop stalls, that edge links to another",
    arguments: 1...3)
  func stalledLoopOfBroker(number: Int) {
    scenario(with: oneBrokerAndFourEdges) { cluster in
      let sources = try cluster.subscribe(at: cluster.edges)
      let loop = try cluster.eventLoop(number, of: cluster.brokers[0])
      func reconnects() throws -> Int {
        try cluster.edges.reduce(0) { try $0 + cluster.metric("tidings_link_reconnects_total", of: $1) }
      }
      let before = try reconnects()
      loop.isStuck = true
      let sent = try cluster.publishInOrder(30, through: cluster.edges)
      try cluster.requireAll(sent, at: sources)
      #expect(try reconnects() == before + 1)
      // The old link still has the requests that the edge has sent before it gave up.
      loop.isStuck = false
      try cluster.wait(.seconds(3))
      try cluster.requireAll(sent, at: sources)
      #expect(try cluster.metric("tidings_links", of: cluster.brokers[0]) == 4)
    }
  }

  @Test("A stalled event loop of an edge is sent no pushes, and its subscribers get every stored message afterwards")
  func stalledLoopOfEdge() {
    scenario(with: oneBrokerAndFourEdges) { cluster in
      let (edge, other) = (cluster.edges[0], cluster.edges[1])
      let sources = try cluster.subscribe(at: Array(repeating: edge, count: 24))
      let loop = try cluster.eventLoop(2, of: edge)
      loop.isStuck = true
      let sent = try cluster.publishInOrder(30, through: [other])
      #expect(try cluster.ask(other, "POST", "/v1/topics/h/loops", headers: ["Tidings-Stored: false"]).status == 202)
      try cluster.wait(.seconds(1))
      loop.isStuck = false
      try cluster.requireAll(sent, at: sources)
      #expect(try cluster.metric("tidings_unstored_dropped_total", of: edge) == 1)
    }
  }

  @Test("A client that wants the newest messages is disconnected if its stalled event loop has lost an unstored one")
  func newestOnStalledLoop() {
    scenario(with: oneBrokerAndFourEdges) { cluster in
      _ = try cluster.subscribe(at: [])
      let (edge, other) = (cluster.edges[0], cluster.edges[1])
      let request = HTTPExchange.request("GET", "/v1/events?topic=h/loops&newest=true", ["Accept: text/event-stream"])
      let clients = (0..<24).map { _ in ScriptedConnection(to: edge, cluster) }
      for client in clients { try client.call(request, until: "id: ") }
      let loop = try cluster.eventLoop(2, of: edge)
      loop.isStuck = true
      for number in 1...10 {
        _ = try cluster.ask(other, "POST", "/v1/topics/h/loops", headers: ["Tidings-Stored: false"], body: "v\(number)")
        try cluster.wait(.milliseconds(200))
      }
      loop.isStuck = false
      try cluster.wait(.seconds(2))
      #expect(clients.allSatisfy { $0.text.contains("data: v10") || !$0.isOpen })
      #expect(Set(clients.map(\.isOpen)) == [true, false])
    }
  }

  @Test("A broker and edges with 64 event loops deliver everything across broken links")
  func manyLoops() {
    scenario(with: {
      oneBrokerAndFourEdges(&$0)
      $0.shards = 4
      $0.edges = 2
      $0.eventLoops = 64
    }) { cluster in
      let sources = try cluster.subscribe(at: (0..<16).map { cluster.edges[$0 % 2] })
      cluster.after(.seconds(1)) { cluster.pause(cluster.edges[1], for: .seconds(5)) }
      try cluster.requireAll(cluster.publishInOrder(20, through: [cluster.edges[0]]), at: sources)
    }
  }
}

extension SimulatedCluster {
  fileprivate func eventLoop(_ number: Int, of node: SimulatedMachine) throws -> SimulatedThread {
    try #require(node.process?.threads.last { $0.name == "loop-\(number)" })
  }

  /// Returns when each subscriber has received a first message.
  fileprivate func subscribe(at nodes: [SimulatedMachine]) throws -> [ScriptedEventSource] {
    for edge in edges { try retry(until: "\(edge.name) is ready") { try ask(edge, "GET", "/readyz").status == 200 } }
    let sources = nodes.map { ScriptedEventSource("topic=h/loops&since=earliest", at: [$0], self) }
    try require(200, "POST", "/v1/topics/h/loops", body: "first")
    try requireAll([], at: sources)
    return sources
  }

  /// Publishes ten messages a second, each after the one before is acknowledged.
  fileprivate func publishInOrder(_ count: Int, through nodes: [SimulatedMachine]) throws -> [String] {
    try (0..<count).map { number in
      let (node, text) = (nodes[number % nodes.count], "message-\(number)")
      try retry(until: "\(node.name) has stored \(text)") {
        try ask(node, "POST", "/v1/topics/h/loops", headers: ["Idempotency-Key: \(text)"], body: text).status == 200
      }
      try wait(.milliseconds(100))
      return text
    }
  }

  fileprivate func requireAll(_ sent: [String], at sources: [ScriptedEventSource]) throws {
    try wait(until: "each subscriber has each message once and in order", within: .seconds(20)) {
      sources.allSatisfy {
        $0.events.map(\.data).filter { $0 == "first" || $0.hasPrefix("message-") } == ["first"] + sent
      }
    }
  }
}
