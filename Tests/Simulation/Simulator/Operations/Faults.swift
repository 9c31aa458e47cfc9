internal import Core
internal import Hosting
internal import Journal
internal import Raft
internal import Replica

/// The kinds of faults that the simulation injects.
public enum FaultKind: String, CaseIterable, Sendable {
  case kill = "broker killed"
  case powerCut = "power cut"
  case allPowerCut = "power cut of all brokers"
  case pause = "broker paused"
  case newLeaderKill = "new leader killed"
  case partition = "partition"
  case oneWayPartition = "one-way partition"
  case isolation = "node isolated"
  case linkCut = "link broken"
  case preemptedLoop = "event loop stalled while its links break"
  case edgeKill = "edge killed"
  case edgePause = "edge paused"
  case termination = "node terminated"
  case drain = "node drained and resumed"
  case clockJump = "clock jump"
  case clockDrift = "clock drift"
  case slowDisk = "slow disk"
  case stalledDisk = "stalled disk"
  case fullDisk = "full disk"
  case failedOperation = "one file operation fails"
  case failingOperations = "file operations fail for a while"
  case damagedState = "damaged file beside the logs"
  case bitRot = "flipped bit"
  case missingFile = "missing file"
  case shortFile = "truncated file"
  case damagedSnapshot = "damaged snapshot"
  case lostVote = "lost vote"
  case silentDamage = "old file damaged while the broker runs"
  case damagedWriteAheadLog = "damaged write-ahead log"
}

/// Injects random faults, and ends them after a while.
extension SimulatedCluster {
  func injectRandomFault() {
    guard injectsFaults, !plan.faults.isEmpty else { return }
    after(.milliseconds(1 + random.below(2 * plan.meanFaultMilliseconds)), injectRandomFault)
    let kind = plan.faults[random.below(plan.faults.count)]
    if inject(kind) { report.faults[kind, default: 0] += 1 }
    damageTopicIndex()
  }

  /// Draws how long a fault lasts. Each access draws again.
  private var randomFaultDuration: TimeSpan {
    .milliseconds(([500, 3000, 15_000][random.below(3)] / 2 + random.below(3000)) * plan.faultDurationPercent / 100)
  }

  /// Half of them are in the operations that a broker uses all the time.
  private var randomDiskFault: DiskFault {
    let frequent = DiskFault.all.filter { [nil, .write, .sync, .read].contains($0.operation) }
    return pick(random.below(2) == 0 ? frequent : DiskFault.all)!
  }

  private func pick<Element>(_ elements: [Element]) -> Element? {
    elements.isEmpty ? nil : elements[random.below(elements.count)]
  }

