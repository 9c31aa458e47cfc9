import Core
import MQTT
import Replica
import Testing

@testable import Simulator

@Suite("Clients at the limits", .optimised)
struct ClientScenarios {
  @Test("All brokers start again after a consumer with very many topics")
  func largeConsumer() {
    scenario { cluster in
      for count in [256, 257, 1024, 1025] {
        let topics = (0..<count).map { "topic=h/\($0)" }.joined(separator: "&")
        cluster.request("GET", "/v1/events?consumer=large-\(count)&\(topics)", to: cluster.machines[3])
      }
      try cluster.waitForAcknowledgements()
    }
  }

  @Test("A node starts on a disk that another program has filled, and publishes again when there is room")
  func fullDisk() {
    scenario { cluster in
      for broker in cluster.brokers {
        broker.disk.foreignBytes = broker.disk.freeBytes
        cluster.restart(broker)
      }
      try cluster.require(507, "POST", "/v1/topics/h/probe", body: "x")
    }
  }

  @Test(
    "A polling consumer is told when a full disk has no room for its progress, and neither misses nor repeats a message"
  )
  func consumerOnFullDisk() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let node = cluster.brokers[0]
      let poll = "/v1/events?consumer=billing&topic=h/0&since=earliest&limit=1"
      for text in ["first", "second", "third"] { try cluster.publish([text]) }
      #expect(try cluster.require(200, "GET", poll).text.contains("first"))
      try cluster.stop(node)
      node.disk.folder(at: SimulationPlan.dataPath)?.change { $0["reserve"] = nil }
      node.disk.foreignBytes = node.disk.freeBytes - (1 << 20)
      cluster.start(node)
      try cluster.require(507, "POST", "/v1/topics/h/probe", body: "x")
      #expect(try cluster.ask(node, "GET", poll).status == 507)
      #expect(try cluster.ask(node, "GET", poll + "&ack=explicit").text.contains("second"))
      node.disk.foreignBytes = 0
      for text in ["second", "third"] { #expect(try cluster.require(200, "GET", poll).text.contains(text)) }
    }
  }

  @Test("The first subscriber count of a new leader is right, and the subscribers of killed edges stop counting")
  func subscriberCounts() {
    scenario(with: {
      $0.redisClients = 3
      $0.brokersServeClients = false
    }) { cluster in
      try cluster.wait(until: "clients subscribe") { cluster.redisSubscriptionCount(of: 1) >= 3 }
      for client in cluster.redisClients { client.isStopped = true }
      try cluster.wait(.seconds(1))
      cluster.restart(try cluster.requireLeader(of: cluster.ledger.topics[1].owner.index))
      let counted = try cluster.subscriberCount(of: 1)
      let expected = cluster.redisSubscriptionCount(of: 1)
      #expect(counted == expected && expected > 0)
      for edge in cluster.edges { cluster.restart(edge) }
      try cluster.wait(.milliseconds(1500))
      #expect(try cluster.subscriberCount(of: 1) == 0)
    }
  }

  @Test("A list of clients names a node that does not answer, and is complete again afterwards")
  func clientList() {
    scenario(with: {
      $0.managesClients = true
      $0.brokersServeClients = true
    }) { cluster in
      let asked = cluster.machines[3]
      let silent = cluster.machines[4]
      let visitor = SimulatedVisitor("guest", at: cluster.machines[0], cluster)
      try cluster.wait(.seconds(3))
      #expect(try !cluster.ask(asked, "GET", "/v1/clients").text.contains("missing"))
      cluster.pause(silent, for: .seconds(4))
      let page = try cluster.ask(asked, "GET", "/v1/clients?search=guest").text
      #expect(
        visitor.isConnected && page.contains(#""clientId":"guest""#) && page.hasSuffix(#""missing":["edge-2"]}"#),
        "\(page)")
    }
  }

  @Test(
    "A webhook posts each topic in order, and several at once, while its node dies, hangs and is replaced, and stores its progress"
  )
  func webhook() {
    let report = scenario(with: { $0.hasWebhook = true }) { cluster in
      try cluster.wait(.seconds(8))
      let first = try cluster.requireLeader()
      cluster.kill(first)
      let second = try cluster.requireLeader()
      try cluster.retry(until: "\(second.name) posts") {
        try cluster.require(200, "GET", "/v1/webhooks/all").text.contains("\"node\":\"\(second.name)\"")
      }
      cluster.start(first)
      try cluster.wait(.seconds(5))
      cluster.pause(try cluster.requireLeader(), for: .seconds(5))
      try cluster.wait(.seconds(10))
    }
    // Without stored progress, each of the takeovers would post everything again.
    #expect((report.acknowledged / 2..<report.acknowledged * 3 / 2).contains(report.webhookDeliveries))
    #expect(report.webhookOvertakings > 0 && report.webhookFailures > 0)
  }

  @Test("Redis clients stay connected and miss nothing while each broker dies")
  func redisClients() {
    let report = scenario(with: { $0.redisClients = 3 }) { cluster in
      for broker in cluster.brokers {
        try cluster.wait(.seconds(4))
        cluster.restart(broker)
      }
    }
    #expect(report.redisAcknowledged > 0 && report.redisDeliveries > 0, "\(report)")
  }

  @Test(
    "Unstored messages continue after a leader has died, and slow subscribers with 'newest' end with the last ones",
    arguments: [true, false])
  func unstored(isByRule: Bool) {
    let (topic, headers) = isByRule ? ("n/redis/typing", []) : ("h/typing", ["Tidings-Stored: false"])
    let report = scenario(with: { $0.hasTicker = true }) { cluster in
      let device = try ScriptedMQTTClient("device", at: cluster.edges[1], cluster).subscribe(topic)
      cluster.kill(try cluster.requireLeader(ofTopic: topic))
      try cluster.retry(until: "a message arrives again") {
        cluster.request("POST", "/v1/topics/\(topic)", headers: headers, body: "again", to: cluster.edges[0])
        return device.payloads.contains("again")
      }
      #expect(try cluster.stored(topic) == [])
      try cluster.wait(.seconds(5))
    }
    #expect(report.unstoredDeliveries > 0)
  }

  @Test(
    "The unstored messages of a Redis client keep their order in each shard, and those that a transfer of leadership loses are counted"
  )
  func unstoredRedis() {
    scenario(with: {
      $0.hasTicker = true
      $0.shards = 4
      $0.network.delayMicroseconds = 600
    }) { cluster in
      try cluster.wait(until: "the listeners receive") {
        cluster.ticker?.redis.listeners.allSatisfy { !$0.received.isEmpty } == true
      }
      let ticker = try #require(cluster.ticker).redis
      ticker.isStopped = true
      ticker.publish(to: (0..<120).map { $0 % SimulatedRedisTicker.channels.count }, cluster)
      try cluster.wait(until: "all messages arrive") {
        ticker.listeners.allSatisfy { Set($0.received).isSuperset(of: ticker.sent.indices.suffix(120)) }
      }

      let first = ticker.sent.count
      let shard = ticker.sent[ticker.sent.count - 1].shard
      var discarded: Int { cluster.replicas(of: shard).reduce(0) { $0 + Int($1.status.counters.unstoredDiscarded) } }
      let before = discarded
      // The messages are at risk if the publisher's edge finds the new leader before that of a listener does.
      for edge in [3, 4, 3, 4] {
        ticker.connect(to: cluster.machines[edge], cluster)
        let leader = try cluster.requireLeader(of: shard)
        cluster.request("POST", "/v1/cluster/nodes/\(leader.name)/drain", to: cluster.machines[3])
        try cluster.wait(until: "another broker leads") {
          ticker.publish(to: [SimulatedRedisTicker.channels.count - 1], cluster)
          return cluster.leader(of: shard).map { $0.machine !== leader } == true
        }
        for _ in 0..<100 {
          ticker.publish(to: [SimulatedRedisTicker.channels.count - 1], cluster)
          try cluster.wait(.milliseconds(3))
        }
        try cluster.require(202, "POST", "/v1/cluster/nodes/\(leader.name)/resume")
        try cluster.wait(.milliseconds(1500))
        // If placement moves the shard once more, the publisher waits again for its replies.
        try cluster.wait(until: "the last message arrives") {
          ticker.listeners.allSatisfy { $0.received.last == ticker.sent.count - 1 }
        }
      }
      let lost = ticker.listeners.map { ticker.sent.count - first - $0.received.count { $0 >= first } }
      #expect(
        lost == [discarded - before, discarded - before] && lost[0] < 20,
        "\(lost) are lost, and \(discarded - before) were counted")
    }
  }

  @Test("MQTT sessions, wills, presence and durable streams survive the death of every edge")
  func edgesDie() {
    let report = scenario(with: {
      $0.clients = 2
      $0.workers = 2
      $0.members = 2
      $0.streamWriters = 1
      $0.clientMilliseconds = 400
    }) { cluster in
      for edge in cluster.edges {
        try cluster.wait(.seconds(3))
        cluster.restart(edge)
      }
    }
    #expect(
      report.mqttAcknowledged > 0 && report.mqttDeliveries > 0 && report.wills > 0 && report.streamReads > 0,
      "\(report)")
  }

  @Test(
    "A publish that is called refused is not stored, even if the disks are slow and it would be accepted later",
    arguments: [true, false])
  func refusalWithSlowDisks(isStandalone: Bool) {
    scenario(with: { if isStandalone { $0.makeStandalone() } }) { cluster in
      let node = cluster.machines[cluster.machines.count - 1]
      var answers: [SimulatedRequest.Response?] = []
      try cluster.require(201, "PUT", "/v1/streams/h/s", headers: ["Content-Type: text/plain"])
      for broker in cluster.brokers { broker.diskStalledUntil = cluster.now + .milliseconds(4200) }
      // The refusal waits behind the deletion. Before it is answered, the stream is created again.
      for (method, body) in [("DELETE", ""), ("POST", "too early"), ("PUT", "second")] {
        cluster.request(method, "/v1/streams/h/s", headers: ["Content-Type: text/plain"], body: body, to: node) {
          if method == "POST" { answers = [$0] }
        }
        try cluster.wait(.milliseconds(200))
      }
      try cluster.wait(.seconds(10))
      let isRefused = try #require(answers.first ?? nil).status == 404
      #expect(try !(isRefused && cluster.ask(node, "GET", "/v1/streams/h/s?offset=-1").text.contains("too early")))
    }
  }

  @Test("An operator's command and a publish that are stored together are both answered", arguments: [true, false])
  func commandBesidePublish(isCommandFirst: Bool) {
    scenario(with: {
      $0.shards = 1
      $0.eventLoops = 1
    }) { cluster in
      let edge = cluster.machines[3]
      var statuses: [Int?] = []
      for broker in cluster.brokers { broker.diskStalledUntil = cluster.now + .seconds(1) }
      // The first request keeps the disks busy, so that the others are synced together.
      let targets = ["/v1/cluster/nodes/\(cluster.machines[4].name)/drain", "/v1/topics/h/x"]
      for target in ["/v1/topics/h/first"] + (isCommandFirst ? targets : targets.reversed()) {
        cluster.request("POST", target, to: edge) { statuses.append($0?.status) }
        try cluster.wait(.milliseconds(200))
      }
      try cluster.wait(until: "all are answered") { statuses.count == 3 }
      #expect(statuses.compactMap { $0 }.sorted() == [200, 200, 202])
      try cluster.require(202, "POST", "/v1/cluster/nodes/\(cluster.machines[4].name)/resume")
    }
  }

  @Test("A change that is requested during an election waits for the new leader")
  func changeDuringElection() {
    scenario(with: {
      $0.shards = 1
      $0.hasAccessRules = true
    }) { cluster in
      let node = "/v1/cluster/nodes/\(cluster.machines[4].name)"
      let changes = [
        ("POST", "\(node)/drain", "", 202), ("POST", "/v1/topics/h/x", "x", 200), ("PUT", "/v1/streams/h/s", "", 201),
        ("POST", "/v1/revocations", "{\"user\":\"eve\"}", 200), ("POST", "/v1/devices", "{\"names\":[\"lamp\"]}", 201),
      ]
      cluster.kill(try cluster.requireLeader())
      // The election lasts until the votes are saved.
      for broker in cluster.brokers { broker.diskStalledUntil = cluster.now + .milliseconds(1500) }
      try cluster.wait(.seconds(1))
      var answered = 0
      for (method, target, body, status) in changes {
        cluster.request(method, target, body: body, to: cluster.machines[3]) { response in
          #expect(response?.status == status, "\(target): \(response?.body.text ?? "")")
          answered += 1
        }
      }
      try cluster.wait(until: "all are answered") { answered == changes.count }
      try cluster.require(202, "POST", "\(node)/resume")
    }
  }

  enum Trouble: CaseIterable { case edgeDies, edgeHangs, leaderDies, leaderDiesWhileEdgeHangs }

  @Test(
    "Workers that share a subscription move to another edge, and neither lose nor repeat a message",
    arguments: casesToRun(Trouble.allCases))
  func workersMove(trouble: Trouble) {
    let report = scenario(with: {
      $0.clients = 1
      $0.workers = 4
      $0.hasHTTPWorker = true
      $0.clientMilliseconds = 100
    }) { cluster in
      try cluster.wait(until: "the workers have joined") {
        cluster.clients.allSatisfy { !$0.isWorker || $0.hasJoinedGroup }
      }
      for edge in cluster.edges {
        try cluster.waitForAcknowledgements()
        // An edge that hangs has not reported its deliveries, misses the end of its connections, and hears of a new
        // leader late.
        if trouble == .edgeHangs || trouble == .leaderDiesWhileEdgeHangs { cluster.pause(edge, for: .seconds(8)) }
        if trouble == .edgeDies { cluster.restart(edge) }
        if trouble == .leaderDies || trouble == .leaderDiesWhileEdgeHangs {
          cluster.restart(try cluster.requireLeader())
        }
        for worker in cluster.clients where worker.isWorker { cluster.breakConnection(of: worker) }
        try cluster.wait(.seconds(9))
      }
    }
    #expect(report.mqttDeliveries > 0 && report.workerDeliveries > 0)
  }

  @Test("A leader that is cut off while it erases deleted streams follows its successor")
  func erasingLeaderCutOff() {
    scenario(with: {
      $0.streamWriters = 3
      $0.shards = 1
    }) { cluster in
      try cluster.wait(until: "a stream is deleted") { cluster.report.streamsDeleted > 0 }
      try cluster.wait(.seconds(9))
      cluster.separate([try cluster.requireLeader()], from: cluster.brokers, for: .seconds(5))
      try cluster.wait(until: "messages are erased") { cluster.report.erasedBytes > 0 }
    }
  }

  @Test(
    "A revocation ends connections within two seconds, reaches a node that was cut off, and a node without the list admits no user"
  )
  func outcast() {
    scenario(with: { $0.hasAccessRules = true }) { cluster in
      let near = cluster.machines[3]
      let away = cluster.machines[4]
      let outcast = SimulatedOutcast("eve", .user, at: near, cluster)
      func status(at node: SimulatedMachine, of path: String = SimulatedOutcast.probe) throws -> Int {
        try cluster.ask(node, "GET", path, headers: [outcast.authorization]).status
      }
      for node in [near, away] { outcast.visit(node, speaking: .http, cluster) }
      try cluster.wait(until: "the outcast is connected") { outcast.visits.allSatisfy(\.isAdmitted) }
      cluster.separate([away], from: cluster.machines, for: .seconds(4))
      outcast.revoke(at: near, cluster)
      try cluster.wait(until: "the first connection ends", within: .seconds(2)) { !outcast.visits[0].isOpen }
      var statuses = [try status(at: near), try status(at: away)]
      try cluster.wait(until: "the second connection ends", within: .seconds(15)) { !outcast.visits[1].isOpen }

      // The brokers elect no leader, so the restarted edge joins its cluster but gets no list.
      for broker in cluster.brokers { cluster.separate([broker], from: cluster.brokers, for: .seconds(12)) }
      try cluster.wait(.seconds(3))
      cluster.restart(away)
      try cluster.wait(.seconds(2))
      statuses += [
        try status(at: away), try status(at: away, of: "/readyz"), try cluster.ask(away, "GET", "/v1/cluster").status,
      ]
      try cluster.waitForAcknowledgements()
      try cluster.require(200, "DELETE", "/v1/revocations?user=eve")
      try cluster.wait(.seconds(2))
      statuses.append(try status(at: away))
      #expect(statuses == [401, 403, 503, 503, 200, 403])
    }
  }

  @Test("A user who is taken out of a room loses it on all nodes, and keeps the others")
  func rooms() {
    _ = scenario(with: { $0.hasAccessRules = true }) { cluster in
      try cluster.wait(until: "connections lose a room") { cluster.report.roomsLost >= 3 }
    }
  }

  @Test("A user who loses a permission receives nothing newer, also over HTTP/2")
  func revocation() {
    let report = scenario(with: {
      $0.hasAccessRules = true
      $0.http2Percent = 100
    }) { cluster in
      // The guest acts at random, and can spend a minute on a WebSocket whose subscription was refused.
      try cluster.wait(until: "the guest receives messages and loses its permission", within: .seconds(300)) {
        cluster.report.guestDeliveries > 0 && cluster.report.revocations > 1
      }
      try cluster.wait(.seconds(5))
    }
    #expect(report.http2Connections > 0)
  }
}
