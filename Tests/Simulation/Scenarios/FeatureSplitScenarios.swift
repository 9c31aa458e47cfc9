import Core
import MQTT
import Testing

@testable import Simulator

extension SimulatedCluster {
  /// Splits into eight shards, and repeats `work` all the time, so that requests are open at each split.
  func splitIntoEight(during work: () throws -> Void = {}) throws {
    try require(200, "GET", "/readyz/cluster")
    request("POST", SimulatedSplitter.path, body: #"{"to":8}"#, to: edges[0])
    let end = now + .seconds(60)
    while shards.count < 8 {
      try #require(now < end)
      try work()
      try wait(.milliseconds(1))
    }
    try work()
    try waitForSplits()
  }
}

@Suite("Features while shards split", .optimised)
struct FeatureSplitScenarios {
  private func jobs(_ numbers: Range<Int>) -> [String] { numbers.map { "job \($0)" }.sorted() }
  private func oneShard(_ plan: inout SimulationPlan) { plan.shards = 1 }

  @Test("The members of a group get each message once", arguments: casesToRun([MQTTQoS.atLeastOnce, .exactlyOnce]))
  func groupAcrossSplits(qos: MQTTQoS) {
    scenario(with: oneShard) { cluster in
      let members = try (0..<4).map {
        try ScriptedMQTTClient("member-\($0)", at: cluster.edges[$0 % 2], isPersistent: true, window: 5, cluster)
          .subscribe("$share/group/h/#", qos)
      }
      for member in members { member.workTime = .milliseconds(40) }
      members[0].workTime = nil
      try cluster.publish(jobs(0..<1000))
      try cluster.splitIntoEight()
      try cluster.publish(jobs(1000..<1200))
      try cluster.wait(.seconds(20))
      #expect(members.flatMap(\.payloads).sorted() == jobs(0..<1200))
    }
  }

  @Test("A worker acknowledges earlier positions at another edge, and the others return with the same positions")
  func workerAcrossSplits() {
    scenario(with: oneShard) { cluster in
      func receive(_ count: Int) throws -> [String] {
        var positions: [String] = []
        try cluster.retry(until: "\(count) messages have arrived", within: .seconds(60)) {
          let answer = try cluster.ask(
            cluster.edges[0], "GET", "/v1/events?group=g&topic=h/%23&limit=32&wait=1&ackWait=30")
          if answer.status != 204 {
            positions += try SimulatedCluster.list("events", in: answer.text).compactMap { $0["position"] }
          }
          return positions.count >= count
        }
        return positions.sorted()
      }
      _ = try receive(0)
      try cluster.publish(jobs(0..<32))
      let positions = try receive(32)
      try cluster.splitIntoEight()
      let body = #"{"positions":\#(Array(positions[..<16]))}"#
      #expect(try cluster.ask(cluster.edges[1], "POST", "/v1/groups/g/ack?topic=h/%23", body: body).status == 204)
      #expect(try receive(16) == Array(positions[16...]))
      #expect(try receive(0) == [])
    }
  }

  @Test("After a split, a request about a job's earlier attempt does not take the job from its worker")
  func earlierAttemptAfterSplit() {
    scenario(with: oneShard) { cluster in
      func poll() throws -> [String: String] {
        let body = try cluster.require(200, "GET", "/v1/events?group=g&topic=h/%23&since=earliest&ackWait=600")
        return try #require(SimulatedCluster.list("events", in: body.text).first)
      }
      try cluster.publish(jobs(0..<1))
      let position = try #require(poll()["position"])
      func status(of action: String, attempt: Int) throws -> Int {
        let time = action == "extend" ? #","ackWait":600"# : ""
        let body = #"{"position":"\#(position)","attempt":\#(attempt)\#(time)}"#
        return try cluster.ask(cluster.edges[0], "POST", "/v1/groups/g/\(action)?topic=h/%23", body: body).status
      }
      #expect(try status(of: "retry", attempt: 1) == 204 && poll()["attempt"] == "2")
      try cluster.split(to: 2)
      try cluster.wait(.seconds(3))
      #expect(try status(of: "extend", attempt: 1) == 409)
      #expect(try status(of: "extend", attempt: 2) == 204)
    }
  }

  @Test(
    "Each list is complete",
    arguments: ["/v1/consumers?search=listed", "/v1/owned?kind=consumers", "/v1/cluster/tree?prefix=h/"])
  func listsAcrossSplits(path: String) {
    scenario(with: oneShard) { cluster in
      try cluster.publish(jobs(0..<16))
      for number in 0..<16 {
        try cluster.require(200, "GET", "/v1/events?consumer=listed-\(number)&topic=h/0&since=earliest")
      }
      func count() throws -> Int {
        try SimulatedCluster.list("items", in: cluster.ask(cluster.edges[1], "GET", path).text).count
      }
      let before = try count()
      #expect(before >= 16)
      try cluster.splitIntoEight { () throws in #expect(try count() == before) }
    }
  }

  @Test(
    "A Redis client that is behind with a pattern gets no earlier messages for a new subscription",
    arguments: ["SUBSCRIBE " + (0..<16).map { "h/\($0)" }.joined(separator: " "), "PSUBSCRIBE h/?*"])
  func earlierMessagesAcrossSplit(command: String) {
    scenario(with: { $0.shards = 2 }) { cluster in
      let client = ScriptedConnection(to: cluster.edges[0], speaking: .redis, cluster)
      client.narrowWindow()
      try client.call(Bytes("PSUBSCRIBE h/*\r\n"), until: ":1\r\n")
      client.stalledUntil = cluster.now + .seconds(3)
      try cluster.publish((0..<800).map { "old \($0) " + String(repeating: "x", count: 200) })
      client.send(Bytes(command + "\r\n"))
      // The node chooses the start when it next reads for this client.
      try cluster.wait(until: "the client reads again") { client.text.utf8.count > 40_000 }
      client.stalledUntil = cluster.now + .seconds(10)
      try cluster.split(to: 3)
      try #require(cluster.now < client.stalledUntil && !client.text.contains("subscribe"))
      try cluster.wait(.seconds(20))
      try cluster.publish((0..<16).map { "new \($0)" })
      try cluster.wait(.seconds(2))
      let lines = client.text.split(separator: Character("\r\n"))
      #expect(["old ", "new "].map { word in lines.count { $0.hasPrefix(word) } } == [800, 2 * 16])
    }
  }

  @Test("Each count and each listing of Redis has all subscribers")
  func countsAcrossSplits() {
    scenario(with: oneShard) { cluster in
      let channels = (0..<8).map { "h/\($0)" }
      let clients = cluster.edges.map { ScriptedConnection(to: $0, speaking: .redis, cluster) }
      try clients[0].call(Bytes("SUBSCRIBE \(channels.joined(separator: " "))\r\nPSUBSCRIBE h/*\r\n"), until: ":9\r\n")
      let commands = channels.map { "PUBLISH \($0) x\r\n" }.joined() + "PUBSUB CHANNELS h/*\r\nPING\r\n"
      try cluster.splitIntoEight {
        let reply = try clients[1].call(Bytes(commands), until: "+PONG\r\n")
        try #require(reply.hasPrefix(String(repeating: ":2\r\n", count: 8) + "*8\r\n"))
      }
    }
  }
}
