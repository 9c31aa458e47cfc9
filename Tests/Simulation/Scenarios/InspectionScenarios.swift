import Core
import Testing

@testable import Simulator

@Suite("What an administrator sees", .optimised)
struct InspectionScenarios {
  @Test("A new leader knows the rate of a topic, and the rate ends with its messages")
  func rates() {
    scenario { cluster in
      func rate() throws -> Double? {
        try cluster.list("/v1/cluster/topics?topic=h/busy").first?["rate"].flatMap { Double($0) }
      }
      for _ in 0..<200 {
        cluster.request("POST", "/v1/topics/h/busy", body: "x", to: cluster.machines[3])
        try cluster.wait(.milliseconds(100))
      }
      let steady = try #require(try rate())
      #expect((9.5...10.5).contains(steady))
      cluster.kill(try cluster.requireLeader(ofTopic: "h/busy"), cuttingPower: false)
      let afterElection = try #require(try rate())
      try cluster.wait(.seconds(17))
      #expect(try afterElection > 4 && rate() == 0)
    }
  }

  @Test("Brokers report the lag of a consumer that nobody looks at, and a node remembers its figures")
  func metrics() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      try cluster.require(204, "GET", "/v1/events?group=idle&topic=h/late")
      cluster.request("GET", "/v1/events?consumer=idle&topic=h/late&ack=explicit", to: cluster.machines[0])
      try cluster.wait(.seconds(1))
      try cluster.require(200, "POST", "/v1/topics/h/late", body: "x")
      try cluster.wait(.seconds(62))
      let lines = try cluster.require(200, "GET", "/metrics").text.split(separator: "\n")
      func largest(_ name: String) -> Double {
        lines.filter { $0.hasPrefix(name) }.compactMap { Double($0.split(separator: " ")[1]) }.max() ?? 0
      }
      #expect(["consumer", "group"].allSatisfy { (50...63).contains(largest("tidings_\($0)_lag_seconds")) })
      #expect(try cluster.list("/v1/cluster/history").count == 7)
    }
  }

  @Test("One large write of another program gives no forecast of a full disk, but steady writing does")
  func diskForecast() {
    // The publishers of a scenario never stop, so the disk must have room for their retention of 1 GiB.
    func largeDisk(_ plan: inout SimulationPlan) {
      plan.makeStandalone()
      plan.diskBytes = 1 << 40
    }
    scenario(with: largeDisk) { cluster in
      func fullIn() throws -> Double {
        let lines = try cluster.require(200, "GET", "/metrics").text.split(separator: "\n")
        let line = try #require(lines.first { $0.hasPrefix("tidings_disk_full_in_seconds") })
        return try #require(Double(line.split(separator: " ")[1]))
      }
      let disk = cluster.brokers[0].disk
      try cluster.wait(.seconds(15))
      disk.foreignBytes += disk.freeBytes / 2
      for _ in 0..<5 {
        try cluster.wait(.seconds(30))
        #expect(try fullIn() == .infinity)
      }
      // At this rate, the space lasts for 1,000 s.
      let step = disk.freeBytes / 200
      for _ in 0..<30 {
        disk.foreignBytes += step
        try cluster.wait(.seconds(5))
      }
      let seconds = try fullIn()
      #expect(seconds > 100 && seconds < 1000)
    }
  }

  @Test("A group is reset only without members, also by a new leader, and then delivers its messages again")
  func groupReset() {
    scenario { cluster in
      let work = "/v1/events?group=g&topic=h/job&wait=20"
      let reset = "/v1/groups/g/reset?topic=h/job&since=earliest"
      try cluster.require(200, "POST", "/v1/topics/h/job", body: "before the group")
      cluster.request("GET", work, to: cluster.machines[3])
      try cluster.wait(.seconds(2))
      cluster.restart(try cluster.requireLeader(ofTopic: "h/job"))
      // A request that is already on its way to the dead leader has an unknown outcome.
      try cluster.wait(.milliseconds(200))
      let refusal = try cluster.ask(cluster.machines[4], "POST", reset)
      #expect(refusal.status == 409, "\(refusal)")
      #expect(try cluster.list("/v1/groups?name=g").first?["members"] == "1")
      try cluster.require(204, "POST", reset)
      #expect(try cluster.require(200, "GET", work).text.contains("before the group"))
    }
  }

  @Test("Without a majority, the status says that publishing is stopped, and a list names the missing shards")
  func stopped() {
    scenario(with: { $0.shards = 2 }) { cluster in
      let edge = cluster.machines[3]
      cluster.kill(cluster.brokers[0], cuttingPower: false)
      try cluster.wait(.seconds(10))
      #expect(try cluster.ask(edge, "GET", "/v1/cluster").text.contains(#""publishing":"ok""#))
      cluster.kill(cluster.brokers[1], cuttingPower: false)
      try cluster.wait(.seconds(10))
      #expect(try cluster.ask(edge, "GET", "/v1/cluster").text.contains(#""publishing":"stopped""#))
      for path in ["/v1/cluster/tree", "/v1/consumers", "/v1/groups"] {
        #expect(try cluster.ask(edge, "GET", path).text.contains(#""missing":["shard 0","shard 1"]"#))
      }
    }
  }
}
