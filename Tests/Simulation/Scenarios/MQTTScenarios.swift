import Core
import Hosting
import MQTT
import Testing

@testable import Simulator

@Suite("MQTT clients while nodes fail", .optimised)
struct MQTTScenarios {
  @Test("When a leader is killed, each message in flight is acknowledged, stored and delivered once")
  func publishersAtNewLeader() {
    scenario { cluster in
      let witness = try ScriptedMQTTClient("witness", at: cluster.edges[1], cluster).subscribe("h/#", .exactlyOnce)
      let publishers = try [MQTTVersion.v311, .v5].flatMap { version in
        try [MQTTQoS.atLeastOnce, .exactlyOnce].map {
          (client: try ScriptedMQTTClient("\(version) \($0)", version, at: cluster.edges[0], cluster), qos: $0)
        }
      }
      func waitUntilAcknowledged(_ count: Int) throws {
        try cluster.wait(until: "\(count) messages are acknowledged") {
          publishers.allSatisfy {
            $0.client.steps[$0.qos == .exactlyOnce ? .complete : .acknowledged, default: []].count >= count
          }
        }
      }
      var sent: [String] = []
      for number in 1...150 {
        try waitUntilAcknowledged(number - 8)
        if number == 50 { cluster.kill(try cluster.requireLeader(ofTopic: "h/0")) }
        for (client, qos) in publishers {
          sent.append("message \(sent.count)")
          client.publish(
            sent[sent.count - 1], to: "h/\(number % 4)", MQTTPublishHead(qos: qos, packetIdentifier: UInt16(number)))
        }
      }
      try waitUntilAcknowledged(150)
      try cluster.wait(.seconds(2))
      #expect(try cluster.stored("h/#").sorted() == sent.sorted() && witness.payloads.sorted() == sent.sorted())
    }
  }