  /// Returns false if the fault is not possible now.
  func inject(_ kind: FaultKind, on victim: SimulatedMachine? = nil) -> Bool {
    let broker = victim ?? machines[random.below(plan.brokers)]
    let node = victim ?? machines[random.below(machines.count)]
    let edge = pick(machines.filter { !$0.isBroker }) ?? node
    switch kind {
    case .kill, .powerCut: return crash(broker, cuttingPower: kind == .powerCut)
    case .edgeKill: return crash(edge, cuttingPower: random.below(4) == 0)
    case .allPowerCut: for broker in brokers { _ = crash(broker, cuttingPower: true) }
    case .newLeaderKill: crashNewLeader(until: now + .seconds(2))
    case .pause, .edgePause:
      guard let process = (kind == .pause ? broker : edge).process, !process.isPaused else { return false }
      process.pausedUntil = now + randomFaultDuration
      log("\(process.computer.name) is paused for \((process.pausedUntil - now).milliseconds) ms")
    case .termination:
      guard let process = node.process, !process.isAskedToStop else { return false }
      process.signal(random.below(4) == 0 ? .interrupt : .terminate)
    case .drain:
      guard plan.isClustered, let other = randomEdge else { return false }
      log("\(node.name) is drained")
      request("POST", "/v1/cluster/nodes/\(node.name)/drain", to: other)
      after(randomFaultDuration) { self.request("POST", "/v1/cluster/nodes/\(node.name)/resume", to: other) }
    case .partition, .oneWayPartition:
      return separate(
        machines.filter { _ in random.below(2) == 0 }, from: machines, oneWay: kind == .oneWayPartition,
        for: randomFaultDuration)
    case .isolation: return separate([node], from: machines, for: randomFaultDuration)
    case .linkCut:
      guard let link = pick(node.links) else { return false }
      log("a link of \(node.name) breaks")
      link.cut()
    case .preemptedLoop:
      guard !edge.isBroker, let loop = pick(edge.process?.eventLoops ?? []) else { return false }
      preempt(loop, of: edge, afterLooks: random.below(30), for: .milliseconds(50 + random.below(1500)))
    case .clockJump: return jumpClock(of: broker, and: edge)
    case .clockDrift:
      // A new drift makes the monotonic clock jump, so it is only set while the process is stopped.
      guard crash(broker) else { return false }
      broker.drift = Int64(random.below(20_000)) - 10_000
      broker.hasHadWrongClock = true
    case .slowDisk:
      broker.diskTimeTenths = 20 + random.below(400)
      after(randomFaultDuration) { broker.diskTimeTenths = 10 }
    case .stalledDisk: broker.diskStalledUntil = now + randomFaultDuration
    case .fullDisk:
      log("another program fills the disk of \(broker.name)")
      broker.disk.foreignBytes += broker.disk.freeBytes
      after(randomFaultDuration) { broker.disk.foreignBytes = 0 }
    case .failedOperation:
      broker.disk.singleFault = randomDiskFault
      log("on the disk of \(broker.name), once: \(broker.disk.singleFault!)")
    case .failingOperations:
      guard broker.disk.faults.isEmpty else { return false }
      var fault = randomDiskFault
      fault.percent = [100, 100, 70, 15][random.below(4)]
      log("on the disk of \(broker.name), \(fault)")
      broker.disk.faults = [fault]
      after(randomFaultDuration) { [self, disk = broker.disk] in if injectsFaults { disk.faults = [] } }
    case .damagedState: return damageFileBesideLogs(of: broker)
    case .bitRot, .missingFile, .shortFile, .damagedSnapshot, .lostVote: return damageFile(kind)
    case .silentDamage: return damageOldFile()
    case .damagedWriteAheadLog: return damageWriteAheadLog()
    }
    return true
  }

  /// Stops an event loop in the middle of a turn, and breaks the links of its node meanwhile. They are back before the
  /// loop goes on, and has heard of that.
  func preempt(_ loop: SimulatedThread, of node: SimulatedMachine, afterLooks looks: Int, for span: TimeSpan) {
    loop.preemption = (looks, span, { [unowned self] in if injectsFaults { for link in node.links { link.cut() } } })
  }

  private func crash(_ machine: SimulatedMachine, cuttingPower: Bool = false) -> Bool {
    guard machine.isUp else { return false }
    kill(machine, cuttingPower: cuttingPower)
    after(randomFaultDuration) { self.start(machine) }
    return true
  }

  /// The late part of a fault must not hit a cluster that is expected to serve.
  private func crashIfInjecting(_ broker: SimulatedMachine) {
    if injectsFaults { _ = crash(broker, cuttingPower: true) }
  }

  /// Sometimes stops a broker in the next moment. Random faults rarely hit the short steps of joining, copying,
  /// repairing and leaving.
  func ambush(_ broker: SimulatedMachine, percent: Int) {
    guard injectsFaults, percent > 0, random.below(100) < percent else { return }
    after(.milliseconds(random.below([3, 30, 300][random.below(3)]))) { [self] in
      if injectsFaults, crash(broker, cuttingPower: random.below(2) == 0) { report.faults[.kill, default: 0] += 1 }
    }
  }

  /// Waits for a broker that has just become a leader and does not serve yet.
  private func crashNewLeader(until end: Instant) {
    guard injectsFaults, now < end else { return }
    let elected = replicas(of: random.below(shards.count)).first {
      $0.status.raft.role == .leader && !$0.status.isServing
    }
    guard let elected else { return after(.milliseconds(5)) { self.crashNewLeader(until: end) } }
    _ = crash(elected.machine, cuttingPower: random.below(2) == 0)
  }

