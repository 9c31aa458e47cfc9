import Core
import Testing

@testable import Simulator

@Suite("Pusher's clients while nodes fail", .optimised)
struct PusherScenarios {
  @Test("If an edge dies together with the leader, only its own members are removed, and no event is lost")
  func edgeAndLeaderKilled() {
    scenario(with: oneShard) { cluster in
      let clients = (0..<4).map(SimulatedPusherClient.init)
      for (client, edge) in zip(clients, [0, 1, 0, 1]) {
        client.connect(to: cluster.edges[edge], cluster)
        try cluster.wait(until: "it has subscribed") { client.members != nil }
      }
      clients[2].whisper(cluster)
      cluster.kill(try cluster.requireLeader())
      cluster.kill(cluster.edges[1])
      clients[2].whisper(cluster)
      try cluster.wait(.seconds(15))
      #expect(clients[0].changes == ["+u2", "+u3", "-u3"])
      #expect(clients[0].events.count == 2)
    }
  }

  @Test("A subscription does not wait for an edge that has died together with the leader")
  func subscribingAfterBothDied() {
    scenario(with: oneShard) { cluster in
      let gone = SimulatedPusherClient(index: 1)
      let late = SimulatedPusherClient(index: 2)
      gone.connect(to: cluster.edges[1], cluster)
      try cluster.wait(until: "it has subscribed") { gone.members != nil }
      try cluster.wait(.seconds(1))
      cluster.kill(try cluster.requireLeader())
      cluster.kill(cluster.edges[1])
      late.connect(to: cluster.edges[0], cluster)
      try cluster.wait(until: "it has subscribed") { late.members != nil }
      try cluster.wait(.seconds(15))
      // So its list is from before the leader gave up the edge.
      #expect(late.changes == ["-u1"])
    }
  }

  @Test(
    "A member is announced once, whenever the leader dies during its round", arguments: casesToRun([2, 5, 10, 20, 40]))
  func leaderKilledDuringRound(milliseconds: Int) {
    scenario(with: oneShard) { cluster in
      let first = SimulatedPusherClient(index: 1)
      let second = SimulatedPusherClient(index: 2)
      first.connect(to: cluster.edges[0], cluster)
      try cluster.wait(until: "it has subscribed") { first.members != nil }
      second.connect(to: cluster.edges[0], cluster)
      try cluster.wait(.milliseconds(milliseconds))
      cluster.kill(try cluster.requireLeader())
      try cluster.wait(.seconds(15))
      #expect(first.changes == ["+u2"])
      #expect(second.members == ["u1", "u2"] && second.changes.isEmpty)
    }
  }

  @Test("Splits announce nothing, and lose no event")
  func membersAcrossSplits() {
    scenario(with: oneShard) { cluster in
      let clients = (1...3).map(SimulatedPusherClient.init)
      for (client, edge) in zip(clients, cluster.edges) {
        client.connect(to: edge, cluster)
        try cluster.wait(until: "it has subscribed") { client.members != nil }
      }
      var sent = 0
      try cluster.splitIntoEight {
        if sent == 0 { clients[2].connect(to: cluster.edges[1], cluster) }
        clients[1].whisper(cluster)
        sent += 1
        try cluster.wait(.milliseconds(200))
      }
      try cluster.wait(.seconds(7))
      #expect(clients[0].changes == ["+u2", "+u3"] && clients[0].events.count == sent)
    }
  }

  @Test("A client that answers no ping is disconnected, and is no longer a member")
  func silentMember() {
    scenario(with: oneShard) { cluster in
      let silent = SimulatedPusherClient(index: 1)
      let other = SimulatedPusherClient(index: 2)
      silent.connect(to: cluster.edges[0], cluster)
      try cluster.wait(.seconds(40))
      other.connect(to: cluster.edges[1], cluster)
      try cluster.wait(until: "the member is removed", within: .seconds(40)) { other.changes == ["-u1"] }
    }
  }

  private func oneShard(_ plan: inout SimulationPlan) {
    plan.shards = 1
    plan.hasAccessRules = true
  }
}
