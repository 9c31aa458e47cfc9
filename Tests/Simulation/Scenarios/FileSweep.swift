import Core
import Disks
import Hosting
import Raft
import Replica
import Testing

@testable import Journal
@testable import Simulator

/// A list of the files that matter would miss the next one. So this makes a data directory that has used every feature,
/// and damages whatever it finds there.
@Suite("Every file, damaged in every way", .optimised)
struct FileSweep {
  @Test(
    "A standalone node loses nothing, or says what is wrong and leaves it as it is",
    arguments: casesToRun([true, false]))
  func standalone(hasCrashed: Bool) throws {
    try UsedCluster(isStandalone: true, hasCrashed: hasCrashed).sweep()
  }

  @Test("A broker that the newest majority needs loses nothing, and is repaired", arguments: [true, false])
  func cluster(hasCrashed: Bool) throws {
    try UsedCluster(isStandalone: false, hasCrashed: hasCrashed).sweep()
  }

  @Test("A new file in a new place is covered without a change")
  func newFile() throws {
    let used = try UsedCluster(isStandalone: true, hasCrashed: false)
    for (disk, text) in [(used.disks[0], "new"), (used.olderDisk, "old")] {
      let file = DiskContent()
      Bytes(text).withUnsafeBytes { file.write($0, at: 0) }
      let folder = DiskFolder()
      folder.change { $0["today"] = file }
      disk.folder(at: SimulationPlan.dataPath)?.change { $0["notes"] = folder }
    }
    #expect(used.cases.filter { $0.path == "notes/today" }.map(\.damage) == FileDamage.allCases)
  }
}

/// The disks of stopped brokers, and what they have committed. In a cluster, the last broker has missed the newest
/// messages, so these depend on the first one, whose files are damaged, and on the second one, which starts last.
private final class UsedCluster {
  struct Case {
    let path: String
    let damage: FileDamage
    let disk: SimulatedDisk
  }

  private let name: String
  private let plan: SimulationPlan
  private let ledger: Ledger
  private let stoppedAt: Instant
  let disks: [SimulatedDisk]
  /// That of the first broker, from an earlier run of it.
  let olderDisk: SimulatedDisk

