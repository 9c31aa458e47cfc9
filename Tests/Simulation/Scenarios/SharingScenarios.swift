import Core
import Testing

@testable import Simulator

@Suite("Users who share a cluster", .optimised)
struct SharingScenarios {
  private static let kilobyte = String(repeating: "x", count: 1000)

  @Test(
    "A busy neighbour does not delete the history of a rule, and a rule does not delete that of others",
    arguments: ["c/#", "m/#"])
  func busyNeighbour(rule: String) {
    scenario(with: { plan in
      plan.shards = 1
      plan.sizes.logBytes = 128 << 10
      plan.ruleLimits = "30d"
      plan.setRules([rule])
    }) { cluster in
      try cluster.require(200, "POST", "/v1/topics/c/1", body: "hello")
      try cluster.require(200, "POST", "/v1/topics/m/1", body: "the first value")
      for _ in 0..<40 {
        try cluster.require(200, "POST", "/v1/topics/m/1", body: String(repeating: Self.kilobyte, count: 10))
        try cluster.wait(.milliseconds(100))
      }
      try cluster.wait(.seconds(3))
      #expect(
        try !cluster.require(200, "GET", "/v1/events?topic=m/1&since=earliest&limit=1").text.contains("the first value")
      )
      #expect(try cluster.require(200, "GET", "/v1/events?topic=c/%23&since=earliest").text.contains("hello"))
    }
  }

  @Test("A user's limit holds through a power cut of all brokers, and expiry makes room again")
  func bytesOfUser() {
    scenario(with: { plan in
      plan.hasAccessRules = true
      plan.retentionAge = "1h"
      plan.ruleLimits = "20s:4KiB/user"
      plan.setRules(["c/#"])
    }) { cluster in
      func publish() throws -> Int {
        try cluster.ask(cluster.machines[3], "POST", "/v1/topics/c/1", body: Self.kilobyte).status
      }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(try (0..<5).map { _ in try publish() } == [200, 200, 200, 200, 507])
      for broker in cluster.brokers { cluster.restart(broker, cuttingPower: true) }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(try publish() == 507)
      try cluster.require(200, "POST", "/v1/topics/c/1", body: Self.kilobyte)
    }
  }

  @Test(
    "An edge lists all nodes of a large cluster, and the traffic of a broker grows with the edges, not with their square"
  )
  func manyEdges() throws {
    let some = try ScaleReport(brokers: 3, edges: 17, shards: 2)
    let twice = try ScaleReport(brokers: 3, edges: 33, shards: 2)
    #expect(twice.broker.linkBytes < some.broker.linkBytes * 5 / 2)
    #expect(twice.failover < .seconds(3))
  }
}
