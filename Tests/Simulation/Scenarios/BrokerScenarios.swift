import Core
import Hosting
import Journal
import Raft
import Replica
import Testing

@testable import Disks
@testable import Simulator

@Suite("Brokers that come and go", .optimised)
struct BrokerScenarios {
  @Test("A power cut does not bring back the index of truncated entries", arguments: UInt64(1)...8)
  func deletedIndex(seed: UInt64) throws {
    let disk = SimulatedDisk(capacity: 1 << 20)
    let journal = JournalDisk(
      directory: try DirectoryHandle(path: "/", in: SimulatedFileSystem(disk: disk, operatorFiles: OperatorFiles())))
    try journal.perform(.replace(.index(Offset(1)), header: Bytes("entries"), body: Bytes()))
    try journal.directory.entries.sync()
    try journal.perform(.delete(.index(Offset(1))))
    var random = SeededGenerator(seed: seed)
    disk.restart(afterPowerLoss: true, &random)
    #expect(disk.root.files.isEmpty)
  }

  @Test("Saving the index of a segment takes no sync, because all commits would wait for it")
  func savedIndex() throws {
    let disk = SimulatedDisk(capacity: 1 << 20)
    let journal = JournalDisk(
      directory: try DirectoryHandle(path: "/", in: SimulatedFileSystem(disk: disk, operatorFiles: OperatorFiles())))
    try journal.perform(.replace(.index(Offset(1)), header: Bytes("entries"), body: Bytes()))
    #expect(disk.root.files.count == 1 && disk.syncCount == 0)
  }

  @Test("A new broker that is restarted while it copies never leads alone", arguments: [0, 20])
  func restartWhileCopying(milliseconds: Int) {
    scenario(with: { $0.payloadBytes = 10_000 }) { cluster in
      for number in 0..<100 {
        try cluster.require(
          200, "POST", "/v1/topics/h/\(number)", body: String(repeating: "x", count: cluster.plan.payloadBytes))
      }
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      let entries = cluster.ledger.shards[0].entries.count
      cluster.network.conditions.delayMicroseconds = 3000
      cluster.start(broker)
      try cluster.wait(until: "the broker has a replica") { broker.process?.checker.status(of: 0) != nil }
      try cluster.wait(.milliseconds(milliseconds))
      #expect(try #require(broker.process?.checker.status(of: 0)).raft.durable.value < entries)
      cluster.restart(broker)
      try cluster.waitUntilVoter(broker)
      #expect(try cluster.stored("h/#").count == 100)
    }
  }

  @Test("A new broker gets a snapshot even if sending it takes as long as several intervals between snapshots")
  func slowSnapshot() {
    scenario(with: {
      $0.shards = 1
      $0.publishers = 8
      $0.thinkMilliseconds = 10
      $0.sizes.snapshotEveryEntries = 5
    }) { cluster in
      try cluster.wait(until: "the state is large") { cluster.ledger.acknowledgedCount >= 1500 }
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.network.conditions.delayMicroseconds = 20_000
      cluster.start(broker)
      try cluster.waitUntilVoter(broker)
    }
  }

  @Test(
    "A broker that returns empty at a new address replaces its predecessor, whether that was killed or stopped",
    arguments: [true, false])
  func newAddress(isKilled: Bool) {
    scenario { cluster in
      let broker = try cluster.requireLeader()
      if isKilled { cluster.kill(broker, cuttingPower: true) } else { broker.process?.signal(.terminate) }
      try cluster.wait(until: "it has ended") { !broker.isUp }
      cluster.replaceDisk(of: broker, atNewAddress: true)
      cluster.start(broker)
      try cluster.waitUntilVoter(broker)
      try cluster.require(200, "GET", "/readyz/cluster")
      // The report of the successor can reach an edge before gossip has told it of the new member.
      try cluster.wait(.seconds(2))
      let status = try cluster.require(200, "GET", "/v1/cluster").text
      #expect(status.split(separator: "\"name\":\"\(broker.name)\"").count == 2, "\(status)")
    }
  }

