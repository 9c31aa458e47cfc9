import Core
import MQTT
import Testing

@testable import Simulator

@Suite("Shared subscriptions while nodes fail", .optimised)
struct GroupScenarios {
  private static let filter = "$share/group/h/#"
  /// After this time, new leaders assign messages again, and those of a failed node have gone to other members.
  private static let detection = TimeSpan.seconds(12)

  private func jobs(_ numbers: Range<Int>) -> [String] { numbers.map { "job \($0)" }.sorted() }

  @Test("The unacknowledged messages of a killed edge go to a member at another edge, once each")
  func groupAtKilledEdge() {
    scenario { cluster in
      let members = try [0, 0, 1].enumerated().map {
        try ScriptedMQTTClient("member-\($0)", at: cluster.edges[$1], window: 10, cluster).subscribe(Self.filter)
      }
      let holding = members[0]
      let dying = members[1]
      let other = members[2]
      holding.workTime = nil
      try cluster.publish(jobs(0..<400))
      try cluster.wait(until: "all have messages") { members.allSatisfy { $0.messages.count >= 10 } }
      cluster.kill(cluster.edges[0])
      try cluster.wait(Self.detection)
      #expect(Set(dying.payloads + other.payloads) == Set(jobs(0..<400)))
      #expect(Set(other.payloads).isSuperset(of: holding.payloads) && Set(other.payloads).count == other.payloads.count)
    }
  }

  @Test(
    "After its edge is killed, a persistent member completes its QoS 2 messages elsewhere, and no other member receives them"
  )
  func memberCompletesElsewhere() {
    scenario { cluster in
      let first = try ScriptedMQTTClient("kept", at: cluster.edges[0], isPersistent: true, window: 10, cluster)
        .subscribe(Self.filter, .exactlyOnce)
      first.workTime = nil
      let other = try ScriptedMQTTClient("other", at: cluster.edges[1], cluster).subscribe(Self.filter, .exactlyOnce)
      try cluster.publish(jobs(0..<200))
      try cluster.wait(until: "all are delivered") { first.messages.count == 10 && other.messages.count == 190 }
      for message in first.messages[..<5] { first.send(MQTTDeliveryAck(.received, message.identifier)) }
      try cluster.wait(until: "five are released") { first.steps[.release]?.count == 5 }
      cluster.kill(cluster.edges[0])
      let second = try ScriptedMQTTClient("kept", at: cluster.edges[1], isPersistent: true, window: 10, cluster)
      try cluster.wait(Self.detection)
      #expect(second.steps[.release]?.sorted() == first.messages.map(\.identifier).sorted())
      #expect(second.payloads[...] == first.payloads[5...])
      #expect((first.payloads + other.payloads).sorted() == jobs(0..<200))
    }
  }

  @Test("Members keep their unacknowledged messages under a new leader, and no message is delivered twice")
  func groupAtNewLeader() {
    scenario { cluster in
      let members = try (0..<4).map {
        try ScriptedMQTTClient("member-\($0)", at: cluster.edges[$0 % 2], window: 10, cluster).subscribe(Self.filter)
      }
      members[0].workTime = nil
      try cluster.publish(jobs(0..<1000))
      try cluster.wait(until: "a member holds messages") { members[0].messages.count == 10 }
      cluster.kill(try cluster.requireLeader(ofTopic: "h/0"))
      try cluster.publish(jobs(1000..<2000))
      try cluster.wait(Self.detection)
      #expect(members.flatMap(\.payloads).sorted() == jobs(0..<2000))
    }
  }

  @Test("A group pauses for less than a second when its leader hands over")
  func groupAtTransfer() {
    scenario { cluster in
      let members = try cluster.edges.map { try ScriptedMQTTClient($0.name, at: $0, cluster).subscribe(Self.filter) }
      try cluster.require(200, "GET", "/readyz/cluster")
      let leader = try cluster.requireLeader(ofTopic: "h/0")
      cluster.request("POST", "/v1/cluster/nodes/\(leader.name)/drain", to: cluster.edges[0])
      for (number, job) in jobs(0..<60).enumerated() {
        let began = cluster.now
        try cluster.require(200, "POST", "/v1/topics/h/0", body: job)
        try cluster.wait(until: "\(job) arrives") { members.flatMap(\.payloads).count > number }
        #expect(cluster.now - began < .milliseconds(500))
        try cluster.wait(.milliseconds(50))
      }
      #expect(try cluster.requireLeader(ofTopic: "h/0") !== leader)
      #expect(members.flatMap(\.payloads).sorted() == jobs(0..<60))
      cluster.request("POST", "/v1/cluster/nodes/\(leader.name)/resume", to: cluster.edges[0])
    }
  }

