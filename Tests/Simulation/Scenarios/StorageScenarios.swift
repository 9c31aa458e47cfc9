import Core
import Disks
import Journal
import Raft
import Replica
import Testing

@testable import Simulator

@Suite("Disks that fail for a while, and damage to old files", .optimised)
struct StorageScenarios {
  /// One shard that is idle after the script has filled it. Its files are not checked again, unless the scenario says
  /// so.
  private func quietShard(_ plan: inout SimulationPlan) {
    plan.shards = 1
    plan.edges = min(plan.edges, 1)
    plan.publishers = 1
    plan.subscribers = 1
    plan.sizes.snapshotEveryEntries = 50
    plan.sizes.checkPause = .seconds(3600)
  }

  private func checkedShard(_ plan: inout SimulationPlan) {
    quietShard(&plan)
    plan.sizes.checkPause = .seconds(5)
  }

  @Test(
    "A shortage of descriptors on all brokers is reported, damages nothing, and ends without a restart",
    arguments: [true, false])
  func shortage(isStandalone: Bool) {
    scenario(with: {
      if isStandalone { $0.makeStandalone() }
      quietShard(&$0)
      $0.payloadBytes = 2000
      $0.thinkMilliseconds = 100
    }) { cluster in
      try cluster.fillSegments()
      let processes = cluster.brokers.map(\.process)
      for broker in cluster.brokers { broker.disk.faults = [DiskFault(cause: .noDescriptors)] }
      // Each broker begins its segments at its own offsets. Once a majority has paused, nothing more is committed, so the
      // last broker may never need a new file.
      try cluster.wait(until: "a majority of the brokers reports the shortage") {
        let reporting = cluster.brokers.filter { broker in
          broker.process?.logLines.contains { $0.contains("Disk writes are paused") } == true
        }
        return reporting.count > cluster.brokers.count / 2
      }
      cluster.request("GET", "/v1/events?topic=h/%23&since=earliest", to: cluster.machines[cluster.machines.count - 1])
      { _ in }
      try cluster.wait(.seconds(5))
      for broker in cluster.brokers { broker.disk.faults = [] }
      try cluster.waitForAcknowledgements(within: .seconds(5))
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
      for (broker, process) in zip(cluster.brokers, processes) { #expect(broker.process === process) }
    }
  }

  @Test("Reads that fail for a while are repeated slowly, and are no damage")
  func failingReads() {
    scenario(with: {
      $0.makeStandalone()
      quietShard(&$0)
    }) { cluster in
      let node = cluster.brokers[0]
      try cluster.fillSegments()
      let before = try cluster.metric("tidings_journal_disk_reads_total", of: node)
      node.disk.faults = [DiskFault(operation: .read, cause: .inputOutput)]
      #expect(try cluster.ask(node, "GET", "/v1/events?topic=h/%23&since=earliest").status == 503)
      try cluster.wait(until: node, logs: "cannot be read at the moment")
      // The subscriber may be reading too. Without a back-off, there would be many thousands.
      #expect(try cluster.metric("tidings_journal_disk_reads_total", of: node) - before < 100)
      node.disk.faults = []
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
    }
  }

  @Test("Reads that fail now and then on all brokers are no damage", arguments: casesToRun([15, 40, 70]))
  func unreliableReads(percent: Int) {
    scenario(with: checkedShard) { cluster in
      try cluster.fillSegments()
      for broker in cluster.brokers {
        broker.disk.faults = [DiskFault(operation: .read, cause: .inputOutput, percent: percent)]
      }
      try cluster.wait(.seconds(30))
      for broker in cluster.brokers { broker.disk.faults = [] }
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(cluster.report.damageFound == 0)
    }
  }

  @Test("A file that stays unreadable is damage, until it can be read again")
  func badSector() {
    scenario(with: {
      $0.makeStandalone()
      checkedShard(&$0)
      // They would get the errors that this scenario is about.
      $0.subscribers = 0
      $0.consumers = 0
    }) { cluster in
      let node = cluster.brokers[0]
      try cluster.fillSegments()
      node.disk.failReads(of: JournalFileName.segment(Offset(1)).text)
      try cluster.waitForStatus("although other files can be read")
      #expect(try cluster.metric("tidings_shard_damaged", of: node) == 1)
      node.disk.onOperation = nil
      try cluster.waitForStatus("\"healthy\"")
    }
  }

  @Test("While a standalone node cannot read a shard at its start, readers are told to come back, as publishers are")
  func failingReadsAtStart() {
    scenario(with: {
      $0.makeStandalone()
      quietShard(&$0)
    }) { cluster in
      let node = cluster.brokers[0]
      try cluster.fillSegments()
      try cluster.stop(node)
      node.disk.failReads(of: JournalFileName.hardState.text)
      cluster.start(node)
      try cluster.wait(until: node, logs: "cannot be read, so this node serves only its other shards")
      for path in ["events?topic=h/%23&since=earliest", "events?topic=h/1", "history?topic=h/1", "topics/h/1"] {
        #expect(try cluster.ask(node, "GET", "/v1/" + path).status == 503, "\(path)")
      }
      #expect(try cluster.ask(node, "POST", "/v1/topics/other", body: "1").status == 503)
      node.disk.onOperation = nil
      try cluster.waitForStatus("\"healthy\"")
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
    }
  }

  @Test("A broker that cannot read a file at its start sets the shard aside after a minute, and copies it")
  func badSectorAtStart() {
    scenario(with: quietShard) { cluster in
      let broker = cluster.brokers[0]
      try cluster.fillSegments()
      cluster.kill(broker)
      // Otherwise the replay of the write-ahead log would need the file.
      cluster.start(broker)
      try cluster.wait(.seconds(5))
      try cluster.stop(broker)
      broker.disk.failReads(of: JournalFileName.hardState.text)
      cluster.start(broker)
      try cluster.wait(until: "the folder is set aside") { broker.disk.shardFolders.contains("0.set-aside-1") }
      broker.disk.onOperation = nil
      try cluster.wait(until: broker, logs: "is complete again")
    }
  }

  @Test(
    "After a second of failing syncs everywhere, publishing is back within ten seconds, and a power cut loses nothing",
    arguments: casesToRun([true, false]), [DiskFault.Cause.inputOutput, .noSpace])
  func failingSyncs(isStandalone: Bool, cause: DiskFault.Cause) {
    scenario(with: {
      if isStandalone { $0.makeStandalone() }
      $0.thinkMilliseconds = 20
    }) { cluster in
      for _ in 0..<4 {
        let processes = cluster.brokers.map(\.process)
        for broker in cluster.brokers { broker.disk.faults = [DiskFault(operation: .sync, cause: cause)] }
        try cluster.wait(.seconds(1))
        for broker in cluster.brokers { broker.disk.faults = [] }
        try cluster.waitForAcknowledgements(within: .seconds(10))
        for (broker, process) in zip(cluster.brokers, processes) { #expect(broker.process === process) }
        for broker in cluster.brokers { cluster.restart(broker, cuttingPower: true) }
        try cluster.waitForAcknowledgements()
      }
    }
  }

  @Test("A shard's folder that is deleted while its idle broker runs is noticed, and copied again")
  func deletedFolder() {
    scenario(with: quietShard) { cluster in
      try cluster.fillSegments()
      try cluster.stopPublishers()
      let leader = try cluster.requireLeader()
      let follower = try #require(cluster.brokers.first { $0 !== leader })
      follower.disk.isDamaged = true
      follower.disk.folder(at: "\(SimulationPlan.dataPath)/shards")?.change { $0["0"] = nil }
      try cluster.wait(until: "the broker notices it", within: .seconds(5)) {
        follower.process?.checker.status(of: 0)?.condition != .ok
      }
      try cluster.wait(until: follower, logs: "is complete again")
    }
  }

  @Test(
    "A broker whose state has forgotten a shard sets its folder aside, and does not vote for a replica that is behind")
  func forgottenShard() {
    scenario(with: { $0.shards = 1 }) { cluster in
      let (first, forgetful, lagging) = (cluster.brokers[0], cluster.brokers[1], cluster.brokers[2])
      let before = forgetful.disk.copy()
      try cluster.split(to: 2)
      try cluster.stop(lagging)
      try cluster.wait(.seconds(5))
      for broker in [first, forgetful] { try cluster.stop(broker) }
      forgetful.disk.isDamaged = true
      forgetful.disk.folder(at: SimulationPlan.dataPath)?.change { entries in
        for name in DataDirectory.stateNames {
          entries[name] = before.folder(at: SimulationPlan.dataPath)?.entries[name]
        }
      }
      for broker in [forgetful, lagging] { cluster.start(broker) }
      try cluster.wait(.seconds(20))
      #expect(cluster.leader(of: 1) == nil)
      #expect(forgetful.disk.shardFolders.contains("1.set-aside-1"))
      cluster.start(first)
      try cluster.wait(until: forgetful, logs: "is complete again")
      try cluster.waitForStatus("\(forgetful.name) has set aside the folder shards/1.set-aside-1")
    }
  }

  @Test("A damaged copy of the state is written again while the node runs")
  func damagedStateCopy() {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let node = cluster.brokers[0]
      let folder = try #require(node.disk.folder(at: SimulationPlan.dataPath))
      for name in DataDirectory.stateNames {
        #expect(FileDamage.flippedBit.apply(to: name, in: folder, older: nil, &cluster.random))
        try cluster.wait(until: node, logs: "\(name) is damaged")
      }
    }
  }

  @Test("A deleted old segment of the leader is read from another broker, and repaired")
  func deletedSegment() {
    scenario(with: quietShard) { cluster in
      try cluster.fillSegments()
      let leader = try cluster.requireLeader()
      let name = try cluster.damageFile(".log", of: leader, byDeleting: true)
      let start = cluster.now
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
      #expect(cluster.now - start < .seconds(2))
      try cluster.wait(until: leader, logs: name)
      try cluster.wait(until: leader, logs: "is complete again")
    }
  }

  @Test("Damage that nobody reads is found and repaired", arguments: [".log", ".snapshot"], casesToRun([true, false]))
  func unreadDamage(suffix: String, isDeleted: Bool) {
    scenario(with: checkedShard) { cluster in
      try cluster.fillSegments()
      try cluster.stopPublishers()
      let leader = try cluster.requireLeader()
      let follower = try #require(cluster.brokers.first { $0 !== leader })
      let name = try cluster.damageFile(suffix, of: follower, byDeleting: isDeleted)
      try cluster.wait(until: follower, logs: name)
      try cluster.wait(until: follower, logs: suffix == ".log" ? "is complete again" : "has replaced the damaged one")
      try cluster.wait(.seconds(12))
      #expect(cluster.report.damageFound == 1)
      #expect(try cluster.metric("tidings_shard_check_age_seconds", of: follower) < 10)
    }
  }

  @Test("The leader of an idle shard replaces its damaged snapshot when a new broker needs it")
  func damagedSnapshot() {
    scenario(with: quietShard) { cluster in
      try cluster.fillSegments()
      try cluster.stopPublishers()
      try cluster.publishUntilNewSnapshots()
      for broker in cluster.brokers.prefix(2) { try cluster.damageFile(".snapshot", of: broker, byDeleting: false) }
      try cluster.replace(cluster.brokers[2])
      #expect(cluster.report.damageFound > 0)
    }
  }

  @Test(
    "A leader that finds damage while a new broker copies keeps the shard in service, and is repaired afterwards",
    arguments: [0, 1])
  func damageWhileCopying(segment: Int) {
    scenario(with: quietShard) { cluster in
      try cluster.fillSegments()
      let leader = try cluster.requireLeader()
      let name = try cluster.damageFile(".log", of: leader, byDeleting: false, skipping: segment)
      let other = try #require(cluster.brokers.first { $0 !== leader })
      cluster.kill(other)
      cluster.replaceDisk(of: other, atNewAddress: false)
      cluster.start(other)
      try cluster.wait(until: leader, logs: name)
      try cluster.waitForAcknowledgements(within: .seconds(3))
      try cluster.waitUntilVoter(other)
      try cluster.wait(until: leader, logs: "is complete again")
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
    }
  }

  @Test("A damaged replica of a quiet shard keeps its vote while the disk of another follower hangs")
  func damageWhileDiskHangs() {
    scenario(with: checkedShard) { cluster in
      try cluster.fillSegments()
      try cluster.stopPublishers()
      try cluster.wait(.seconds(3))
      let leader = try cluster.requireLeader()
      let followers = cluster.brokers.filter { $0 !== leader }
      followers[0].isDiskHung = true
      try cluster.wait(until: followers[1], logs: cluster.damageFile(".log", of: followers[1], byDeleting: false))
      try cluster.wait(.seconds(8))
      #expect(try cluster.ask(cluster.edges[0], "POST", "/v1/topics/h/later", body: "x").status == 200)
    }
  }

  @Test("A damaged replica keeps its vote while another broker is down, and the cluster is not called safe")
  func damageWhileBrokerIsDown() {
    scenario(with: checkedShard) { cluster in
      try cluster.fillSegments()
      let damaged = cluster.brokers[0]
      let absent = cluster.brokers[1]
      cluster.kill(absent)
      try cluster.wait(until: damaged, logs: cluster.damageFile(".log", of: damaged, byDeleting: false))
      try cluster.wait(.seconds(10))
      try cluster.waitForAcknowledgements(within: .seconds(3))
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
      #expect(try cluster.metric("tidings_shard_damaged", of: damaged) == 1)
      cluster.start(absent)
      try cluster.require(200, "GET", "/readyz/cluster")
      #expect(damaged.process?.logLines.contains { $0.contains("is complete again") } == true)
    }
  }
}

extension SimulatedCluster {
  fileprivate static let filledMessages = 160

