import Core
import Raft
import Replica
import Testing

@testable import Simulator

@Suite("What nodes know about brokers that come and go", .optimised)
struct MembershipScenarios {
  @Test("After a broker was emptied, no node reports 'healthy' before the broker has all its replicas again")
  func neverHealthyTooEarly() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let broker = cluster.brokers[0]
      let old = try #require(broker.disk.nodeID).description
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.start(broker)
      // The end of its connections must reach the others.
      try cluster.wait(.milliseconds(10))
      var rounds = 0
      var healthy = [String]()
      let end = cluster.now + .seconds(60)
      while healthy.count < cluster.machines.count, cluster.now < end {
        rounds += 1
        // A node ends its connections when it joins.
        let nodes = cluster.machines.filter { $0 !== broker || $0.process?.checker.hasStarted == true }
        healthy = try nodes.map { try cluster.ask($0, "GET", "/v1/cluster").text }.filter {
          $0.contains(#""state":"healthy""#)
        }
        for shard in try healthy.flatMap({ try SimulatedCluster.list("shards", in: $0) }) {
          let voters = try ReceivedJSON.elements(of: shard["replicas"] ?? "").map(ReceivedJSON.members).filter {
            $0["role"] == "voter"
          }
          #expect(voters.count == 3 && !voters.contains { $0["node"] == old }, "\(shard)")
        }
      }
      #expect(rounds > 1 && healthy.count == cluster.machines.count)
    }
  }

  @Test("When a broker is back after a long time, all nodes connect to it as soon as they learn of it")
  func backAfterLongTime() {
    scenario { cluster in
      try cluster.wait(.seconds(3))
      let others = try cluster.machines[1...].map { (node: $0, links: try cluster.metric("tidings_links", of: $0)) }
      cluster.kill(cluster.brokers[0])
      // By then, the delay between two attempts has grown to seconds.
      for (node, _) in others { try cluster.wait(until: node, logs: "node-died") }
      cluster.start(cluster.brokers[0])
      for (node, links) in others {
        try cluster.retry(until: "\(node.name) learns of it", within: .seconds(10)) {
          try cluster.metric("tidings_peers_alive", of: node) == 4
        }
        try cluster.retry(until: "\(node.name) connects", within: .milliseconds(500)) {
          try cluster.metric("tidings_links", of: node) == links
        }
      }
    }
  }

  @Test("An edge that was stopped disappears from the status within seconds")
  func stoppedEdge() {
    scenario { cluster in
      let edge = cluster.edges[0]
      func isListed() throws -> Bool {
        try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text.contains(edge.name)
      }
      try cluster.retry(until: "it is listed", isListed)
      try cluster.stop(edge)
      try cluster.retry(until: "it disappears", within: .seconds(15)) { try !isListed() }
    }
  }

  @Test("A broker that starts with a wrong clock says so, and leads with the others' time")
  func wrongClock() {
    scenario(with: { $0.shards = 3 }) { cluster in
      let broker = cluster.brokers[1]
      for (error, complaint) in [(3_600_000 as Int64, "is 60 min ahead of"), (-3_600_000, "is 60 min behind")] {
        try cluster.stop(broker)
        broker.clockError = error
        cluster.start(broker)
        try cluster.waitForStatus("clock of broker-2 \(complaint)")
        try cluster.wait(until: broker, logs: complaint)
        try cluster.wait(until: "it leads a shard") { (0..<3).contains { cluster.leader(of: $0)?.machine === broker } }
        for number in 0..<40 { #expect(try cluster.stampsMessage(to: "h/\(number)", ahead: 0)) }
      }
      try cluster.stop(broker)
      broker.clockError = 0
      cluster.start(broker)
      try cluster.waitForStatus(#""state":"healthy""#)
    }
  }

  @Test("A dead broker is named in the log and can be told to leave, after which the status no longer complains of it")
  func leaveOfDeadBroker() {
    scenario(with: {
      $0.brokers = 4
      $0.shards = 4
    }) { cluster in
      let dead = cluster.brokers[2]
      let identity = try #require(dead.disk.nodeID)
      func status() throws -> String { try cluster.ask(cluster.edges[0], "GET", "/v1/cluster").text }
      func complaints() throws -> String {
        try #require(ReceivedJSON.members(of: Bytes(ReceivedJSON.members(of: Bytes(status()))["cluster"] ?? ""))["why"])
      }
      cluster.kill(dead)
      try cluster.wait(until: cluster.edges[0], logs: "operations.md. node=\(identity) name=broker-3 role=broker")
      try cluster.require(202, "POST", "/v1/cluster/nodes/broker-3/leave")
      try cluster.retry(until: "it has left") {
        try SimulatedCluster.list("nodes", in: status()).contains { $0["name"] == "broker-3" && $0["state"] == "left" }
      }
      cluster.pause(cluster.brokers[3], for: .seconds(10))
      try cluster.retry(until: "the status reports another problem") { try complaints().contains("broker-4") }
      #expect(try !complaints().contains("broker-3"))
      cluster.replaceDisk(of: dead, atNewAddress: false)
    }
  }

  @Test("A lost broker can leave although all others have restarted since, and none has heard of it")
  func leavingAfterAllRestarted() {
    scenario(with: { $0.brokers = 4 }) { cluster in
      try cluster.require(200, "POST", "/v1/settings", body: #"{"replace-after":"1h"}"#)
      let lost = try cluster.requireLeader()
      let identity = try #require(lost.disk.nodeID)
      lost.isHeld = true
      let others = cluster.running.filter { $0 !== lost }
      for machine in cluster.running { cluster.kill(machine) }
      for machine in others { cluster.start(machine) }
      try cluster.retry(until: "the command is accepted") {
        try cluster.edges[0].process?.hasServed == true
          && cluster.ask(cluster.edges[0], "POST", "/v1/cluster/nodes/\(identity)/leave").status == 202
      }
      try cluster.retry(until: "no shard lists it") {
        cluster.shards.allSatisfy { cluster.leader(of: $0)?.status.raft.membership.isVoter(identity) == false }
      }
      cluster.replaceDisk(of: lost, atNewAddress: false)
      lost.isHeld = false
    }
  }

  @Test("A broker that is killed when it has just got its first vote, and again while it leaves, loses no message")
  func killedWhilePromotedAndLeaving() {
    scenario(with: {
      $0.brokers = 4
      $0.shards = 8
    }) { cluster in
      let broker = try cluster.requireLeader()
      var replicas: Int { broker.disk.folder(at: "\(SimulationPlan.dataPath)/shards")?.entries.count ?? 0 }
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.start(broker)
      try cluster.wait(until: "it has its first vote") {
        (0..<8).contains { shard in
          broker.disk.nodeID.flatMap { cluster.leader(of: shard)?.status.raft.membership.isVoter($0) } == true
        }
      }
      cluster.restart(broker)
      try cluster.wait(until: "it has its share") { replicas == 6 }
      try cluster.require(200, "GET", "/readyz/cluster")
      let identity = try #require(broker.disk.nodeID)
      broker.isLeaving = true
      try cluster.require(202, "POST", "/v1/cluster/nodes/\(identity)/leave")
      try cluster.wait(until: "it has deleted a replica") { replicas < 6 }
      cluster.restart(broker)
      try cluster.wait(until: "it has left") { broker.hasLeft }
      cluster.replaceDisk(of: broker, atNewAddress: false)
      broker.isHeld = false
    }
  }
}