  @Test("A member receives messages if its leader steps down while it joins, and is elected again")
  func joinAcrossTerms() {
    scenario { cluster in
      let edge = cluster.edges[0]
      let leader = try cluster.requireLeader(ofTopic: "h/0")
      let followers = cluster.brokers.filter { $0 !== leader }
      let member = try ScriptedMQTTClient("member", at: edge, cluster)
      // The edge can ask nobody else, and only the leader has the longest log.
      for follower in followers { cluster.kill(follower) }
      cluster.after(.milliseconds(1500)) {
        _ = cluster.separate([edge], from: followers, for: .seconds(3))
        cluster.start(followers[0])
      }
      try member.subscribe("$share/group/h/0")
      try cluster.wait(until: leader, logs: "no longer leads")
      try cluster.require(200, "POST", "/v1/topics/h/0", body: "job")
      try cluster.wait(until: "the member has the message", within: Self.detection) { member.payloads == ["job"] }
    }
  }

  @Test("A group with a persistent session resumes after a restart of all brokers, and ends with its last unsubscribe")
  func groupResumes() {
    scenario { cluster in
      func join(_ name: String, toReceive expected: [String]) throws -> ScriptedMQTTClient {
        let member = try ScriptedMQTTClient(name, at: cluster.edges[0], isPersistent: name == "first", cluster)
          .subscribe(Self.filter)
        try cluster.publish(expected)
        try cluster.wait(Self.detection)
        #expect(member.payloads.sorted() == expected)
        return member
      }
      func waitForEnd() throws {
        try cluster.retry(until: "the group has ended") {
          try cluster.brokers.allSatisfy { try cluster.metric("tidings_shard_groups", of: $0) == 0 }
        }
      }
      let first = try join("first", toReceive: jobs(0..<16))
      first.send(MQTTDisconnect())
      try cluster.wait(until: "it is disconnected") { !first.isOpen }
      try cluster.publish(jobs(16..<800))
      for broker in cluster.brokers { cluster.restart(broker) }
      try cluster.require(200, "GET", "/readyz/cluster")
      let second = try ScriptedMQTTClient("second", at: cluster.edges[1], cluster).subscribe(Self.filter)
      try cluster.wait(Self.detection)
      #expect(second.payloads.sorted() == jobs(16..<800))
      second.send(MQTTUnsubscribe(1, [Bytes(Self.filter)]))
      try waitForEnd()
      try cluster.publish(jobs(800..<816))
      try join("third", toReceive: jobs(816..<832)).send(MQTTDisconnect())
      try waitForEnd()
    }
  }

  @Test(
    "Busy workers without sessions lose no QoS 1 message, and only a killed edge can make a QoS 2 message arrive twice",
    arguments: casesToRun([true, false]))
  func busyWorkers(isEdgeKilled: Bool) {
    scenario(with: {
      $0.edges = 3
      $0.shards = 4
    }) { cluster in
      var workers: [(qos: MQTTQoS, edge: Int, client: ScriptedMQTTClient)] = []
      func addWorkers(_ name: String, at edge: Int) throws {
        for (number, qos) in [MQTTQoS.atLeastOnce, .atLeastOnce, .exactlyOnce, .exactlyOnce].enumerated() {
          let client = try ScriptedMQTTClient("\(name)\(number)", .v311, at: cluster.edges[edge], cluster)
          client.workTime = .milliseconds(150)
          workers.append((qos, edge, try client.subscribe("$share/group-\(qos.rawValue)/h/#", qos)))
        }
      }
      func received(_ qos: MQTTQoS, at edges: Range<Int> = 0..<3) -> [String] {
        workers.filter { $0.qos == qos && edges.contains($0.edge) }.flatMap(\.client.payloads).sorted()
      }
      for (edge, name) in ["a", "b", "c"].enumerated() { try addWorkers(name, at: edge) }
      try cluster.publish(jobs(0..<1000))
      try cluster.wait(until: "all are at work") { workers.allSatisfy { $0.client.messages.count > 20 } }
      #expect(received(.atLeastOnce).count < 1000)
      if isEdgeKilled {
        cluster.kill(cluster.edges[0])
        try addWorkers("a", at: 1)
      } else {
        cluster.pause(try cluster.requireLeader(ofTopic: "h/1"), for: .seconds(10))
      }
      try cluster.publish(jobs(1000..<2000))
      try cluster.wait(.seconds(10) + Self.detection)
      #expect(Set(received(.atLeastOnce)) == Set(jobs(0..<2000)))
      // A client's acknowledgements of QoS 2 messages are lost with its session.
      let elsewhere = received(.exactlyOnce, at: 1..<3)
      #expect(Set(received(.exactlyOnce)).isSuperset(of: jobs(1000..<2000)))
      #expect(isEdgeKilled ? Set(elsewhere).count == elsewhere.count : received(.exactlyOnce) == jobs(0..<2000))
    }
  }
}