  /// Publishes enough for several segments and snapshots, and waits until the write-ahead logs no longer have it.
  fileprivate func fillSegments() throws {
    for round in 0..<Self.filledMessages / 8 {
      try publish((0..<8).map { "\(round)-\($0)-" + String(repeating: "x", count: 240) })
    }
    try wait(.seconds(2))
  }

  fileprivate func stopPublishers() throws {
    for publisher in publishers { publisher.isStopped = true }
    try wait(.seconds(2))
  }

  /// Afterwards, the few entries of a change of members cannot make the next snapshot due.
  fileprivate func publishUntilNewSnapshots() throws {
    func newest() -> [String?] {
      brokers.map { broker in
        broker.disk.folder(at: "\(SimulationPlan.dataPath)/shards/0")?.files.map(\.name)
          .filter { $0.hasSuffix(".snapshot") }.max()
      }
    }
    let before = newest()
    try retry(until: "each broker has a new snapshot") {
      try publish(["at-\(now.nanoseconds)"])
      return zip(before, newest()).allSatisfy { $0 != $1 }
    }
    try wait(.seconds(1))
  }

  fileprivate func replace(_ broker: SimulatedMachine) throws {
    kill(broker)
    replaceDisk(of: broker, atNewAddress: false)
    start(broker)
    try waitUntilVoter(broker)
  }

