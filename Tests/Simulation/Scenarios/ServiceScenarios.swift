import Core
import Raft
import Replica
import Testing

@testable import Simulator

/// In each of these, the simulator also requires that clients are served in time and that the status of every node is
/// true.
@Suite("Staying in service", .optimised)
struct ServiceScenarios {
  @Test(
    "A fault that stays on the broker that leads shard 0 stops nobody, and the status names it",
    arguments: casesToRun(LastingFault.allCases))
  func lastingFault(kind: LastingFault) {
    scenario(with: { $0.shards = 4 }) { cluster in
      try cluster.requireService(during: LastingFaults(kinds: [kind]), on: [cluster.requireLeader()])
    }
  }

  @Test("A broker whose publishes time out says so, although a confirmation gets through now and then")
  func luckyConfirmations() {
    scenario(with: { $0.shards = 1 }) { cluster in
      try cluster.requireService(
        during: LastingFaults(kinds: [.narrowLinks, .hungDisk]), on: [cluster.requireLeader()])
    }
  }

  @Test("Seeds can draw every fault that stays")
  func allLastingFaultsAreDrawn() {
    #expect(Set(FaultKind.allCases.flatMap(\.lastingForms)) == Set(LastingFault.allCases))
  }

  @Test("Any file operation that keeps failing on a leader stops nobody", arguments: casesToRun(DiskFault.all))
  func failingOperation(fault: DiskFault) {
    scenario { cluster in
      let faults = LastingFaults(kinds: [.failingOperations], diskFault: fault)
      try cluster.requireService(during: faults, on: [cluster.requireLeader()])
    }
  }

  @Test("A broker that has no space for one shard is not made the leader of another, although its disk looks empty")
  func noSpaceForNewFiles() {
    scenario(with: { $0.shards = 3 }) { cluster in
      for publisher in cluster.publishers { publisher.isStopped = true }
      func led(by broker: SimulatedMachine) -> [Int] {
        cluster.shards.filter { cluster.leader(of: $0)?.machine === broker }
      }
      try cluster.wait(until: "each broker leads a shard") { cluster.brokers.allSatisfy { led(by: $0).count == 1 } }
      let broker = try cluster.requireLeader(ofTopic: "B/big")
      broker.disk.faults = [DiskFault(operation: .create, cause: .noSpace)]
      try cluster.retry(until: "the broker has handed its shard over") {
        _ = try cluster.ask(broker, "POST", "/v1/topics/B/big", body: String(repeating: "x", count: 4000))
        return led(by: broker).isEmpty
      }
      for _ in 0..<60 {
        try cluster.wait(.milliseconds(500))
        try #require(led(by: broker) == [])
      }
      broker.disk.faults = []
      try cluster.wait(until: "the broker leads a shard again") { led(by: broker).count == 1 }
    }
  }

  @Test(
    "A standalone node that cannot write says that publishing is stopped",
    arguments: casesToRun(DiskFault.all.filter(\.stopsAllWrites)))
  func standaloneFailing(fault: DiskFault) {
    scenario(with: { $0.makeStandalone() }) { cluster in
      try cluster.requireService(during: LastingFaults(kinds: [.failingMajority], diskFault: fault))
    }
  }