  @Test(
    "A broker that loses its disk before gossip has said that it is in the cluster is replaced like any other",
    arguments: [true, false])
  func lostAtCreation(atNewAddress: Bool) {
    scenario(afterAcknowledgements: 0) { cluster in
      try cluster.wait(until: "the brokers have their identities") {
        cluster.brokers.allSatisfy { $0.disk.nodeID != nil }
      }
      // The broker with the lowest identity proposes the cluster.
      let brokers = cluster.brokers.sorted { $0.disk.nodeID! < $1.disk.nodeID! }
      let (founder, broker, witness) = (brokers[0], brokers[1], brokers[2])
      let undecided = broker.disk.nodeState?.formation
      try cluster.wait(until: "the broker agrees") { broker.disk.nodeState?.formation != undecided }
      // The broker does not hear the result, so it is not in the cluster yet when the witness meets it.
      cluster.network.partitions = [(0, [.init(from: founder.index, to: broker.index)])]
      try cluster.wait(until: "the witness is in the cluster") { witness.disk.clusterID != nil }
      let earlier = try #require(witness.process).logLines.count
      try cluster.wait(until: "the witness meets the broker") {
        witness.process?.logLines[earlier...].contains { $0.contains("\(broker.name) is up") } == true
      }
      try #require(broker.disk.clusterID == nil)
      cluster.network.partitions = []
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: atNewAddress)
      try cluster.waitForAcknowledgements()
      cluster.start(broker)
      try cluster.wait(until: broker, logs: "replaces \(broker.name)")
      try cluster.waitUntilVoter(broker)
      try cluster.require(200, "GET", "/readyz/cluster?wait=20")
    }
  }

  @Test(
    "An empty broker takes nothing from shards that need its old data, says so, and the old data repairs the cluster",
    arguments: [true, false])
  func emptiedTooEarly(atNewAddress: Bool) {
    scenario { cluster in
      let first = cluster.brokers[0]
      let second = cluster.brokers[1]
      let disk = second.disk
      let address = second.address
      cluster.kill(first)
      cluster.kill(second)
      cluster.replaceDisk(of: second, atNewAddress: atNewAddress)
      cluster.start(second)
      // At the address of its predecessor, the other one is empty too.
      if !atNewAddress {
        cluster.replaceDisk(of: first, atNewAddress: false)
        cluster.start(first)
      }
      try cluster.wait(until: second, logs: "have no majority without the old data of broker-")
      #expect(try cluster.ask(second, "GET", "/readyz").status == 503)
      try cluster.require(503, "GET", "/readyz/cluster")
      cluster.kill(second)
      second.disk = disk
      second.address = address
      cluster.start(second)
      cluster.start(first)
      try cluster.require(200, "GET", "/readyz/cluster")
    }
  }

  @Test("A broker that is told to leave just after another one has died stays as long as it is needed")
  func leaveAfterDeath() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let leaving = cluster.brokers[1]
      leaving.isLeaving = true
      cluster.kill(cluster.brokers[2])
      try cluster.require(202, "POST", "/v1/cluster/nodes/\(leaving.name)/leave?confirm=true")
      try cluster.wait(.seconds(15))
      try cluster.wait(until: "every shard has a leader", within: .seconds(5)) {
        (0..<4).allSatisfy { cluster.leader(of: $0) != nil }
      }
      try cluster.waitForAcknowledgements(within: .seconds(5))
      #expect(leaving.isUp)
      cluster.start(cluster.brokers[2])
      try cluster.wait(until: "it has left") { leaving.hasLeft }
      cluster.replaceDisk(of: leaving, atNewAddress: false)
      leaving.isHeld = false
    }
  }

  @Test("A cluster forms although the disk of its proposer fails while it saves the decision")
  func unsavedDecision() throws {
    var plan = SimulationPlan(scenario: 1)
    plan.brokers = 5
    plan.edges = 1
    plan.publishers = 1
    plan.subscribers = 1
    let cluster = SimulatedCluster(plan)
    func hasPromised(_ broker: SimulatedMachine) -> Bool {
      broker.disk.nodeState?.formation.isEmpty == false
    }
    cluster.network.conditions.delayMicroseconds = 3000
    try cluster.run {
      try cluster.wait(until: "a broker proposes") { cluster.brokers.contains(where: hasPromised) }
      let proposer = try #require(cluster.brokers.first(where: hasPromised))
      proposer.disk.singleFault = DiskFault(operation: .sync, cause: .inputOutput)
      try cluster.wait(until: "it has stopped") { !proposer.isUp }
      #expect(!cluster.brokers.contains { $0.process?.checker.hasStarted == true })
      try cluster.waitForAcknowledgements()
    }
  }

  @Test("An edge that reaches no broker is not ready, until one is back")
  func noBroker() {
    scenario(with: {
      $0.brokers = 1
      $0.replicas = 1
      $0.edges = 1
    }) { cluster in
      cluster.kill(cluster.brokers[0])
      #expect(try cluster.require(503, "GET", "/readyz").text.contains("cannot reach any broker"))
      cluster.start(cluster.brokers[0])
      try cluster.require(200, "GET", "/readyz")
    }
  }

  @Test("It is not safe to continue while the disk of a leader lacks what its followers have committed")
  func slowLeader() {
    scenario { cluster in
      let leader = try cluster.requireLeader()
      leader.diskStalledUntil = cluster.now + .seconds(4)
      try cluster.wait(until: "it is behind") {
        cluster.leader(of: 0).map { $0.status.raft.durable < $0.status.committed } == true
      }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(cluster.now >= leader.diskStalledUntil)
    }
  }

  @Test(
    "A node that is restarted after a failed sync loses nothing in a later power cut", arguments: [0, 70, 400, 1100])
  func restartAfterFailedSync(milliseconds: Int) {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let node = cluster.brokers[0]
      try cluster.wait(.milliseconds(milliseconds))
      node.disk.singleFault = DiskFault(operation: .sync, cause: .inputOutput)
      try cluster.wait(until: "a sync fails") { !node.disk.returnedErrors.isEmpty }
      cluster.restart(node)
      try cluster.waitForAcknowledgements()
      cluster.restart(node, cuttingPower: true)
    }
  }

  @Test("A node that stops in the middle of a write, and again while it recovers, finds no damage")
  func interruptedRecovery() {
    scenario(with: {
      $0.makeStandalone()
      $0.publishers = 4
      $0.subscribers = 1
      $0.thinkMilliseconds = 10
      $0.payloadBytes = 1000
    }) { cluster in
      let node = cluster.brokers[0]
      // A slow disk gets the writes of several shards at once, so they go through the write-ahead log.
      node.diskTimeTenths = 100
      for round in 0..<150 {
        try cluster.waitForAcknowledgements()
        for operations in [1 + round % 2, 8 + round % 13] {
          let stops = cluster.report.interruptedStarts
          node.disk.scheduleStop(after: operations, seed: UInt64(round))
          cluster.start(node)
          try cluster.wait(until: "the node stops") { cluster.report.interruptedStarts > stops }
        }
        cluster.start(node)
      }
    }
  }

  @Test(
    "A broker that is killed in its first start keeps its directory in a later power cut", arguments: casesToRun(0..<4))
  func killedFirstStart(operations: Int) {
    scenario { cluster in
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      broker.disk.scheduleStop(after: operations, seed: 1)
      cluster.start(broker)
      try cluster.waitUntilVoter(broker)
      let identity = broker.disk.nodeID
      for _ in 0..<3 { cluster.restart(broker, cuttingPower: true) }
      #expect(broker.disk.nodeID == identity)
    }
  }

  @Test("A replica whose creation has failed is created again, and does not look damaged after a power cut")
  func failedCreation() {
    scenario { cluster in
      let broker = cluster.brokers[2]
      cluster.kill(broker)
      // The new broker must get a replica before its probe has found that the disk fails.
      try cluster.wait(.seconds(10))
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.start(broker)
      try cluster.wait(until: broker, logs: "The node accepts clients")
      broker.disk.onOperation = { [disk = broker.disk] operation, _, _ in
        guard operation == .makeDirectory else { return }
        disk.singleFault = DiskFault(operation: .sync, cause: .inputOutput)
        disk.onOperation = nil
      }
      try cluster.wait(until: broker, logs: "cannot create or delete its replica")
      try cluster.wait(.seconds(1))
      cluster.restart(broker, cuttingPower: true)
      try cluster.waitUntilVoter(broker)
    }
  }

  @Test("A full disk accepts messages again when it has just enough space, and nothing more can be deleted")
  func justEnoughSpace() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let disk = cluster.brokers[0].disk
      disk.foreignBytes = disk.freeBytes
      try cluster.require(507, "POST", "/v1/topics/h/probe", body: "x")
      disk.foreignBytes -= 34 << 20
      try cluster.wait(.seconds(5))
      #expect(try cluster.ask(cluster.brokers[0], "POST", "/v1/topics/h/probe", body: "x").status == 507)
      try cluster.waitForAcknowledgements(within: .seconds(15))
    }
  }

  @Test(
    "Two of five brokers that restart alone do not use their wrong clocks",
    arguments: [3_600_000, 21_600_000] as [Int64])
  func wrongClocksStartFirst(secondError: Int64) {
    scenario(with: {
      $0.brokers = 5
      $0.shards = 1
    }) { cluster in
      let pair = cluster.replicas(of: 0).prefix(2).map(\.machine)
      for machine in cluster.machines { cluster.kill(machine, cuttingPower: true) }
      pair[0].clockError = 3_600_000
      pair[1].clockError = secondError
      for broker in pair { cluster.start(broker) }
      try cluster.wait(.seconds(10))
      #expect(cluster.leader(of: 0) == nil)
      for machine in cluster.machines { cluster.start(machine) }
      try cluster.waitForAcknowledgements()
    }
  }

  @Test(
    "Reports that have waited for a paused node are not taken for clocks that jumped back",
    arguments: casesToRun([10, 70]))
  func lateReports(seconds: Int) {
    scenario { cluster in
      for machine in cluster.machines {
        cluster.pause(machine, for: .seconds(seconds))
        try cluster.wait(.seconds(seconds + 5))
        try cluster.waitForAcknowledgements()
      }
    }
  }

  @Test("A node whose machine was suspended continues with the correct time")
  func suspendedMachine() {
    scenario { cluster in
      for machine in cluster.machines {
        cluster.pause(machine, for: .seconds(20))
        machine.suspendedTime = .seconds(20)
        try cluster.wait(.seconds(30))
        try cluster.waitForAcknowledgements()
      }
    }
  }

  @Test(
    "A message that is published after the machines have slept lives for its whole retention",
    arguments: [(MachineSleep(), 3), (MachineSleep(restartsBrokers: true), 1), (MachineSleep(isReported: true), 1)])
  func sleptMachines(sleep: MachineSleep, brokers: Int) {
    scenario(with: { plan in
      if brokers == 1 { plan.makeStandalone() }
      (plan.shards, plan.eventLoops, plan.sleep) = (1, 1, sleep)
    }) { _ in }
  }

  @Test("A standalone node ignores a wrong clock for some seconds, and adopts one that stays changed after a minute")
  func standaloneClock() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let node = cluster.brokers[0]
      func publish() throws -> String {
        try cluster.ask(
          node, "PUT", "/v1/topics/h/value", headers: ["Idempotency-Key: one", "Tidings-TTL: 30m"], body: "1"
        ).text
      }
      func complaint() throws -> String { try cluster.ask(node, "GET", "/v1/cluster").text }
      #expect(try !publish().contains("\"duplicate\":true"))
      for (error, expected) in [(3_600_000 as Int64, "60 min ahead"), (-3_600_000, "60 min back")] {
        node.clockError = error
        try cluster.wait(.seconds(5))
        #expect(try complaint().contains(expected))
        #expect(try cluster.ask(node, "GET", "/v1/topics/h/value").text == "1")
        node.clockError = 0
        try cluster.wait(.seconds(5))
        #expect(try !complaint().contains(expected))
      }
      #expect(try publish().contains("\"duplicate\":true"))
      // The other clients' messages must not expire early, so this change is small.
      node.clockError = 90_000
      try cluster.wait(.seconds(55))
      #expect(try complaint().contains(" ahead"))
      try cluster.wait(.seconds(15))
      #expect(try !complaint().contains(" ahead"))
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
      try cluster.waitUntilVoter(broker)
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

  @Test("A node that starts with a clock that is a day ahead skips no message with a time to live")
  func startsAhead() {
    scenario(with: {
      $0.edges = 0
      $0.brokersServeClients = true
      $0.subscribers = 0
    }) { cluster in
      let node = cluster.brokers[2]
      try cluster.require(200, "POST", "/v1/topics/h/timed", headers: ["Tidings-TTL: 1h"], body: "still valid")
      try cluster.waitForAcknowledgements()
      cluster.separate([node], from: cluster.machines, for: .seconds(10))
      node.clockError = 86_400_000
      cluster.restart(node)
      try cluster.wait(.seconds(3))
      #expect(try cluster.ask(node, "GET", "/v1/events?topic=h/timed&since=earliest").text.contains("still valid"))
    }
  }

  @Test("The others copy the shards of a broker that stays away, and it gets replicas again when it returns")
  func staysAway() {
    scenario(with: {
      $0.brokers = 4
      $0.replaceAfterSeconds = 5
    }) { cluster in
      let broker = try cluster.requireLeader()
      let node = try #require(broker.disk.nodeID)
      cluster.kill(broker)
      try cluster.wait(until: "shard 0 has other members") {
        cluster.leader(of: 0)?.status.raft.membership.contains(node) == false
      }
      cluster.start(broker)
      try cluster.wait(until: "it votes again") {
        (0..<2).contains { cluster.leader(of: $0)?.status.raft.membership.isVoter(node) == true }
      }
    }
  }

  @Test("Publishing continues within three seconds after a leader is cut off")
  func leaderCutOff() {
    scenario { cluster in
      let leader = try cluster.requireLeader()
      cluster.separate([leader], from: cluster.machines, for: .seconds(15))
      try cluster.wait(until: "another broker leads", within: .seconds(3)) {
        cluster.leader(of: 0).map { $0.machine !== leader } ?? false
      }
      try cluster.waitForAcknowledgements(within: .seconds(10))
    }
  }

  @Test("Without a majority, nothing is acknowledged and the cluster says so, until a broker is back")
  func noMajority() {
    scenario { cluster in
      for broker in cluster.brokers[1...] { cluster.kill(broker) }
      try cluster.require(503, "POST", "/v1/topics/h/probe", body: "x")
      try cluster.require(503, "GET", "/readyz/cluster")
      try cluster.wait(
        until: cluster.brokers[0], logs: "publishing is stopped: too few brokers answer; start broker-2 or broker-3")
      cluster.start(cluster.brokers[1])
      try cluster.wait(until: cluster.brokers[0], logs: "majority-again")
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
    scenario(with: { $0.makeStandalone() }) { cluster in
      for _ in 0..<3 {
        cluster.restart(cluster.brokers[0], cuttingPower: true)
        try cluster.waitForAcknowledgements()
      }
    }
  }
}