  @discardableResult
  func separate(_ group: [SimulatedMachine], from all: [SimulatedMachine], oneWay: Bool = false, for span: TimeSpan)
    -> Bool
  {
    var ways: Set<SimulatedNetwork.Way> = []
    for inside in group {
      for outside in all where !group.contains(where: { $0 === outside }) {
        ways.insert(SimulatedNetwork.Way(from: inside.index, to: outside.index))
        if !oneWay { ways.insert(SimulatedNetwork.Way(from: outside.index, to: inside.index)) }
      }
    }
    guard !ways.isEmpty else { return false }
    log(
      "\(group.map(\.name).joined(separator: ", ")) cannot \(oneWay ? "send to" : "communicate with") the others for \(span.milliseconds) ms"
    )
    let number = Int(nextDescriptor())
    network.partitions.append((number, ways))
    after(span) { self.network.partitions.removeAll { $0.number == number } }
    return true
  }

  /// Makes the system clock of a broker jump, and corrects it later. The clocks of a majority of the brokers stay
  /// correct. The clocks of edges have no such limit, because they have no influence.
  private func jumpClock(of broker: SimulatedMachine, and edge: SimulatedMachine) -> Bool {
    let seconds: [Int64] = [2, 20, 900, 3600, 21_600, 86_400, 2_592_000]
    let error = seconds[random.below(seconds.count)] * (random.below(2) == 0 ? 1000 : -1000)
    if !edge.isBroker { edge.clockError = -error }
    guard (brokers.count { $0 !== broker && $0.clockError != 0 } + 1) * 2 < plan.brokers, plan.clocksStartAhead == 0
    else { return false }
    log("the system clock of \(broker.name) jumps by \(error / 1000) s")
    broker.clockError = error
    after(.seconds([1, 10, 100, 300][random.below(4)])) { broker.clockError = 0 }
    return true
  }

  // MARK: Damage

  /// A broker whose disk a fault may damage now. If a majority can be affected, each disk is damaged only once: two
  /// faults on one disk can hide a loss, and the other brokers could not repair it.
  private var damageableBroker: SimulatedMachine? {
    guard ledger.acknowledgedCount > 0, let broker = pick(plan.damageableBrokers.map { machines[$0] }) else {
      return nil
    }
    broker.disk.promises = DiskPromises()
    return exchange(&broker.disk.isDamaged, with: true) && plan.damagesMajority ? nil : broker
  }

  /// Damages a file of one shard while its broker is stopped. The broker detects the damage when it opens the shard, or
  /// when it reads the file.
  private func damageFile(_ kind: FaultKind) -> Bool {
    guard let broker = damageableBroker else { return false }
    let shard = random.below(shards.count)
    if let status = broker.process?.checker.status(of: shard), status.condition == .ok {
      broker.disk.promises.record(status.raft, of: ShardID(shard))
    }
    _ = crash(broker)
    let path = "\(SimulationPlan.dataPath)/shards/\(shard)"
    return damage(kind, in: path, of: broker) { name in
      switch (kind, JournalFileName(name)) {
      case (.shortFile, .segment), (.damagedSnapshot, .snapshot), (.lostVote, .hardState), (.bitRot, .some),
        (.missingFile, .some):
        true
      default: false
      }
    }
  }

  /// Damages any file that has no messages. That must have no effect at all, so it can happen to every broker.
  private func damageFileBesideLogs(of broker: SimulatedMachine) -> Bool {
    guard broker.process?.hasServed == true, crash(broker),
      let folder = broker.disk.folder(at: SimulationPlan.dataPath),
      let name = pick(folder.files.map(\.name).filter { !$0.hasPrefix("group-") }),
      // Only a flipped bit leaves a file that can be taken for a good one.
      let damage = pick(FileDamage.allCases + repeatElement(.flippedBit, count: 3))
    else { return false }
    log("\(broker.name), \(name): \(damage.rawValue)")
    if damage == .flippedBit, name.hasPrefix("state.") { broker.flippedState = name }
    return damage.apply(to: name, in: folder, older: broker.disk.earlierFiles[name], &random)
  }