  @Test(
    "Without brokers, subscribers stay connected, and their new subscriptions are confirmed when the brokers are back")
  func subscribersWithoutBrokers() {
    scenario { cluster in
      try cluster.require(200, "PUT", "/v1/topics/h/value", body: "kept")
      let clients = try [MQTTVersion.v31, .v311, .v5].map {
        try ScriptedMQTTClient("\($0)", $0, at: cluster.edges[1], cluster).subscribe("h/live")
      }
      for broker in cluster.brokers { cluster.kill(broker) }
      try cluster.require(503, "GET", "/v1/topics/h/value")
      let ping = Bytes([0xc0, 0])
      for client in clients {
        client.send(MQTTSubscribe(9, [MQTTSubscription(Bytes("h/value"), .atLeastOnce)]))
        client.send(ping)
      }
      try cluster.wait(.seconds(20))
      for client in clients { #expect(client.packets.dropFirst(2) == [.pingResponse] && client.payloads == []) }
      for broker in cluster.brokers { cluster.start(broker) }
      try cluster.wait(until: "the value arrives") {
        clients.allSatisfy { $0.subscriptions == 2 && $0.payloads == ["kept"] }
      }
      try cluster.require(200, "POST", "/v1/topics/h/live", body: "again")
      try cluster.wait(until: "the message arrives") { clients.allSatisfy { $0.payloads == ["kept", "again"] } }
    }
  }

  @Test("An edge that hung until its clients' wills were sent disconnects them, and tells each the true cause")
  func sessionsOfHangingEdge() {
    scenario { cluster in
      let clients = try ["plain", "kept"].map {
        try ScriptedMQTTClient($0, at: cluster.edges[0], isPersistent: $0 == "kept", willDelay: 0, cluster)
      }
      let moved = try ScriptedMQTTClient("moved", at: cluster.edges[0], isPersistent: true, cluster)
      let wills = try cluster.watchWills()
      cluster.pause(cluster.edges[0], for: .seconds(15))
      try cluster.wait(.seconds(12))
      _ = try ScriptedMQTTClient("moved", at: cluster.edges[1], isPersistent: true, cluster)
      try cluster.wait(.seconds(3))
      #expect(wills.payloads.sorted() == ["kept", "plain"])
      try cluster.wait(until: "all are disconnected", within: .seconds(10)) {
        (clients + [moved]).allSatisfy { $0.disconnectReason != nil }
      }
      #expect(clients.allSatisfy { $0.disconnectReason == .serverBusy } && moved.disconnectReason == .sessionTakenOver)
    }
  }

  @Test(
    "A leader that the edges cannot reach sends no wills before it hands over",
    arguments: casesToRun([0, 250, 500, 750]))
  func sessionsOfHiddenLeader(delay: Int) {
    scenario { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let clients = try (0..<8).map {
        try ScriptedMQTTClient("client-\($0)", at: cluster.edges[0], willDelay: 0, cluster)
      }
      let wills = try cluster.watchWills()
      try cluster.wait(.milliseconds(2000 + delay))
      cluster.separate([try cluster.requireLeader()], from: cluster.edges, for: .seconds(60))
      try cluster.wait(.seconds(20))
      #expect(wills.payloads == [])
      #expect(clients.allSatisfy { $0.disconnectReason == nil })
    }
  }

  @Test("A pause of the leader publishes no will", arguments: [true, false], casesToRun([6, 100]))
  func sessionsOfPausedLeader(isStandalone: Bool, seconds: Int) {
    scenario(with: { if isStandalone { $0.makeStandalone() } }) { cluster in
      let node = cluster.edges.first ?? cluster.brokers[0]
      let clients = try (0..<8).map {
        try ScriptedMQTTClient("client-\($0)", at: node, willDelay: 0, cluster) { $0.keepAlive = 4 }
      }
      cluster.pause(try cluster.requireLeader(), for: .seconds(seconds))
      for _ in 0..<seconds / 2 + 5 {
        for client in clients { client.send(Bytes([0xc0, 0])) }
        try cluster.wait(.seconds(2))
      }
      #expect(try cluster.stored("w/#") == [])
      #expect(clients.allSatisfy { $0.isOpen })
    }
  }

  @Test(
    "A clean DISCONNECT publishes no will, also without a leader, and if the client returns to any edge at once",
    arguments: casesToRun(["kill", "pause", "kill all", "pause edge"]))
  func cleanDisconnects(fault: String) {
    scenario { cluster in
      for round in 0..<4 {
        try cluster.require(200, "GET", "/readyz/cluster")
        let names = (0..<6).map { "client-\(round)-\($0)" }
        let clients = try names.map { try ScriptedMQTTClient($0, at: cluster.edges[0], willDelay: 0, cluster) }
        let leader = try cluster.requireLeader()
        let killed = ["kill": [leader], "kill all": cluster.brokers][fault] ?? []
        for broker in killed { cluster.kill(broker) }
        if fault == "pause" { cluster.pause(leader, for: .seconds(6)) }
        if fault == "pause edge" { cluster.pause(cluster.edges[0], for: .milliseconds(1500)) }
        for client in clients { client.send(MQTTDisconnect()) }
        // Two connections have no order, so the packet must have reached the machine of the edge.
        try cluster.wait(.milliseconds(200))
        if fault == "kill all" { try cluster.wait(.milliseconds(9000 + 250 * round)) }
        for broker in killed { cluster.start(broker) }
        for (number, name) in names.enumerated() {
          try cluster.retry(until: "\(name) is back") {
            (try? ScriptedMQTTClient(name, at: cluster.edges[(round + number) % 2], cluster)) != nil
          }
        }
      }
      try cluster.wait(.seconds(8))
      #expect(try cluster.stored("w/#") == [])
    }
  }

  @Test("A node that is stopped gives its clients time to reconnect before their wills are sent")
  func willsOfStoppedEdge() {
    scenario { cluster in
      let clients = try ["stays", "moves"].map {
        try ScriptedMQTTClient($0, at: cluster.edges[0], willDelay: 0, cluster)
      }
      let wills = try cluster.watchWills()
      let began = cluster.now
      cluster.edges[0].process?.signal(.terminate)
      try cluster.wait(until: "a client is asked to move") { clients.contains { $0.disconnectReason != nil } }
      _ = try ScriptedMQTTClient("moves", at: cluster.edges[1], cluster)
      try cluster.wait(until: "a will is sent", within: .seconds(40)) { wills.payloads != [] }
      #expect(cluster.now - began > .seconds(9))
      try cluster.wait(.seconds(10))
      #expect(wills.payloads == ["stays"])
    }
  }

  @Test(
    "A will without retain does not follow the return of its device under another name. All other wills are published",
    arguments: casesToRun([true, false]))
  func willsOfRenamedDevices(isKilled: Bool) {
    scenario(with: { $0.shards = 4 }) { cluster in
      var connections = 0
      func connect(_ device: String, at edge: Int) throws {
        connections += 1
        let client = try ScriptedMQTTClient("random-\(connections)", at: cluster.edges[edge], cluster) {
          $0.will = MQTTWill(topic: Bytes("w/all"), payload: Bytes("\(device) offline"))
        }
        client.publish("\(device) online", to: "w/all", MQTTPublishHead(qos: .atLeastOnce, packetIdentifier: 1))
      }
      // A client with the same will that has been connected for long is another device. So are several new ones.
      try connect("twin", at: 1)
      try cluster.wait(.seconds(70))
      let returning = (0..<6).map { "device-\($0)" }
      for device in returning + ["gone", "twin", "crowd"] { try connect(device, at: 0) }
      if isKilled { cluster.kill(cluster.edges[0]) } else { try cluster.stop(cluster.edges[0]) }
      for device in returning + ["crowd", "crowd"] { try connect(device, at: 1) }
      try cluster.wait(.seconds(15))
      let wills = try cluster.stored("w/all").filter { $0.hasSuffix("offline") }
      #expect(wills.sorted() == ["crowd offline", "gone offline", "twin offline"])
    }
  }

  @Test("Connected clients notice no split, and their sessions still have their wills", arguments: [true, false])
  func connectedThroughSplits(isStandalone: Bool) {
    scenario(with: {
      $0.shards = 1
      if isStandalone { $0.makeStandalone() }
    }) { cluster in
      let node = cluster.edges.first ?? cluster.brokers[0]
      let names = (0..<8).map { "client-\($0)" }
      let clients = try names.map {
        try ScriptedMQTTClient($0, at: node, isPersistent: true, willDelay: 0, cluster).subscribe("h/#", .exactlyOnce)
      }
      let sent = (1...80).map { "message \($0)" }
      for (number, payload) in sent.enumerated() {
        let head = MQTTPublishHead(qos: .exactlyOnce, packetIdentifier: UInt16(number + 1))
        clients[number % 8].publish(payload, to: "h/\(number % 16)", head)
        if number == 10 { try cluster.require(200, "POST", SimulatedSplitter.path, body: #"{"to":4}"#) }
        try cluster.wait(.milliseconds(25))
      }
      try cluster.waitForSplits()
      try cluster.wait(.seconds(15))
      for client in clients { #expect(client.isOpen && client.payloads.sorted() == sent.sorted()) }
      #expect(try cluster.stored("w/#") == [])
      let other = cluster.edges.last ?? node
      for name in names {
        #expect(try ScriptedMQTTClient(name, at: other, isPersistent: true, cluster).isSessionPresent)
      }
      try cluster.wait(.seconds(2))
      #expect(clients.allSatisfy { $0.disconnectReason == .sessionTakenOver })
      #expect(try cluster.stored("w/#").sorted() == names)
    }
  }

  @Test("A session that was stored before splits gets its messages in flight again, and then the others once")
  func storedThroughSplits() {
    scenario(with: { $0.shards = 1 }) { cluster in
      let payloads = (0..<48).map { "message \($0)" }
      let first = try ScriptedMQTTClient("device", at: cluster.edges[0], isPersistent: true, window: 12, cluster)
      try first.subscribe("h/#")
      first.workTime = nil
      try cluster.publish(Array(payloads[..<32]))
      try cluster.wait(until: "the window is full") { first.messages.count == 12 }
      first.send(MQTTDisconnect())
      try cluster.wait(.seconds(1))
      try cluster.split(to: 4)
      try cluster.publish(Array(payloads[32...]))
      let second = try ScriptedMQTTClient("device", at: cluster.edges[1], isPersistent: true, cluster)
      try cluster.wait(.seconds(5))
      #expect(second.messages.starts(with: first.messages) { $0 == $1 })
      #expect(second.payloads.sorted() == payloads.sorted())
    }
  }

  @Test("$SYS shows the death of a broker, and its return")
  func systemTopics() {
    scenario { cluster in
      let alive = try ScriptedMQTTClient("alive", at: cluster.edges[1], cluster).subscribe("$SYS/cluster/brokers/alive")
      let state = try ScriptedMQTTClient("state", at: cluster.edges[1], cluster).subscribe("$SYS/cluster/state")
      try cluster.wait(until: "three brokers are alive") { alive.payloads.last == "3" }
      cluster.kill(cluster.brokers[0])
      try cluster.wait(until: "two are alive", within: .seconds(40)) {
        alive.payloads.last == "2" && state.payloads.last != "healthy"
      }
      cluster.start(cluster.brokers[0])
      try cluster.wait(until: "all are back", within: .seconds(30)) {
        alive.payloads.last == "3" && state.payloads.last == "healthy"
      }
    }
  }

  @Test(
    "When all brokers restart with clocks that are hours apart, the status says so, and no key, session or will expires"
  )
  func clocksApart() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let names = (0..<32).map { "device-\($0)" }
      try cluster.publish(names)
      for name in names {
        try ScriptedMQTTClient(name, at: cluster.edges[0], isPersistent: true, willDelay: 1200, cluster).close()
      }
      try cluster.wait(.seconds(1))
      // Two brokers can elect leaders before they know the third clock. So only one clock may be ahead.
      for (broker, hours) in zip(cluster.brokers, [2, 0, -1] as [Int64]) {
        broker.clockError = hours * 3_600_000
        cluster.restart(broker)
      }
      try cluster.waitForStatus("no majority")
      // Publishing makes a shard delete what has expired.
      let later = names.map { "after \($0)" }
      try cluster.publish(later)
      try cluster.publish(names)
      #expect(try cluster.stored("h/#").sorted() == (names + later).sorted())
      #expect(try cluster.stored("w/#") == [])
      for name in names {
        #expect(try ScriptedMQTTClient(name, at: cluster.edges[1], isPersistent: true, cluster).isSessionPresent)
      }
      for broker in cluster.brokers { broker.clockError = 0 }
      try cluster.waitForStatus(#""state":"healthy""#)
    }
  }

  @Test("If stored messages have times in the future, new values and wills still expire on time")
  func messagesFromTheFuture() {
    scenario(with: {
      $0.makeStandalone()
      $0.clocksStartAhead = 3_600_000
    }) { cluster in
      let node = cluster.brokers[0]
      let names = (0..<8).map { "device-\($0)" }
      for name in names { #expect(try cluster.stampsMessage(to: "f/\(name)", ahead: 3_600_000)) }
      try cluster.stop(node)
      node.clockError = 0
      cluster.start(node)
      try cluster.require(200, "GET", "/readyz")
      let wills = try cluster.watchWills()
      for name in names {
        try cluster.require(200, "PUT", "/v1/topics/h/\(name)", headers: ["Tidings-TTL: 4s"], body: name)
        try ScriptedMQTTClient(name, at: node, isPersistent: true, willDelay: 4, cluster).close()
      }
      try cluster.wait(.milliseconds(3500))
      #expect(try cluster.stored("h/#").sorted() == names && wills.payloads == [])
      try cluster.wait(.seconds(2))
      #expect(try cluster.stored("h/#") == [] && wills.payloads.sorted() == names)
    }
  }
}

extension SimulatedCluster {
  fileprivate func watchWills() throws -> ScriptedMQTTClient {
    try ScriptedMQTTClient("watcher", at: machines[machines.count - 1], self).subscribe("w/#")
  }
}
