import Core
import MQTT
import Replica
import Testing

@testable import Simulator

@Suite("What an edge costs, and how it recovers", .optimised)
struct EdgeScenarios {
  @Test("A message crosses the link of an edge once, stored or not", arguments: [1, 8, 32])
  func oneCopy(loops: Int) {
    edgeScenario(with: { $0.lastEdge.loops = loops }) { cluster in
      for copies in try cluster.measureCopies() { #expect((1...1.2).contains(copies)) }
    }
  }

  /// A page has 1/128 of its real size, so the 40 kB a second stand for 5 MB.
  @Test(
    "A distant edge catches up while new subscribers arrive, also if its network carries less than twice of what is published",
    arguments: [(400_000, 10), (75_000, 20)])
  func distantEdge(bytesPerSecond: Int, seconds: Int) {
    edgeScenario(with: {
      $0.lastEdge.distance = .milliseconds(40)
      $0.sizes.page = 2 << 10
    }) { cluster in
      let edge = cluster.edges[1]
      let listener = ScriptedEventSource("topic=h/busy", at: [edge], cluster)
      listener.widenWindow()
      var numbers: [Int] { listener.events.compactMap { Int($0.data.prefix { $0 != " " }) } }
      try cluster.wait(.seconds(1))
      edge.linkBytesPerSecond = bytesPerSecond
      cluster.pause(edge, for: .seconds(5))
      for link in edge.links { link.cut() }
      var count = 0
      var readsAtEnd: UInt64?
      while count < 20 * (5 + seconds) {
        cluster.post(count, bytes: 1900, to: "h/busy")
        count += 1
        if count == 20 * (4 + seconds) { readsAtEnd = cluster.leader(of: 0)?.status.counters.returnedBytes }
        if count > 100 { cluster.request("GET", "/v1/events?topic=h/room\(count)&wait=1", to: edge) }
        try cluster.wait(.milliseconds(50))
      }
      #expect(numbers.count >= count - 10)
      #expect(readsAtEnd == cluster.leader(of: 0)?.status.counters.returnedBytes, "the feed is pushed again")
      let visitor = try ScriptedMQTTClient("visitor", at: edge, cluster)
      let start = cluster.now
      try visitor.subscribe("h/new")
      #expect(cluster.now - start < .milliseconds(500))
      try cluster.wait(.seconds(1))
      #expect(numbers == Array(0..<count))
    }
  }

  @Test(
    "An edge that is too slow for a burst keeps its link and all stored messages, and harms no other edge",
    arguments: [1, 3])
  func slowEdge(loops: Int) {
    edgeScenario(with: {
      $0.lastEdge = (loops, .milliseconds(1))
      $0.linkBudget = (400_000, 20_000)
    }) { cluster in
      let (broker, edge) = (cluster.brokers[0], cluster.edges[1])
      let near = try cluster.listen(to: "h/all", at: cluster.edges[0])[0]
      let slow = try cluster.listen(to: "h/all", at: edge, count: 2 * loops - 1)
      let reconnects = try cluster.metric("tidings_link_reconnects_total", of: edge)
      edge.linkBytesPerSecond = 250_000
      for number in 0..<80 {
        cluster.post(number, bytes: 20_000, to: "h/all", isStored: number % 4 > 0)
        try cluster.wait(.milliseconds(20))
      }
      try cluster.wait(until: broker, logs: "Cannot send fast enough to edge-2")
      try cluster.wait(until: "all stored messages arrive") {
        (slow + [near]).allSatisfy { $0.messages.last?.payload.hasPrefix("79 ") == true }
      }
      #expect(near.numbers.sorted() == Array(0..<80))
      for each in slow { #expect(each.numbers.filter { $0 % 4 > 0 } == near.numbers.filter { $0 % 4 > 0 }) }
      let missed = 80 - slow[0].numbers.count
      let counted = try [broker, edge].reduce(0) { try $0 + cluster.metric("tidings_unstored_dropped_total", of: $1) }
      #expect(missed > 0 && (missed...loops * missed).contains(counted))
      #expect(try cluster.metric("tidings_link_reconnects_total", of: edge) == reconnects)
    }
  }

  @Test(
    "The status names an edge whose messages are late, and the cause, until it has caught up", arguments: [false, true])
  func lateEdge(isBudgetSmall: Bool) {
    edgeScenario(with: {
      $0.lastEdge.distance = .milliseconds(1)
      if isBudgetSmall { $0.linkBudget = (100_000, 20_000) }
    }) { cluster in
      let listener = try cluster.listen(to: "h/all", at: cluster.edges[1])[0]
      try cluster.waitForStatus(#""state":"healthy""#)
      cluster.edges[1].linkBytesPerSecond = 200_000
      for number in 0..<60 {
        cluster.post(number, bytes: 30_000, to: "h/all")
        try cluster.wait(.milliseconds(20))
      }
      let cause = isBudgetSmall ? "it is catching up from the log" : "they are queued on its link from broker-1"
      try cluster.retry(until: "the status names the edge", within: .seconds(6)) {
        let status = try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text
        return status.contains("edge-2 delivers messages late, because \(cause)") && status.contains("degraded")
      }
      try cluster.wait(until: "all messages arrive") { listener.messages.count == 60 }
      try cluster.wait(.seconds(2))
      #expect(try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text.contains(#""state":"healthy""#))
    }
  }

  @Test("An edge that stops reading is named in the status, delays no other edge, and misses no stored message")
  func stoppedEdge() {
    edgeScenario(with: { $0.linkBudget = (100_000, 20_000) }) { cluster in
      let listeners = cluster.edges.map { ScriptedEventSource("topic=h/all", at: [$0], cluster) }
      for listener in listeners { listener.widenWindow() }
      try cluster.wait(.seconds(1))
      cluster.pause(cluster.edges[1], for: .seconds(10))
      for number in 0..<60 {
        cluster.post(number, bytes: 30_000, to: "h/all")
        try cluster.wait(.milliseconds(20))
      }
      try cluster.wait(until: "the other edge is live", within: .seconds(1)) { listeners[0].events.count == 60 }
      try cluster.retry(until: "the status names the edge", within: .seconds(6)) {
        let nodes = try SimulatedCluster.list("nodes", in: cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text)
        return nodes.filter { $0["state"] != "alive" }.map { $0["name"] } == ["edge-2"]
      }
      try cluster.wait(until: "all messages arrive") { listeners[1].events.count >= 60 }
      #expect(listeners[1].events.elementsEqual(listeners[0].events, by: ==))
    }
  }

  @Test("The status has the busiest event loop of each node, and its largest work")
  func busiestLoop() {
    edgeScenario(with: { _ in }) { cluster in
      try cluster.wait(.seconds(12))
      let nodes = try SimulatedCluster.list("nodes", in: cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text)
      let loops = try nodes.map { try ReceivedJSON.members(of: Bytes($0["busiestLoop"] ?? "{}")).keys.sorted() }
      #expect(loops == Array(repeating: ["index", "percent", "work"], count: 3))
    }
  }

  /// docs/operate/capacity.md multiplies these counts with measured costs.
  @Test(
    "A message costs the brokers a copy for each follower and each edge of its room, and they share that evenly",
    arguments: [(members: 1, edges: 1), (members: 8, edges: 4)])
  func plannedCopies(members: Int, edges: Int) {
    edgeScenario(with: { ($0.brokers, $0.replicas, $0.shards, $0.edges, $0.eventLoops) = (4, 3, 4, 4, 2) }) { cluster in
      try cluster.retry(until: "each broker leads a shard") {
        Set(cluster.shards.compactMap { cluster.leader(of: $0)?.machine.name }).count == 4
      }
      let rooms = cluster.shards.map { shard in
        (0...).lazy.map { "h/\($0)" }.first { cluster.ledger.map.shard(of: Bytes($0)).index == shard }!
      }
      let listeners = try rooms.enumerated().flatMap { index, room in
        try (0..<edges).flatMap {
          try cluster.listen(to: room, at: cluster.edges[(index + $0) % 4], count: members / edges)
        }
      }
      let (count, bytes) = (5, 40_000)
      let before = cluster.brokers.map(\.sent.linkBytes)
      for _ in 0..<count {
        for room in rooms {
          cluster.request(
            "POST", "/v1/topics/\(room)", body: String(repeating: "x", count: bytes), to: cluster.edges[0])
        }
      }
      try cluster.wait(until: "all have the messages") { listeners.allSatisfy { $0.messages.count == count } }
      try cluster.wait(.milliseconds(300))
      for (broker, before) in zip(cluster.brokers, before) {
        let share = Double(broker.sent.linkBytes - before) / Double(count * bytes * (2 + edges))
        #expect((0.95...1.2).contains(share))
      }
    }
  }

  @Test("A client that returns to its topic costs the leader at most three requests")
  func plannedReconnects() {
    edgeScenario(with: { _ in }) { cluster in
      let (broker, count) = (cluster.brokers[0], 50)
      let answer = try cluster.require(200, "POST", "/v1/topics/h/first", body: "x")
      let cursor = try ReceivedJSON.members(of: answer)["cursor"] ?? ""
      try cluster.require(200, "POST", "/v1/topics/h/second", body: "x")
      func received(while body: (Int) throws -> Void) throws -> Int {
        let name = #"tidings_link_messages_total{direction="in"}"#
        let before = try cluster.metric(name, of: broker)
        for number in 0..<count {
          try body(number)
          try cluster.wait(.milliseconds(50))
        }
        return try cluster.metric(name, of: broker) - before
      }
      let idle = try received { _ in }
      var clients: [ScriptedEventSource] = []
      let busy = try received {
        clients.append(ScriptedEventSource("topic=h/user\($0)&cursor=\(cursor)", at: [cluster.edges[0]], cluster))
      }
      #expect((count / 2...3 * count).contains(busy - idle))
    }
  }

  @Test("Twenty subscriptions at once take at most three round trips, and are answered in their order")
  func manySubscriptions() {
    edgeScenario(with: { $0.lastEdge.distance = .milliseconds(100) }) { cluster in
      let (edge, limit) = (cluster.edges[1], TimeSpan.milliseconds(600))
      let device = try ScriptedMQTTClient("device", at: edge, cluster)
      for number in 1...20 {
        device.send(MQTTSubscribe(UInt16(number), [MQTTSubscription(Bytes("h/d\(number)"), .atLeastOnce)]))
      }
      try cluster.wait(until: "the device has all answers", within: limit) { device.subscriptions == 20 }

      let page = ScriptedConnection(to: edge, cluster)
      try page.call(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), until: "welcome")
      for number in 1...20 {
        page.send(WebSocketInput.frame(#"{"op":"subscribe","id":\#(number),"topics":["h/p\#(number)"]}"#))
      }
      try cluster.wait(until: "the page has all answers", within: limit) { page.text.contains(#""id":20,"#) }
      let answered = page.text.split(separator: #""op":"subscribed","id":"#).dropFirst().compactMap {
        Int($0.prefix { $0 != "," })
      }
      #expect(answered == Array(1...20))

      let redis = ScriptedConnection(to: edge, speaking: .redis, cluster)
      redis.send(Bytes((1...20).map { "SUBSCRIBE h/r\($0)\r\n" }.joined()))
      try cluster.wait(until: "Redis has all answers", within: limit) { redis.text.contains(":20\r\n") }
    }
  }

  /// Each of twenty rooms gets two messages. Returns the cursor of each room between its two.
  private func fillRooms(_ cluster: SimulatedCluster) throws -> [String] {
    let cursors = try (0..<20).map { room in
      try cluster.require(200, "POST", "/v1/topics/h/\(room)/chat", body: "first")
      let answer = try cluster.require(200, "GET", "/v1/events?topic=h/\(room)/%23&since=earliest")
      return try #require(ReceivedJSON.members(of: answer)["cursor"])
    }
    for room in 0..<20 {
      try cluster.require(200, "PUT", "/v1/topics/h/\(room)/chat", body: "second")
    }
    return cursors
  }

  @Test("Twenty subscriptions of a WebSocket that start in the past are answered in their order", arguments: [1, 4])
  func manyInThePast(shards: Int) {
    edgeScenario(with: { ($0.lastEdge.distance, $0.shards) = (.milliseconds(10), shards) }) { cluster in
      let cursors = try fillRooms(cluster)
      let starts: [(start: (Int) -> String, messages: Int)] = [
        ({ _ in #""since":"earliest""# }, 2), ({ _ in #""since":"1h""# }, 2), ({ _ in #""last":1"# }, 1),
        ({ _ in #""retained":true"# }, 1), ({ #""cursor":"\#(cursors[$0])""# }, 1),
      ]
      for (start, messages) in starts {
        let page = ScriptedConnection(to: cluster.edges[1], cluster)
        page.widenWindow()
        try page.call(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), until: "welcome")
        for room in 0..<20 {
          page.send(
            WebSocketInput.frame(#"{"op":"subscribe","id":\#(room),"topics":["h/\#(room)/+"],\#(start(room))}"#)
          )
        }
        try cluster.wait(until: "the page has all messages") {
          page.text.split(separator: #""op":"event""#).count > 20 * messages
        }
        let parts = page.text.split(separator: #""op":"subscribed","id":"#).dropFirst()
        #expect(parts.compactMap { Int($0.prefix { $0 != "," }) } == Array(0..<20), "\(start(0))")
        #expect(parts.allSatisfy { $0.split(separator: #""op":"event""#).count == 1 + messages }, "\(start(0))")
        page.close()
        try cluster.wait(.seconds(3))
      }
    }
  }

  @Test("Twenty subscriptions of an MQTT client each continue at their own cursor", arguments: [1, 4])
  func manyCursors(shards: Int) {
    edgeScenario(with: { ($0.lastEdge.distance, $0.shards) = (.milliseconds(10), shards) }) { cluster in
      let cursors = try fillRooms(cluster)
      let device = try ScriptedMQTTClient("device", at: cluster.edges[1], cluster)
      device.widenWindow()
      for room in 0..<20 {
        var packet = MQTTSubscribe(UInt16(room + 1), [MQTTSubscription(Bytes("h/\(room)/chat"), .atLeastOnce)])
        packet.properties.appendUserProperty(Bytes("tidings-cursor"), Bytes(cursors[room]))
        device.send(packet)
      }
      try cluster.wait(until: "the device has all answers and messages") {
        device.subscriptions == 20 && device.messages.count >= 20
      }
      #expect(device.payloads == Array(repeating: "second", count: 20))
    }
  }

  @Test("Twenty channels of Pusher at once take at most twice as long as one")
  func manyChannels() {
    edgeScenario(with: { ($0.lastEdge.distance, $0.hasAccessRules) = (.milliseconds(100), true) }) { cluster in
      let page = ScriptedConnection(to: cluster.edges[1], cluster)
      try page.call(WebSocketInput.upgrade(to: "/app/key?protocol=7", protocol: "pusher"), until: "established")
      func time(subscribingTo numbers: ClosedRange<Int>) throws -> Int {
        let start = cluster.now
        for number in numbers {
          page.send(WebSocketInput.frame(#"{"event":"pusher:subscribe","data":{"channel":"news-\#(number)"}}"#))
        }
        try cluster.wait(until: "the page has all answers") {
          page.text.split(separator: "subscription_succeeded").count > numbers.upperBound
        }
        return (cluster.now - start).milliseconds
      }
      let (one, twenty) = (try time(subscribingTo: 1...1), try time(subscribingTo: 2...21))
      print("at a round trip of 200 ms, one channel of Pusher takes \(one) ms, and twenty take \(twenty) ms")
      #expect(twenty <= 2 * one)
    }
  }
}

/// A broker and two edges, with only the clients of the script.
private func edgeScenario(
  with change: (inout SimulationPlan) -> Void, sourceLocation: SourceLocation = #_sourceLocation,
  _ script: (SimulatedCluster) throws -> Void
) {
  var plan = SimulationPlan(scenario: scenarioSeed)
  (plan.brokers, plan.replicas, plan.shards, plan.eventLoops) = (1, 1, 1, 1)
  (plan.publishers, plan.subscribers, plan.consumers) = (0, 0, 0)
  plan.brokersServeClients = true
  plan.sizes.makeRoomForSlowDisks()
  plan.sizes.readerBuffer = 1 << 20
  plan.sizes.tail = 4 << 20
  change(&plan)
  var log: [String] = []
  let cluster = SimulatedCluster(plan) { log.append($0) }
  do throws(Violation) {
    try cluster.run(checkingRecovery: false) {
      try cluster.wait(until: "all nodes serve") { cluster.machines.allSatisfy { $0.process?.hasServed == true } }
      try cluster.retry(until: "all nodes are ready") {
        try cluster.machines.allSatisfy { try cluster.ask($0, "GET", "/readyz").status == 200 }
      }
      try script(cluster)
    }
  } catch {
    Issue.record("\(log.suffix(20).joined(separator: "\n"))\n\(error)", sourceLocation: sourceLocation)
  }
}

extension ScriptedMQTTClient {
  fileprivate var numbers: [Int] { payloads.compactMap { Int($0.prefix { $0 != " " }) } }
}

extension SimulatedCluster {
  fileprivate func listen(to topic: String, at edge: SimulatedMachine, count: Int = 1) throws -> [ScriptedMQTTClient] {
    try (0..<count).map { number in
      let client = try ScriptedMQTTClient("\(edge.name)-\(topic)-\(number)", at: edge, self)
      client.widenWindow()
      return try client.subscribe(topic, .atMostOnce)
    }
  }

  /// Publishes at the broker, and does not wait for the answer.
  fileprivate func post(_ number: Int, bytes: Int = 0, to topic: String, isStored: Bool = true) {
    let body = "\(number) " + String(repeating: "x", count: bytes)
    request("POST", "/v1/topics/\(topic)", headers: ["Tidings-Stored: \(isStored)"], body: body, to: brokers[0])
  }

  /// All that the broker sends on its links, for each byte of stored and of unstored messages.
  fileprivate func measureCopies() throws -> [Double] {
    let listeners = try listen(to: "h/all", at: edges[1], count: edges[1].loops + 4)
    // The reports for the status are on the links too, and must be a small part.
    let (count, bytes) = (20, 10_000)
    return try [true, false].map { isStored in
      let (sent, received) = (brokers[0].sent.linkBytes, listeners[0].messages.count)
      for number in 0..<count {
        post(number, bytes: bytes, to: "h/all", isStored: isStored)
        try wait(.milliseconds(10))
      }
      try wait(.milliseconds(300))
      let copies = Double(brokers[0].sent.linkBytes - sent) / Double(count * bytes)
      try wait(until: "all have the messages") { listeners.allSatisfy { $0.messages.count == received + count } }
      return copies
    }
  }
}
