import Core
import Testing

@testable import Simulator

@Suite("Deleting topics and removing messages", .optimised)
struct RemovalScenarios {
  @Test("A removed message is gone for every reader, leaves the disks, and the messages around it stay")
  func removal() {
    scenario(with: { $0.sizes.eraseAfter = .seconds(1) }) { cluster in
      let page = ScriptedEventSource("topic=h/room&since=earliest", at: cluster.edges, cluster)
      let positions = try ["first", "an insult", "last"].map { try cluster.post($0, to: "h/room") }
      try cluster.wait(until: "the page has all three") { page.events.contains { $0.data == "last" } }
      try cluster.require(404, "DELETE", "/v1/history?topic=h/other&position=\(positions[1])")
      try cluster.require(204, "DELETE", "/v1/history?topic=h/room&position=\(positions[1])")
      try cluster.wait(until: "the page is told") { page.events.contains { $0.type == "tidings.removed" } }
      func check() throws {
        #expect(try cluster.stored("h/room") == ["first", "last", ""])
        for (before, expected) in [(positions[1], ["first"]), (positions[2], ["first"])] {
          let body = try cluster.require(200, "GET", "/v1/history?topic=h/room&before=\(before)")
          #expect(try SimulatedCluster.list("events", in: body.text).map { $0["data"] } == expected)
        }
        try cluster.require(404, "DELETE", "/v1/history?topic=h/room&position=\(positions[1])")
      }
      try check()
      try cluster.wait(until: "it is erased") { cluster.report.erasedBytes > 0 }
      try cluster.wait(.seconds(3))
      for broker in cluster.brokers { cluster.restart(broker, cuttingPower: true) }
      try check()
    }
  }

  @Test("What has expired, or is still served as a current value, can be erased from the disk")
  func expired() {
    scenario(with: { plan in
      plan.makeStandalone()
      (plan.shards, plan.sizes.eraseAfter) = (1, .seconds(1))
    }) { cluster in
      func isOnDisk(_ text: String) -> Bool {
        cluster.brokers[0].disk.folder(at: SimulationPlan.dataPath + "/shards/0")?.files.contains {
          String(decoding: $0.file.writtenBytes, as: UTF8.self).contains(text)
        } == true
      }
      try cluster.require(200, "POST", "/v1/settings", body: #"{"topic-retention":"b/+/#=1s"}"#)
      let ways: [(topic: String, method: String, headers: [String], target: String?, status: Int)] = [
        ("b/message", "POST", [], nil, 204), ("b/value", "PUT", [], nil, 204),
        ("h/room", "POST", ["Tidings-TTL: 1s"], nil, 204),
        ("b/topic", "POST", [], "/v1/streams/b/topic", 404),
        ("b/ann/1", "POST", [], "/v1/history?topic=b/ann/%23&position=expired", 204),
      ]
      // With these around it, cleaning the file does not pay.
      let kept = String(repeating: "k", count: 3000)
      for way in ways {
        try cluster.require(200, "POST", "/v1/topics/h/room", body: kept)
        let answer = try cluster.require(
          200, way.method, "/v1/topics/\(way.topic)", headers: way.headers, body: "a secret")
        let position = try #require(ReceivedJSON.members(of: answer)["position"])
        try cluster.require(200, "POST", "/v1/topics/h/room", body: kept)
        try cluster.wait(.seconds(4))
        #expect(isOnDisk("a secret"), "\(way.topic)")
        try cluster.require(404, "DELETE", "/v1/history?topic=h/other&position=\(position)")
        try cluster.require(way.status, "DELETE", way.target ?? "/v1/history?topic=\(way.topic)&position=\(position)")
        try cluster.retry(until: "\(way.topic) is erased") {
          try cluster.wait(.seconds(3))
          return !isOnDisk("a secret")
        }
      }
      let history = try cluster.require(200, "GET", "/v1/history?topic=h/room")
      #expect(try SimulatedCluster.list("events", in: history.text).count { $0["data"] == kept } == 2 * ways.count)
    }
  }

  @Test("Removals hold while a leader is killed, a shard is split, and clients fill the memory of nodes")
  func removalsAmongFaults() {
    let report = scenario(with: {
      $0.hasHostileClient = true
      $0.hasAccessRules = true
    }) { cluster in
      try cluster.wait(until: "messages are removed") { cluster.report.removedMessages >= 2 }
      cluster.restart(try cluster.requireLeader(ofTopic: "m/room"), cuttingPower: true)
      try cluster.split(topics: "m/#")
      let before = cluster.report.removedMessages
      try cluster.wait(until: "more are removed") { cluster.report.removedMessages >= before + 2 }
    }
    #expect(report.hostileRequests > 0)
  }

  @Test("A reader gets one gap if it had not read all of a deleted topic, and the gap names its filter")
  func deletion() {
    scenario { cluster in
      /// The response, which has the cursor after it.
      func poll(_ query: String) throws -> [String: String] {
        try ReceivedJSON.members(of: cluster.require(200, "GET", "/v1/events?\(query)"))
      }
      func cursor(of query: String) throws -> String { "\(query)&cursor=\(try #require(poll(query)["cursor"]))" }
      let both = "topic=h/room&topic=h/other"
      try cluster.post("read", to: "h/room")
      let behind = try cursor(of: both)
      let unconcerned = try cursor(of: "topic=h/other")
      try cluster.post("unread", to: "h/room")
      let upToDate = try cursor(of: both)
      try cluster.require(204, "DELETE", "/v1/streams/h/room")
      for broker in cluster.brokers { cluster.restart(broker) }

      let told = try poll(behind)
      let gap = try ReceivedJSON.members(of: Bytes(#require(told["gap"])))
      #expect(gap["reason"] == "deleted" && gap["topics"] == #"["h/room"]"#)
      for query in [unconcerned, upToDate, "\(both)&since=earliest", "\(both)&cursor=\(told["cursor"] ?? "")"] {
        #expect(try poll(query)["gap"] == nil, "\(query)")
      }
    }
  }
}

extension SimulatedCluster {
  /// Returns the position.
  @discardableResult fileprivate func post(_ text: String, to topic: String) throws -> String {
    let answer = try require(200, "POST", "/v1/topics/\(topic)", headers: ["Idempotency-Key: \(text)"], body: text)
    return try #require(ReceivedJSON.members(of: answer)["position"])
  }
}
