import Core
import Raft
import Replica
import Testing

@testable import Simulator

@Suite("How fresh a read is", .optimised)
struct FreshnessScenarios {
  @Test("A read that has waited at a paused leader gets the newest value, or is told that it may be behind")
  func pausedLeader() {
    scenario(with: { ($0.shards, $0.brokersServeClients) = (1, true) }) { cluster in
      for round in 0..<4 {
        try cluster.require(200, "PUT", "/v1/topics/h/state", body: "old \(round).")
        try cluster.wait(.seconds(2))
        let leader = try cluster.requireLeader()
        let reader = ScriptedConnection(to: leader, cluster)
        let request = HTTPExchange.request("GET", "/v1/topics/h/state", [], body: "")
        try reader.call(request, until: "old \(round).")

        // The followers' replies to this entry then wait in the leader's sockets.
        try cluster.wait(until: "an entry is on its way to the followers") {
          cluster.leader(of: 0).map { $0.status.raft.last > $0.status.raft.committed } ?? false
        }
        cluster.pause(leader, for: .seconds(60))
        try cluster.wait(until: "another broker leads") { cluster.leader(of: 0).map { $0.machine !== leader } ?? false }
        let status = try cluster.ask(try cluster.requireLeader(), "PUT", "/v1/topics/h/state", body: "new \(round).")
          .status
        try #require(status == 200)

        reader.text = ""
        reader.send(request)
        try cluster.wait(.milliseconds(50))
        leader.process?.resume()
        try cluster.wait(until: "the read is answered") { reader.text.hasSuffix(" \(round).") }
        #expect(reader.text.hasSuffix("new \(round).") || reader.text.contains("Tidings-Behind: true"))
        reader.close()
      }
    }
  }
}