  @Test("Without any client, the status notices that nothing commits, although no report has a reason")
  func noEvidence() {
    scenario(with: {
      $0.makeStandalone()
      $0.shards = 1
      $0.consumers = 0
    }) { cluster in
      for publisher in cluster.publishers { publisher.isStopped = true }
      try cluster.wait(.seconds(2))
      let node = cluster.brokers[0]
      let committed = try #require(cluster.leader(of: 0)).status.committed.value
      try cluster.wait(.seconds(20))
      #expect(try cluster.ask(node, "GET", "/v1/cluster").text.contains(#""publishing":"ok""#))
      // The timer of an earlier client can still append an entry. Entries as evidence would be ten.
      #expect(try #require(cluster.leader(of: 0)).status.committed.value <= committed + 2, "no entries")
      // The probe's syncs are so slow that the node waits long before it blames the disk.
      node.syncTime = .seconds(1)
      try cluster.wait(.seconds(10))
      let writer = try #require(node.process?.threads.first { $0.name == "journal" })
      writer.isStuck = true
      try cluster.retry(until: "the status says so", within: .seconds(10)) {
        try cluster.ask(node, "GET", "/v1/cluster").text.contains("no commit was confirmed")
      }
      writer.isStuck = false
      node.syncTime = .zero
      try cluster.waitForStatus(#""publishing":"ok""#)
    }
  }

  @Test("A node says when it cannot check its data directory")
  func failedStateCheck() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      cluster.brokers[0].disk.faults = [DiskFault(operation: .list, cause: .inputOutput)]
      try cluster.wait(until: cluster.brokers[0], logs: "cannot check its data directory")
    }
  }

  @Test("A node is not alive while any thread is stuck that does not wait for other servers")
  func stuckThreads() {
    scenario(with: {
      $0.makeStandalone()
      $0.eventLoops = 2
    }) { cluster in
      let node = cluster.brokers[0]
      for thread in node.process?.threads ?? [] where thread.name != "resolver" {
        thread.isStuck = true
        try cluster.wait(.seconds(12))
        if ["journal-folders", "journal-splits"].contains(thread.name) {
          #expect(try cluster.ask(node, "GET", "/healthz").status == 200)
          try cluster.wait(.seconds(115))
        }
        // A stuck event loop answers none of the requests that it gets.
        var answers: [Int] = []
        for _ in 0..<12 {
          cluster.request("GET", "/healthz", to: node) { if let status = $0?.status { answers.append(status) } }
        }
        try cluster.wait(.seconds(1))
        #expect(Set(answers) == [503], "\(thread.name)")
        thread.isStuck = false
        try cluster.wait(.seconds(3))
        #expect(try cluster.ask(node, "GET", "/healthz").status == 200)
      }
    }
  }

  @Test("Fewer replicas cost the full ones, not the good ones")
  func fewerReplicas() {
    scenario(with: {
      $0.brokers = 5
      $0.replicas = 5
    }) { cluster in
      let full = Array(cluster.brokers.prefix(2))
      for broker in full { broker.disk.foreignBytes += broker.disk.freeBytes }
      try cluster.waitForStatus("\(full[1].name) (its disk is full)")
      try cluster.require(200, "POST", "/v1/settings?confirm=true", body: #"{"replicas":3}"#)
      try cluster.wait(until: "the full brokers have no replicas") { full.allSatisfy(\.disk.shardFolders.isEmpty) }
      try cluster.waitForAcknowledgements(within: .seconds(3))
    }
  }

  @Test("A replica that stays failed is replaced, and not on a spare whose disk is full")
  func failedReplicaIsReplaced() {
    scenario(with: {
      $0.brokers = 5
      $0.shards = 1
      $0.replaceAfterSeconds = 10
    }) { cluster in
      let spares = cluster.brokers.filter(\.disk.shardFolders.isEmpty).sorted { $0.disk.nodeID! < $1.disk.nodeID! }
      spares[0].disk.foreignBytes += spares[0].disk.freeBytes
      // The probe takes no space for no failure, so the broker as a whole still counts as working.
      let failed = try cluster.requireLeader()
      failed.disk.faults = [DiskFault(operation: .sync, cause: .noSpace)]
      try cluster.waitUntilVoter(spares[1])
      try cluster.wait(until: "the failed replica has lost its vote") {
        cluster.leader(of: 0)?.status.raft.membership.contains(failed.disk.nodeID!) == false
      }
      #expect(spares[0].disk.shardFolders.isEmpty)
    }
  }

  @Test("The status names stopped brokers as the reason why publishing is stopped")
  func stoppedBrokers() {
    scenario { cluster in
      for broker in cluster.brokers.suffix(2) { try cluster.stop(broker) }
      try cluster.waitForStatus("start broker-2 or broker-3")
      let status = try cluster.ask(cluster.edges[0], "GET", "/v1/cluster").text
      #expect(status.contains("broker-2 is stopped") && status.contains(#""state":"stopped""#))
    }
  }

  @Test("A broker that restarts while the resolver hangs finds the others, and blames DNS")
  func hangingResolver() {
    scenario { cluster in
      let broker = cluster.brokers[0]
      try cluster.wait(.seconds(2))
      try cluster.stop(broker)
      cluster.start(broker)
      try cluster.wait(until: "it has a resolver") {
        broker.process?.threads.contains { $0.name == "resolver" } == true
      }
      broker.process?.threads.first { $0.name == "resolver" }?.isStuck = true
      try cluster.wait(until: broker, logs: "DNS does not answer")
      try cluster.require(200, "GET", "/readyz/cluster")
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

  @Test(
    "Elections end on slow disks, whatever the number of shards",
    arguments: casesToRun([(16, 150), (64, 40), (2, 900)]))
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
      func folders() -> Int { broker.disk.shardFolders.count }
      #expect(folders() == 3)
      broker.disk.faults = [DiskFault(cause: .noDescriptors)]
      try cluster.wait(until: "its replicas have moved") {
        (0..<4).allSatisfy { broker.process?.checker.status(of: $0) == nil }
      }
      try cluster.wait(.seconds(1))
      #expect(folders() == 3)
      broker.disk.faults = []
      // The broker is fit again, so it can get a new replica before the last old one is deleted.
      try cluster.wait(until: "their files are gone") {
        folders() == (0..<4).count { broker.process?.checker.status(of: $0) != nil }
      }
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

  @Test("A broker whose replicas have failed gets no shards back until its disk has worked for a while")
  func probationAfterFailure() {
    scenario(with: {
      $0.shards = 3
      $0.publishers = 1
    }) { cluster in
      try cluster.require(200, "GET", "/readyz/cluster")
      let broker = try cluster.requireLeader()
      func othersLead() -> Bool { (0..<3).allSatisfy { cluster.leader(of: $0).map { $0.machine !== broker } == true } }
      // The probe does not take this for a failure.
      broker.disk.faults = [DiskFault(operation: .sync, cause: .noSpace)]
      try cluster.wait(until: "others lead") { othersLead() }
      broker.disk.faults = []
      try cluster.wait(.seconds(40))
      #expect(othersLead())
      try cluster.wait(until: "it leads again", within: .seconds(60)) { !othersLead() }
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
