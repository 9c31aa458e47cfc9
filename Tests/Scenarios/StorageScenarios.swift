import Core
import Journal
import Raft
import Replica
import Testing

@testable import World

@Suite("Disks that fail for a while, and damage to old files")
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
      for broker in cluster.brokers { broker.disk.lacksDescriptors = true }
      for broker in cluster.brokers { try cluster.wait(until: broker, logs: "Writes to the disk wait") }
      cluster.request("GET", "/v1/events?topic=h/%23&since=earliest", to: cluster.machines[cluster.machines.count - 1])
      { _ in }
      try cluster.wait(.seconds(5))
      for broker in cluster.brokers { broker.disk.lacksDescriptors = false }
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
      node.disk.failsReads = true
      #expect(try cluster.ask(node, "GET", "/v1/events?topic=h/%23&since=earliest").status == 503)
      try cluster.wait(until: node, logs: "cannot be read at the moment")
      // The subscriber may be reading too. Without a back-off, there would be many thousands.
      #expect(try cluster.metric("tidings_journal_disk_reads_total", of: node) - before < 100)
      node.disk.failsReads = false
      #expect(try cluster.stored("h/#").count == SimulatedCluster.filledMessages)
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

  @Test("Damage that nobody reads is found and repaired", arguments: [".log", ".snapshot"], [true, false])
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

  /// Publishes enough for several segments and snapshots, and waits until the group logs no longer have it.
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
