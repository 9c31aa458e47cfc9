import Core
import MQTT
import Replica
import Testing

@testable import World

@Suite("What an edge costs, and how it recovers")
struct EdgeScenarios {
  @Test("A message crosses the link of an edge once, stored or not", arguments: [1, 8, 32])
  func oneCopy(loops: Int) {
    edgeScenario(with: { $0.lastEdge.loops = loops }) { cluster in
      for copies in try cluster.measureCopies() { #expect((1...1.2).contains(copies)) }
    }
  }

  @Test("A link at the level of 0.3.0 carries a copy for each event loop")
  func firstLevel() {
    edgeScenario(with: {
      $0.lastEdge.loops = 4
      $0.hasOnlyFirstLevel = true
    }) { cluster in
      for copies in try cluster.measureCopies() { #expect(copies >= 2) }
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
      try cluster.wait(until: broker, logs: "More is published for edge-2")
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
      let cause = isBudgetSmall ? "it is catching up from the log" : "they wait in its link from broker-1"
      try cluster.retry(until: "the status names the edge", within: .seconds(6)) {
        let status = try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text
        return status.contains("edge-2 delivers messages late, because \(cause)") && status.contains("degraded")
      }
      try cluster.wait(until: "all messages arrive") { listener.messages.count == 60 }
      try cluster.wait(.seconds(2))
      #expect(try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text.contains(#""state":"healthy""#))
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
    let (count, bytes) = (10, 10_000)
    return try [true, false].map { isStored in
      let (sent, received) = (brokers[0].sent.linkBytes, listeners[0].messages.count)
      for number in 0..<count {
        post(number, bytes: bytes, to: "h/all", isStored: isStored)
        try wait(.milliseconds(20))
      }
      try wait(.milliseconds(300))
      let copies = Double(brokers[0].sent.linkBytes - sent) / Double(count * bytes)
      try wait(until: "all have the messages") { listeners.allSatisfy { $0.messages.count == received + count } }
      return copies
    }
  }
}
