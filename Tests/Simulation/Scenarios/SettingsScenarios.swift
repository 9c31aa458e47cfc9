import Core
import Raft
import Replica
import Testing

@testable import Simulator

@Suite("The settings of a cluster", .optimised)
struct SettingsScenarios {
  @Test("A broker with wrong options obeys none of them, and the status names it")
  func wrongOptions() {
    scenario { cluster in
      cluster.brokers[1].extraOptions = SimulatedAdministrator.wrongOptions
      cluster.restart(cluster.brokers[1])
      try cluster.waitForStatus("broker-2 was started with --retention 1s")
      try cluster.wait(.seconds(10))
      #expect(cluster.replicas(of: 0).map(\.status.first.value) == [1, 1, 1])
    }
  }

  @Test("A broker that is cut off while the retention is raised keeps what the others keep")
  func raisedDuringCut() {
    scenario(with: { plan in
      plan.shards = 1
      plan.sizes.snapshotEveryEntries = 10
      plan.shortenRetention(to: "10s")
    }) { cluster in
      try cluster.wait(until: "all replicas have deleted messages") {
        cluster.replicas(of: 0).allSatisfy { $0.status.first.value > 1 }
      }
      let leader = try cluster.requireLeader()
      let follower = try #require(cluster.brokers.first { $0 !== leader })
      let ways = cluster.machines.flatMap {
        [SimulatedNetwork.Way(from: $0.index, to: follower.index), .init(from: follower.index, to: $0.index)]
      }
      cluster.network.partitions.append((0, Set(ways)))
      try cluster.change(#"{"retention":"1h"}"#)
      try cluster.wait(.seconds(2))
      let before = cluster.replicas(of: 0).map(\.status.first)
      try cluster.wait(.seconds(20))
      #expect(cluster.replicas(of: 0).map(\.status.first) == before)
    }
  }

  @Test("A lower retention needs a confirmation, and then deletes on all replicas within seconds")
  func lowered() {
    scenario(with: { plan in
      plan.shards = 1
      plan.shortenRetention(to: "1h")
    }) { cluster in
      try cluster.wait(.seconds(10))
      let refusal = try cluster.require(412, "POST", "/v1/settings", body: #"{"retention":"5s"}"#)
      #expect(refusal.text.contains("it deletes "))
      #expect(try cluster.require(200, "GET", "/v1/settings").text.contains("1h,1GiB"))
      try cluster.change(#"{"retention":"5s"}"#)
      try cluster.wait(until: "all replicas have deleted messages", within: .seconds(15)) {
        cluster.replicas(of: 0).allSatisfy { $0.status.first.value > 1 }
      }
    }
  }

  @Test("Rules that change while slow jobs count the log delete nothing that they all keep")
  func quickChanges() {
    let report = scenario(with: { plan in
      plan.shortenRetention(to: "1h")
      (plan.shards, plan.eventLoops, plan.sizes.tail) = (1, 1, 1 << 10)
      (plan.hasSlowJobs, plan.editsRules) = (true, true)
    }) { try $0.wait(.seconds(40)) }
    #expect(report.ruleChanges >= 5)
  }

  @Test("A split that deletes messages needs a confirmation, and the model would notice if it did not say so")
  func deletingSplit() {
    scenario(with: { plan in
      plan.makeStandalone()
      (plan.shards, plan.sizes.logBytes, plan.payloadBytes, plan.thinkMilliseconds) = (1, 512 << 10, 4000, 50)
    }) { cluster in
      try cluster.wait(until: "the log is large") { cluster.ledger.committedCount >= 400 }
      let (askedAt, map, body) = (cluster.now, cluster.ledger.map, #"{"to":32}"#)
      #expect(try cluster.require(412, "POST", SimulatedSplitter.path, body: body).text.contains("it deletes "))
      try cluster.require(200, "POST", SimulatedSplitter.path + "?confirm=true", body: body)
      #expect(throws: CheckError.self) {
        try cluster.retentionCheck.requireNoDeletion(by: 2, askedAt: askedAt, in: map, topics: cluster.plan.topics)
      }
      try cluster.require(200, "DELETE", SimulatedSplitter.path)
      try cluster.waitForSplits()
    }
  }

  @Test("The replicas change from three to five and back")
  func replicas() {
    scenario(with: { $0.brokers = 5 }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(
        try cluster.require(409, "POST", "/v1/settings", body: #"{"replicas":7}"#).text.contains(
          "7 replicas need 7 brokers"))
      for count in [5, 3] {
        try cluster.change(#"{"replicas":\#(count)}"#)
        try cluster.wait(until: "each shard has \(count) replicas") {
          (0..<2).allSatisfy {
            cluster.replicas(of: $0).map(\.status.raft.membership.voters.count) == Array(repeating: count, count: count)
          }
        }
      }
    }
  }

  @Test("A broker answers a change when it has saved its copy, not when its patience ends")
  func answerAfterSave() {
    scenario { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      var status: Int?
      let start = cluster.now
      cluster.request("POST", "/v1/settings", body: #"{"max-message":"2MiB"}"#, to: cluster.brokers[0]) {
        status = $0?.status
      }
      try cluster.wait(until: "it is answered") { status != nil }
      #expect(status == 200 && cluster.now - start < .seconds(2))
      // The timeout must not answer again.
      try cluster.wait(.seconds(4))
    }
  }

  @Test("Of two changes of the same version, one is refused and has no effect")
  func twoAtOnce() {
    scenario { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      var sizes: [Int?: String] = [:]
      var answers = 0
      for (edge, size) in zip(cluster.edges, ["2MiB", "3MiB"]) {
        cluster.request("POST", "/v1/settings?version=1", body: #"{"max-message":"\#(size)"}"#, to: edge) { response in
          sizes[response?.status] = size
          answers += 1
        }
      }
      try cluster.wait(until: "both are answered") { answers == 2 }
      #expect(Set(sizes.keys) == [200, 409])
      let winner = try #require(sizes[200])
      #expect(try cluster.require(200, "GET", "/v1/settings").text.contains(winner))
    }
  }

  @Test("Without a majority nothing changes, and a new edge still learns the settings")
  func noMajority() {
    scenario { cluster in
      try cluster.change(#"{"max-message":"2MiB"}"#)
      for broker in cluster.brokers.prefix(2) { try cluster.stop(broker) }
      for node in cluster.running { cluster.restart(node, cuttingPower: true) }
      #expect(try cluster.require(200, "GET", "/v1/settings").text.contains("2MiB"))
      try cluster.retry(until: "the change is refused") {
        try cluster.require(503, "POST", "/v1/settings", body: #"{"max-message":"3MiB"}"#).text.contains(
          "Nothing was changed")
      }
      for broker in cluster.brokers { cluster.start(broker) }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(try cluster.require(200, "GET", "/v1/settings").text.contains("2MiB"))
    }
  }

  @Test("Publishes wait for a slow disk only while the durability is fsync")
  func durability() {
    scenario(with: { $0.sizes.makeRoomForSlowDisks() }) { cluster in
      for broker in cluster.brokers { broker.syncTime = .milliseconds(200) }
      for (durability, waits) in [("memory", false), ("fsync", true)] {
        try cluster.change(#"{"durability":"\#(durability)"}"#)
        try cluster.wait(.seconds(1))
        let start = cluster.now
        try cluster.require(200, "POST", "/v1/topics/a/b", body: "x")
        #expect((cluster.now - start >= .milliseconds(200)) == waits)
      }
    }
  }
}

extension SimulatedCluster {
  fileprivate func change(_ settings: String) throws {
    try require(200, "POST", "/v1/settings?confirm=true", body: settings)
  }
}
