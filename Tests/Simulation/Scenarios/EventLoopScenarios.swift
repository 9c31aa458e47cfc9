import Core
import Hosting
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

  @Test("Publishes that find their link full wait, and none is overtaken. The metrics show it")
  func fullLink() {
    scenario(with: {
      $0.eventLoops = 4
      $0.linkPublishBytes = 300
    }) { cluster in
      let edge = cluster.edges[0]
      let publishers = try cluster.connectBurstPublishers(12, to: edge)
      for _ in 0..<20 {
        for publisher in publishers { publisher.publish(cluster) }
        try cluster.wait(.microseconds(300))
      }
      try cluster.wait(until: "all messages are stored", within: .seconds(3)) {
        publishers.allSatisfy { $0.acknowledgedCount == 20 }
      }
      #expect(try cluster.metric("tidings_link_overflows_total", of: edge) > 0)
    }
  }

  @Test("An event loop that stands still while its link breaks and returns lets no publish overtake the lost ones")
  func preemptedWhileLinkBreaks() {
    scenario(with: {
      oneBrokerAndFourEdges(&$0)
      $0.edges = 1
      $0.eventLoops = 2
      $0.thinkMilliseconds = 1500
    }) { cluster in
      let edge = cluster.edges[0]
      let publishers = try cluster.connectBurstPublishers(6, to: edge)
      let loop = try cluster.eventLoop(1, of: edge)
      // Each round stops the loop at another place of its turn.
      for round in 1...20 {
        // The first messages are still on their way when the link breaks.
        cluster.separate([edge], from: cluster.brokers, oneWay: true, for: .milliseconds(700))
        for publisher in publishers { publisher.publish(cluster) }
        try cluster.wait(.milliseconds(50))
        cluster.preempt(loop, of: edge, afterLooks: round, for: .milliseconds(2500))
        for publisher in publishers { publisher.publish(cluster) }
        try cluster.wait(until: "all messages are stored") {
          publishers.allSatisfy { $0.acknowledgedCount == 2 * round }
        }
        try cluster.wait(.seconds(6))
      }
    }
  }

  @Test("Edges that have guessed a broker whose event loop hangs go on to the leader")
  func hangingLoopOfFollower() {
    scenario(with: {
      $0.shards = 1
      $0.eventLoops = 8
    }) { cluster in
      let leader = try cluster.requireLeader()
      let follower = try #require(cluster.brokers.first { $0 !== leader })
      let edge = cluster.edges[0]
      let publishers = try cluster.connectBurstPublishers(32, to: edge)
      // Another loop of that broker has the edge's link, and goes on answering its pings.
      let loop = try cluster.eventLoop(0, of: follower)
      loop.isStuck = true
      // Without its link to the leader, each loop of the edge guesses again.
      for link in edge.links where link.peerAddress.v6Bits == leader.address.v6Bits { link.cut() }
      try cluster.wait(.milliseconds(500))
      for publisher in publishers { publisher.publish(cluster) }
      try cluster.wait(until: "all messages are stored", within: .seconds(7)) {
        publishers.allSatisfy { $0.acknowledgedCount == 1 }
      }
      loop.isStuck = false
    }
  }

  @Test("Requests for a stalled event loop go back to their edges, and do not pile up in its mailbox")
  func requestsForStalledLoop() {
    scenario(with: oneBrokerAndFourEdges) { cluster in
      let publishers = try cluster.edges.flatMap { try cluster.connectBurstPublishers(1, to: $0) }
      let loop = try cluster.eventLoop(0, of: cluster.brokers[0])
      loop.isStuck = true
      for publisher in publishers { publisher.publish(cluster) }
      // The stalled loop has the link of one edge. What that edge sends before it moves on waits in the socket.
      try cluster.wait(.seconds(7))
      let first = cluster.nextMessage
      for publisher in publishers { publisher.publish(cluster) }
      let late = first..<cluster.nextMessage
      try cluster.wait(.seconds(9))
      loop.isStuck = false
      try cluster.waitForAcknowledgements()
      // The edges gave these up meanwhile. If they had waited in the mailbox, they would be stored now.
      #expect(!cluster.ledger.topics[0].records.contains { late.contains($0.message) })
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

  fileprivate func connectBurstPublishers(_ count: Int, to edge: SimulatedMachine) throws -> [SimulatedBurstPublisher] {
    try retry(until: "\(edge.name) is ready") { try ask(edge, "GET", "/readyz").status == 200 }
    let publishers = (0..<count).map { _ in SimulatedBurstPublisher() }
    for publisher in publishers { publisher.connect(to: edge, self) }
    try wait(until: "the publishers are connected") { publishers.allSatisfy(\.isConnected) }
    return publishers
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
