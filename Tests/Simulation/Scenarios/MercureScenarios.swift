import Core
import Testing

@testable import Simulator

@Suite("Mercure while nodes fail", .optimised)
struct MercureScenarios {
  private let path = SimulatedMercureClients.path
  private let headers = [SimulatedMercureClients.authorization("subscribe", "*")]

  private func addHub(to plan: inout SimulationPlan) {
    plan.hasAccessRules = true
    plan.wantsMercure = true
  }

  @Test("Pages miss nothing, and subscriptions end once, when an edge and the leader of the hub are killed")
  func edgeAndLeaderKilled() {
    scenario(with: addHub) { cluster in
      @discardableResult func subscribe(_ query: String, at edge: Int) throws -> ScriptedConnection {
        let connection = ScriptedConnection(to: cluster.edges[edge], speaking: .http, cluster)
        try connection.call(HTTPExchange.request("GET", "\(path)?\(query)", headers), until: "text/event-stream")
        return connection
      }
      func count(active: Bool, in text: String) -> Int { text.ranges(of: "\"active\":\(active)").count }

      try cluster.wait(.seconds(10))
      let watcher = try subscribe("match_urlpattern=\(path)/subscriptions/exact/room/:subscriber", at: 1)
      for edge in 0...1 { try subscribe("match=room", at: edge) }
      let shard = cluster.ledger.map.shard(of: Bytes(SimulatedMercureClients.prefix)).index
      cluster.kill(try #require(cluster.leader(of: shard)).machine)
      cluster.kill(cluster.edges[0])
      try cluster.wait(.seconds(45))
      let list = try cluster.require(200, "GET", "\(path)/subscriptions/exact/room", headers: headers)
      #expect(count(active: true, in: list.text) == 1)
      #expect(count(active: true, in: watcher.text) == 2 && count(active: false, in: watcher.text) == 1)
      #expect(try #require(cluster.mercure).deliveries > 0)
    }
  }
}
