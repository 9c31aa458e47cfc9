import Core
import Raft
import Replica
import Testing

@testable import World

/// In each of these, the simulator also requires that clients are served in time and that the status of every node is
/// true.
@Suite("Staying in service")
struct ServiceScenarios {
  @Test(
    "A fault that stays on the broker that leads shard 0 stops nobody, and the status names it",
    arguments: LastingFault.allCases)
  func lastingFault(kind: LastingFault) {
    scenario(with: { $0.shards = 4 }) { cluster in
      try cluster.requireService(during: LastingFaults(kinds: [kind]), on: [cluster.requireLeader()])
    }
  }

  @Test(
    "A leader that cannot do its work hands over within six seconds, and logs why",
    arguments: [LastingFault.hungDisk, .cutFromEdges])
  func handOver(kind: LastingFault) {
    scenario { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let leader = try cluster.requireLeader()
      if kind == .hungDisk {
        leader.isDiskHung = true
      } else {
        cluster.separate([leader], from: cluster.edges, for: .seconds(60))
      }
      try cluster.wait(until: "others lead", within: .seconds(6)) {
        (0..<cluster.plan.shards).allSatisfy { cluster.leader(of: $0).map { $0.machine !== leader } == true }
      }
      try cluster.wait(
        until: leader, logs: kind == .hungDisk ? "because the disk of \(leader.name) hangs" : "because edge-")
    }
  }

  @Test("Elections end on slow disks, whatever the number of shards", arguments: [(16, 150), (64, 40), (2, 900)])
  func slowElections(shards: Int, syncMilliseconds: Int) {
    scenario(with: {
      $0.shards = shards
      $0.sizes.makeRoomForSlowDisks()
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      for broker in cluster.brokers { broker.syncTime = .milliseconds(syncMilliseconds) }
      cluster.kill(try cluster.requireLeader())
      // Among so many elections, some have a split vote or two.
      try cluster.wait(until: "every shard has a leader", within: .milliseconds(3000 + 12 * syncMilliseconds)) {
        (0..<shards).allSatisfy { cluster.leader(of: $0) != nil }
      }
    }
  }

  @Test("Replicas are created and deleted on slow disks, and no event loop waits for that")
  func movingReplicas() {
    scenario(with: {
      $0.brokers = 4
      $0.shards = 4
      $0.replaceAfterSeconds = 5
      $0.sizes.makeRoomForSlowDisks()
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let absent = cluster.brokers[3]
      let node = try #require(absent.disk.nodeID)
      let others = cluster.brokers.filter { $0 !== absent }
      let syncs = others.map(\.syncsOfEventLoops)
      for broker in others { broker.syncTime = .milliseconds(150) }
      cluster.kill(absent)
      try cluster.wait(until: "all shards have other members") {
        (0..<4).allSatisfy { cluster.leader(of: $0)?.status.raft.membership.contains(node) == false }
      }
      cluster.start(absent)
      try cluster.wait(until: "another broker has deleted a replica") {
        others.contains { broker in (0..<4).contains { broker.process?.checker.status(of: $0) == nil } }
      }
      try cluster.wait(.seconds(2))
      #expect(others.map(\.syncsOfEventLoops) == syncs)
    }
  }

  @Test("A replica that cannot be deleted for lack of file descriptors is deleted later")
  func failedDeletion() {
    scenario(with: {
      $0.brokers = 4
      $0.shards = 4
      $0.replaceAfterSeconds = 5
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let broker = cluster.brokers[3]
      func folders() -> Int { broker.disk.folder(at: "\(SimulationPlan.dataPath)/shards")?.entries.count ?? -1 }
      #expect(folders() == 3)
      broker.disk.lacksDescriptors = true
      try cluster.wait(until: "its replicas have moved") {
        (0..<4).allSatisfy { broker.process?.checker.status(of: $0) == nil }
      }
      try cluster.wait(.seconds(1))
      #expect(folders() == 3)
      broker.disk.lacksDescriptors = false
      try cluster.wait(until: "their files are gone") { folders() == 0 }
    }
  }

  @Test("A disk that hangs again and again costs fewer and fewer elections")
  func flappingDisk() {
    scenario(with: {
      $0.shards = 3
      $0.publishers = 1
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let broker = try cluster.requireLeader()
      var handOvers = 0
      for _ in 0..<6 {
        if (0..<3).contains(where: { cluster.leader(of: $0)?.machine === broker }) { handOvers += 1 }
        broker.isDiskHung = true
        try cluster.wait(.seconds(7))
        broker.isDiskHung = false
        try cluster.wait(.seconds(15))
      }
      #expect(handOvers == 2)
    }
  }

  @Test("A standalone node whose disk hangs says that publishing is stopped")
  func standalone() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      try cluster.requireService(during: LastingFaults(kinds: [.hungMajority]))
    }
  }

  @Test("A cluster with one replica is never called safe")
  func oneReplica() {
    scenario(with: { $0.replicas = 1 }) { cluster in
      let answer = try cluster.require(200, "GET", "/readyz/cluster")
      #expect(answer.text.contains("publishing stops while a broker is stopped"))
    }
  }
}
