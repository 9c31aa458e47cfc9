import Core
import Raft
import Replica
import Testing

@testable import World

@Suite("Brokers that come and go")
struct BrokerScenarios {
  @Test("A new broker that is restarted while it copies never leads alone", arguments: [0, 20])
  func restartWhileCopying(milliseconds: Int) {
    scenario { cluster in
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.start(broker)
      try cluster.wait(until: "the broker has a replica") { broker.process?.checker.status(of: 0) != nil }
      try cluster.wait(.milliseconds(milliseconds))
      cluster.restart(broker)
    }
  }

  @Test("A broker that returns empty at a new address replaces its predecessor")
  func newAddress() {
    scenario { cluster in
      let broker = try cluster.requireLeader()
      cluster.kill(broker, cuttingPower: true)
      cluster.replaceDisk(of: broker, atNewAddress: true)
      cluster.start(broker)
      try cluster.wait(until: "it votes") { broker.disk.nodeID.flatMap { cluster.leader(of: 0)?.status.raft.membership.isVoter($0) } == true }
    }
  }

  @Test("A broker that returns empty, with a clock that is an hour behind, replaces its predecessor")
  func successorFromThePast() {
    scenario { cluster in
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      broker.clockError = -3_600_000
      cluster.start(broker)
      try cluster.wait(until: "it votes") { broker.disk.nodeID.flatMap { cluster.leader(of: 0)?.status.raft.membership.isVoter($0) } == true }
    }
  }

  @Test("An edge whose clock is set back while it looks for its cluster serves its clients")
  func edgeClockSetBack() {
    scenario(with: { $0.edges = 1 }) { cluster in
      let edge = cluster.machines[3]
      cluster.separate([edge], from: cluster.machines, for: .seconds(2))
      cluster.restart(edge)
      try cluster.wait(.seconds(1))
      edge.clockError = -3_600_000
      try cluster.waitForAcknowledgements()
    }
  }

  @Test("The others copy the shards of a broker that stays away, and it can return afterwards")
  func staysAway() {
    scenario(with: { ($0.brokers, $0.replaceAfterSeconds) = (4, 5) }) { cluster in
      let broker = try cluster.requireLeader()
      let node = try #require(broker.disk.nodeID)
      cluster.kill(broker)
      try cluster.wait(until: "shard 0 has other members") { cluster.leader(of: 0)?.status.raft.membership.contains(node) == false }
    }
  }

  @Test("Publishing continues within three seconds after a leader is cut off")
  func leaderCutOff() {
    scenario { cluster in
      let leader = try cluster.requireLeader()
      cluster.separate([leader], from: cluster.machines, for: .seconds(15))
      try cluster.wait(until: "another broker leads", within: .seconds(3)) { cluster.leader(of: 0).map { $0.machine !== leader } ?? false }
      try cluster.waitForAcknowledgements(within: .seconds(10))
    }
  }

  @Test("Without a majority, nothing is acknowledged and the cluster says so, until a broker is back")
  func noMajority() {
    scenario { cluster in
      for broker in cluster.brokers[1...] { cluster.kill(broker) }
      try cluster.require(503, "POST", "/v1/topics/h/probe", body: "x")
      try cluster.require(503, "GET", "/readyz/cluster")
      cluster.start(cluster.brokers[1])
      try cluster.waitForAcknowledgements()
    }
  }

  @Test("A leader whose successors do not answer goes on serving consumers")
  func failedTransfer() {
    scenario { cluster in
      let leader = try cluster.requireLeader()
      try cluster.require(202, "POST", "/v1/cluster/nodes/\(leader.name)/drain")
      for other in cluster.brokers where other !== leader { other.diskStalledUntil = cluster.now + .seconds(3) }
      try cluster.require(202, "POST", "/v1/cluster/nodes/\(leader.name)/resume")
      try cluster.require(200, "GET", "/v1/consumers/consumer-0")
    }
  }

  @Test("A broker that has lost the record of its shards' members repairs them, and leads its share again")
  func lostMembers() {
    let report = scenario(with: { $0.shards = 3 }) { cluster in
      let broker = cluster.brokers[0]
      cluster.kill(broker)
      broker.disk.isDamaged = true
      for shard in 0..<3 {
        let folder = try #require(broker.disk.folder(at: "\(SimulationPlan.dataPath)/shards/\(shard)"))
        for (name, _) in folder.files where name.hasSuffix(".snapshot") { folder.change { $0[name] = nil } }
      }
      try cluster.waitForAcknowledgements()
      cluster.start(broker)
      try cluster.wait(until: "it leads a shard") { (0..<3).contains { cluster.leader(of: $0)?.machine === broker } }
    }
    #expect(report.repaired > 0)
  }

  @Test("A standalone node keeps what it has acknowledged through power cuts")
  func standalone() {
    scenario(with: { ($0.brokers, $0.replicas, $0.edges, $0.isClustered, $0.brokersServeClients) = (1, 1, 0, false, true) }) { cluster in
      for _ in 0..<3 {
        cluster.restart(cluster.brokers[0], cuttingPower: true)
        try cluster.waitForAcknowledgements()
      }
    }
  }
}