  init(isStandalone: Bool, hasCrashed: Bool) throws {
    name = "\(isStandalone ? "standalone" : "cluster"), \(hasCrashed ? "crashed" : "stopped")"
    var plan = SimulationPlan(scenario: scenarioSeed)
    if isStandalone { plan.makeStandalone() }
    plan.edges = 0
    plan.eventLoops = 1
    plan.brokersServeClients = true
    plan.shards = 1
    plan.sizes.snapshotEveryEntries = 150
    plan.sizes.writeAheadLog = 256 << 10
    plan.sizes.checkpointAfter = .seconds(60)
    plan.sizes.checkPause = .seconds(1)
    plan.sizes.eraseAfter = .seconds(2)
    self.plan = plan.withoutClients
    plan.useEveryFeature()
    let cluster = SimulatedCluster(plan)
    var older: SimulatedDisk?
    try cluster.run(checkingRecovery: false) {
      try cluster.wait(until: "messages are acknowledged") { cluster.ledger.acknowledgedCount >= 20 }
      try cluster.split(to: 2)
      try cluster.publish((0..<8).map { "deleted-\($0)-" + String(repeating: "x", count: 240) })
      try cluster.require(204, "DELETE", "/v1/streams/h/0")
      try cluster.wait(until: "deleted messages are erased") { cluster.report.erasedBytes != 0 }
      try cluster.wait(.seconds(2))
      older = cluster.brokers[0].disk.copy()
      try cluster.require(200, "POST", "/v1/settings", body: #"{"replace-after":"1h"}"#)
      for broker in cluster.brokers { cluster.restart(broker) }
      try cluster.require(200, "GET", "/readyz/cluster")
      if !isStandalone { try cluster.stop(cluster.brokers[2]) }
      cluster.brokers.last?.isHeld = !isStandalone
      try cluster.waitForAcknowledgements()
      try cluster.wait(.seconds(1))
      for broker in cluster.brokers { broker.isHeld = true }
      for broker in cluster.running {
        if hasCrashed { cluster.kill(broker, cuttingPower: true) } else { broker.process?.signal(.interrupt) }
      }
      try cluster.wait(until: "all have stopped") { cluster.running.isEmpty }
    }
    ledger = cluster.ledger
    stoppedAt = cluster.now
    disks = cluster.brokers.map(\.disk)
    olderDisk = try #require(older)
    // The cases run without clients, and so without their access rules.
    for disk in disks {
      let files = SimulatedFileSystem(disk: disk, operatorFiles: OperatorFiles())
      try DataDirectory.removeAccessControl(at: SimulationPlan.dataPath, in: files, holder: "the sweep")
    }
  }

  var cases: [Case] {
    var random = SeededGenerator(seed: scenarioSeed)
    let older = Dictionary(uniqueKeysWithValues: olderDisk.dataFiles.map { ($0.path, $0.file) })
    return disks[0].dataFiles.flatMap { path, _ in
      FileDamage.allCases.compactMap { damage in
        let disk = disks[0].copy()
        let (_, folder, name) = disk.folder(at: SimulationPlan.dataPath)!.allFiles.first { $0.path == path }!
        return damage.apply(to: name, in: folder, older: older[path], &random)
          ? Case(path: path, damage: damage, disk: disk) : nil
      }
    }
  }

  func sweep() throws {
    let cases = cases
    var reported = 0
    for each in cases {
      each.disk.isDamaged = true
      do {
        let before = each.disk.copy()
        let isReported = try start(with: each.disk) { cluster in
          plan.isClustered ? try checkRepair(cluster) : try checkStandalone(cluster, before, each.path)
        }
        if isReported { reported += 1 }
      } catch {
        Issue.record("\(name), \(each.path): \(each.damage.rawValue): \(error)")
      }
    }
    print(
      "file sweep (\(name)): \(disks[0].dataFiles.count) files, \(cases.count) cases, \(reported) reported as damage")
  }

  /// The ledger fails the run as soon as a broker commits something else at an offset that it knows.
  private func start<Result>(with first: SimulatedDisk, _ script: (SimulatedCluster) throws -> Result) throws -> Result
  {
    let cluster = SimulatedCluster(plan)
    cluster.ledger = ledger
    // The guarantee of fresh reads needs an intact copy. A damaged standalone node serves what it can still read, and
    // only its status says that messages are missing. `checkStandalone` checks that.
    if !plan.isClustered { cluster.ledger.newestAcknowledged = [:] }
    for (broker, disk) in zip(cluster.brokers, [first] + disks.dropFirst().map { $0.copy() }) {
      broker.disk = disk
      broker.isHeld = true
    }
    var result: Result?
    try cluster.run(checkingRecovery: false) {
      try cluster.wait(stoppedAt - .zero + .seconds(1))
      for broker in cluster.brokers { broker.isHeld = false }
      for broker in cluster.brokers where broker.index != 1 { cluster.start(broker) }
      try cluster.wait(.seconds(plan.isClustered ? 4 : 2))
      result = try script(cluster)
    }
    return try #require(result)
  }

  /// All messages that do not expire can be read, and the newest settings are in force.
  private func requireContents(of cluster: SimulatedCluster) throws {
    let positions = try cluster.storedPositions()
    for record in ledger.topics.flatMap(\.records) where record.expiresAt == nil && !positions.contains(record.position)
    {
      throw CheckError("\(record) is gone")
    }
    let settings = try cluster.ask(cluster.brokers[0], "GET", "/v1/settings").text
    guard settings.contains(#""replace-after":"1h""#) else { throw CheckError("older settings are back: \(settings)") }
  }

  private func checkRepair(_ cluster: SimulatedCluster) throws -> Bool {
    if cluster.shards.contains(where: { cluster.leader(of: $0) == nil }), try cluster.claimsPublishing() {
      throw CheckError("a shard has no leader, but the status says that publishing works")
    }
    cluster.start(cluster.brokers[1])
    try cluster.waitForCheckOfFiles()
    try cluster.retry(until: "the cluster is healthy") {
      try cluster.ask(cluster.brokers[0], "GET", "/v1/cluster").text.contains("\"healthy\"")
    }
    try cluster.retry(until: "the damaged broker has all committed entries") {
      cluster.shards.allSatisfy { shard in
        cluster.brokers[0].process?.checker.status(of: shard)?.committed.value ?? 0
          >= ledger.shards[shard].entries.count
      }
    }
    try requireContents(of: cluster)
    return cluster.report.damageFound > 0
  }

  private func checkStandalone(_ cluster: SimulatedCluster, _ before: SimulatedDisk, _ path: String)
    throws -> Bool
  {
    let node = cluster.brokers[0]
    try cluster.waitForCheckOfFiles()
    let status = try cluster.ask(node, "GET", "/v1/cluster").text
    let claimsPublishing = try cluster.claimsPublishing()
    guard !status.contains("\"healthy\"") else {
      try requireContents(of: cluster)
      guard try cluster.publishesEverywhere() else { throw CheckError("the node is healthy, but refuses publishes") }
      return false
    }
    guard try cluster.publishesEverywhere() == claimsPublishing else {
      throw CheckError("the status is not true: \(status)")
    }
    let parts = path.split(separator: "/")
    let isLogged = node.process?.errors.contains { $0.contains(path) } == true
    guard parts.count == 3 ? status.contains("shard \(parts[1]): ") : isLogged else {
      throw CheckError("the node does not say what is damaged: \(status)")
    }
    // The write-ahead log keeps its content under another name. Its writes may be added to the files.
    let after = node.disk.dataFiles
    for (old, file) in before.dataFiles where old.hasSuffix(".log") && (old == path || !before.hasWriteAheadLog) {
      // An intact segment loses its footer when the next one begins. `writtenBytes` then also leaves out the zeros with
      // which its last entry ends.
      let entries = file.writtenBytes.dropLast(old == path ? 0 : AppendFooter.size)
      let least = (entries.lastIndex { $0 != 0 } ?? -1) + 1
      let isKept = after.contains { $0.path.hasPrefix(old) && $0.file.writtenBytes.count >= least }
      // Erasing can replace an intact segment by a copy without its deleted messages, but never the damaged one. If it
      // joins neighbours, the copy has the number of the first.
      let number = old.prefix { $0 != "." }
      let folder = number.dropLast(number.split(separator: "/").last?.count ?? 0)
      let holder = after.map(\.path).last { new in
        new.hasPrefix(folder) && new.hasSuffix(".log") && new.prefix { $0 != "." } <= number
      }
      let isErased = !folder.isEmpty && holder != nil && !before.dataFiles.contains { $0.path == holder }
      guard isKept || (old != path && isErased) else { throw CheckError("the node has deleted or cut \(old)") }
    }
    return true
  }
}

extension SimulationPlan {
  fileprivate mutating func useEveryFeature() {
    hasAccessRules = true
    wantsMercure = true
    hasWebhook = true
    members = 2
    clients = 2
    workers = 2
    hasHTTPWorker = true
    streamWriters = 1
    redisClients = 1
    payloadBytes = 300
    // Enough for a few segments in each shard. More of them would only repeat the cases.
    thinkMilliseconds = 1000
    clientMilliseconds = 1000
  }

  var withoutClients: SimulationPlan {
    var plan = self
    plan.publishers = 0
    plan.subscribers = 0
    plan.consumers = 0
    return plan
  }
}

extension SimulatedDisk {
  fileprivate var dataFiles: [(path: String, file: DiskContent)] {
    folder(at: SimulationPlan.dataPath)?.allFiles.map { ($0.path, $0.folder.entries[$0.name] as! DiskContent) } ?? []
  }

  fileprivate var hasWriteAheadLog: Bool { folder(at: SimulationPlan.dataPath)?.entries["group-0.mark"] != nil }
}

extension SimulatedCluster {
  fileprivate func storedPositions() throws -> Set<Position> {
    var positions: Set<Position> = []
    var from = "since=earliest"
    while true {
      let page = try ReceivedJSON.members(of: require(200, "GET", "/v1/events?topic=%2B&limit=1000&\(from)"))
      let events = try ReceivedJSON.elements(of: page["events"] ?? "[]")
      guard !events.isEmpty else { return positions }
      for event in events {
        positions.insert(try ReceivedJSON.position(ReceivedJSON.members(of: event)["position"] ?? ""))
      }
      from = "cursor=\(page["cursor"] ?? "")"
    }
  }

  /// Damage to old segments is found only when they are read.
  fileprivate func waitForCheckOfFiles() throws {
    let start = brokers[0].monotonicTime(now)
    try retry(until: "the broker has read its files") {
      shards.allSatisfy { shard in
        brokers[0].process?.checker.status(of: shard).map { $0.checkedAt > start || $0.condition != .ok } ?? false
      }
    }
  }

  fileprivate func claimsPublishing() throws -> Bool {
    try ask(brokers[0], "GET", "/v1/cluster").text.contains(#""publishing":"ok""#)
  }

  fileprivate func publishesEverywhere() throws -> Bool {
    try shards.allSatisfy { shard in
      let topic = (0...).lazy.map { "h/\($0)" }.first { self.ledger.map.shard(of: Bytes($0)).index == shard }!
      return try ask(brokers[0], "POST", "/v1/topics/\(topic)", body: "x").status == 200
    }
  }
}