  /// Damages an old segment or the newest snapshot. Returns the name of the file.
  @discardableResult
  fileprivate func damageFile(_ suffix: String, of broker: SimulatedMachine, byDeleting: Bool, skipping: Int = 0) throws
    -> String
  {
    let folder = try #require(broker.disk.folder(at: "\(SimulationPlan.dataPath)/shards/0"))
    let files = folder.files.filter { $0.name.hasSuffix(suffix) }.sorted { $0.name < $1.name }
    let (name, file) = try #require(suffix == ".log" ? files.dropLast().dropFirst(skipping).first : files.last)
    broker.disk.isDamaged = true
    if byDeleting {
      folder.change { $0[name] = nil }
      folder.sync()
    } else {
      var byte: UInt8 = 0
      _ = file.read(at: file.size / 2, count: 1, into: &byte)
      withUnsafeBytes(of: byte ^ 1) { file.write($0, at: file.size / 2) }
      file.sync()
    }
    return name
  }
}

extension SimulatedDisk {
  var shardFolders: [String] { folder(at: "\(SimulationPlan.dataPath)/shards")?.sorted.map(\.key) ?? [] }

  /// Until `onOperation` is removed.
  fileprivate func failReads(of file: String) {
    isDamaged = true
    onOperation = { [unowned self] operation, name, _ in
      if operation == .read, name == file { singleFault = DiskFault(operation: .read, cause: .inputOutput) }
    }
  }
}