  /// Damages a file with an index by topic, or gives it the content of another one, as if it were stale. That must cost only
  /// time, so it happens beside every other fault, and to every broker.
  private func damageTopicIndex() {
    let broker = machines[random.below(plan.brokers)]
    let path = "\(SimulationPlan.dataPath)/shards/\(random.below(shards.count))"
    guard let folder = broker.disk.folder(at: path),
      case let indexes = folder.files.filter({ $0.name.hasSuffix(".topics") }), let name = pick(indexes)?.name,
      let damage = pick(FileDamage.allCases + [.olderCopy])
    else { return }
    if damage.apply(to: name, in: folder, older: pick(indexes)?.file, &random) {
      log("\(broker.name), \(path)/\(name): \(damage.rawValue)")
    }
  }

  /// Damages a snapshot or a closed segment of a broker that keeps running.
  private func damageOldFile() -> Bool {
    guard let broker = damageableBroker else { return false }
    let path = "\(SimulationPlan.dataPath)/shards/\(random.below(shards.count))"
    let names = broker.disk.folder(at: path)?.files.map(\.name) ?? []
    // The one before the active segment may still be written.
    let old = names.filter { $0.hasSuffix(".log") }.sorted().dropLast(2) + names.filter { $0.hasSuffix(".snapshot") }
    return damage([.bitRot, .missingFile, .shortFile][random.below(3)], in: path, of: broker, where: old.contains)
  }

  private func damage(
    _ kind: FaultKind, in path: String, of broker: SimulatedMachine, lastBytes: Int = .max,
    where isWanted: (String) -> Bool
  ) -> Bool {
    guard let folder = broker.disk.folder(at: path),
      let (name, file) = pick(folder.files.filter { isWanted($0.name) && $0.file.size > 1 })
    else {
      return false
    }
    log("\(broker.name): \(kind.rawValue): \(path)/\(name)")
    switch kind {
    case .missingFile, .lostVote:
      folder.change { $0[name] = nil }
      folder.sync()
    case .shortFile: file.resize(to: 1 + random.below(file.size - 1))
    default: return file.flipBit(&random, ofLast: lastBytes)
    }
    return true
  }

  /// Damages the write-ahead log of a broker, which contains its newest writes for all shards. This happens at a random
  /// moment, or at the worst one: another broker is isolated for a while, so that the rest acknowledges messages
  /// without it. Then the rest loses power.
  private func damageWriteAheadLog() -> Bool {
    guard let broker = damageableBroker else { return false }
    guard random.below(2) == 0, network.partitions.isEmpty, let lagging = pick(brokers.filter { $0 !== broker }) else {
      _ = crash(broker, cuttingPower: random.below(2) == 0)
      return corruptWriteAheadLog(of: broker)
    }
    let span = TimeSpan.milliseconds(500 + random.below(4000))
    separate([lagging], from: brokers, for: span)
    after(span) { [self] in
      guard injectsFaults else { return }
      // The broker with the damaged log restarts first, while only the lagging one is running. Half of the time it
      // loses power once more.
      for other in brokers where other !== lagging {
        kill(other, cuttingPower: true)
        after(.milliseconds(other === broker ? 100 : 4000 + random.below(4000))) { self.start(other) }
      }
      _ = corruptWriteAheadLog(of: broker)
      if random.below(2) == 0 { after(.milliseconds(300 + random.below(1000))) { self.crashIfInjecting(broker) } }
    }
    return true
  }

  private func corruptWriteAheadLog(of broker: SimulatedMachine) -> Bool {
    // Damage to the mark alone does no harm. The last bytes of the log are the newest writes.
    let choices: [(FaultKind, String, Int)] = [
      (.missingFile, ".log", .max), (.shortFile, ".log", .max), (.bitRot, ".mark", .max), (.bitRot, ".log", .max),
      (.bitRot, ".log", 1024),
      (.bitRot, ".log", 1024),
    ]
    let (kind, suffix, bytes) = choices[random.below(choices.count)]
    return damage(kind, in: SimulationPlan.dataPath, of: broker, lastBytes: bytes) { $0.hasSuffix(suffix) }
  }
}

extension SimulatedProcess {
  var eventLoops: [SimulatedThread] { threads.filter { $0.name.hasPrefix("loop-") } }
}

extension SimulatedMachine {
  var links: [SimulatedSocket] {
    process?.sockets.sorted { $0.key < $1.key }.compactMap { $0.value as? SimulatedSocket }.filter(\.isLink) ?? []
  }
}
