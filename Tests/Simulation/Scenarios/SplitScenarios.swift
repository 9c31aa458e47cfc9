import Core
import Raft
import Replica
import Testing

@testable import Simulator

@Suite("Shards that split", .optimised)
struct SplitScenarios {
  @Test("A plan is cancelled although another change of the settings comes first")
  func cancelledAmongChanges() {
    scenario(with: { $0.shards = 1 }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      try cluster.require(200, "POST", SimulatedSplitter.path + "?confirm=true", body: #"{"to":16}"#)
      let leader = try cluster.requireLeader()
      // The change is proposed, and not committed yet, when the cancellation reads the settings.
      for broker in cluster.brokers { broker.syncTime = .milliseconds(300) }
      var changed: Int?
      cluster.request("POST", "/v1/settings", body: #"{"replace-after":"1h"}"#, to: leader) { changed = $0?.status }
      try cluster.wait(.milliseconds(100))
      #expect(changed == nil)
      #expect(try cluster.ask(leader, "DELETE", SimulatedSplitter.path).status == 200)
      for broker in cluster.brokers { broker.syncTime = .zero }
    }
  }

  @Test(
    "Splits without a fault lose no stored message, disconnect nobody and fail no publish", arguments: [false, true])
  func unnoticed(isStandalone: Bool) {
    scenario(with: { plan in
      plan.shards = 1
      if isStandalone { plan.makeStandalone() }
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let near = cluster.edges.first ?? cluster.brokers[0]
      let far = cluster.edges.last ?? near
      let device = try ScriptedMQTTClient("device", at: far, cluster).subscribe("h/#")
      let page = ScriptedConnection(to: far, cluster)
      try page.call(HTTPExchange.request("GET", "/v1/events?topic=h/%23", ["Accept: text/event-stream"]), until: "id:")
      let redis = ScriptedConnection(to: far, speaking: .redis, cluster)
      try redis.call(Bytes("PSUBSCRIBE h/*\r\n"), until: ":1\r\n")

      var sent: [String] = []
      var answers: [(status: Int?, after: TimeSpan)] = []
      cluster.request("POST", SimulatedSplitter.path, body: #"{"to":4}"#, to: near)
      while cluster.leader(of: 3) == nil {
        try #require(sent.count < 2000, "the splits take too long")
        let isStored = sent.count % 3 == 0
        let body = "<\(isStored ? "stored" : "unstored") \(sent.count)>"
        let start = cluster.now
        cluster.request(
          "POST", "/v1/topics/h/\(sent.count % 16)", headers: ["Tidings-Stored: \(isStored)"], body: body, to: near
        ) {
          answers.append(($0?.status, cluster.now - start))
        }
        sent.append(body)
        try cluster.wait(.milliseconds(5))
      }
      try cluster.wait(.seconds(3))
      #expect(answers.count == sent.count)
      #expect(answers.filter { ![200, 202].contains($0.status) || $0.after > .seconds(1) }.map { "\($0)" } == [])
      for (client, text) in [(device, device.payloads.joined()), (page, page.text), (redis, redis.text)] {
        let received = text.split(separator: "<").dropFirst(text.hasPrefix("<") ? 0 : 1).map {
          "<\($0.prefix { $0 != ">" })>"
        }
        let missing = Set(sent.filter { $0.hasPrefix("<stored") }).subtracting(received)
        #expect(client.isOpen && missing.isEmpty, "\(client.description) lacks \(missing.sorted())")
        #expect(Set(received).count == received.count)
      }
    }
  }

  @Test("The other half leaves the disk of each shard")
  func otherHalfIsErased() {
    scenario(with: { $0.shards = 1 }) { cluster in
      for _ in 0..<40 {
        for topic in ["a", "b"] {
          try cluster.require(
            200, "POST", "/v1/topics/\(topic)/1", body: String(repeating: "half \(topic)", count: 200))
        }
      }
      try cluster.split(topics: "b/#")
      try cluster.retry(until: "each log has only its own half", within: .seconds(120)) {
        try cluster.wait(.seconds(2))
        return cluster.brokers.allSatisfy { !$0.stores("half b", in: 0) && !$0.stores("half a", in: 1) }
      }
      #expect(cluster.brokers.allSatisfy { $0.stores("half a", in: 0) && $0.stores("half b", in: 1) })
      #expect(try cluster.stored("+/1").count == 80)
    }
  }

  @Test("A broker and an edge that have missed several splits catch up, and serve without another broker")
  func missedSplits() {
    scenario(with: { plan in
      plan.shards = 1
      plan.clients = 2
      plan.redisClients = 2
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      cluster.kill(cluster.brokers[0], cuttingPower: true)
      cluster.separate([cluster.edges[1]], from: cluster.machines, for: .seconds(15))
      try cluster.split(to: 4)
      cluster.start(cluster.brokers[0])
      try cluster.waitForSplits()
      try cluster.require(200, "GET", "/readyz/cluster")
      cluster.kill(cluster.brokers[1])
      try cluster.publish((0..<32).map { "\($0)" })
      #expect(try cluster.stored("h/#").count == 32)
    }
  }

  @Test(
    "A split survives that all brokers stop at any operation of their disks", arguments: [false, true],
    casesToRun(0..<8))
  func interruptedBirths(isStandalone: Bool, first: Int) {
    scenario(with: { plan in
      plan.shards = 1
      plan.edges = 1
      if isStandalone { plan.makeStandalone() }
    }) { cluster in
      for operations in stride(from: first, to: SimulatedSplitter.operationsOfBirth, by: 8) {
        for broker in cluster.brokers { broker.operationsAfterSplit = operations }
        try cluster.split(to: cluster.shards.count + 1)
        try cluster.waitForAcknowledgements()
      }
    }
  }

  @Test("A split without disk space, without a majority or beside another one is refused, and changes nothing")
  func refusals() {
    scenario(with: { $0.shards = 1 }) { cluster in
      func expectRefusal(_ status: Int) throws {
        let answer = try cluster.ask(cluster.edges[0], "POST", SimulatedSplitter.path, body: #"{"topics":"t0"}"#)
        #expect(answer.status == status && answer.text.contains("Nothing was changed"), "\(answer)")
      }
      try cluster.require(200, "GET", "/readyz/cluster")
      let disk = cluster.brokers[0].disk
      disk.foreignBytes += disk.freeBytes
      try cluster.wait(.seconds(15))
      try expectRefusal(507)
      disk.foreignBytes = 0

      for broker in cluster.brokers.prefix(2) { try cluster.stop(broker) }
      try expectRefusal(503)
      for broker in cluster.brokers { cluster.start(broker) }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(cluster.shards.count == 1)

      try cluster.require(200, "POST", SimulatedSplitter.path, body: #"{"to":8}"#)
      try expectRefusal(409)
      try cluster.split(to: 8)
      #expect(cluster.shards.count == 8)
    }
  }
}

extension SimulatedMachine {
  fileprivate func stores(_ text: String, in shard: Int) -> Bool {
    let files = disk.folder(at: "\(SimulationPlan.dataPath)/shards/\(shard)")?.files ?? []
    return files.contains { $0.file.content.text.contains(text) }
  }
}
