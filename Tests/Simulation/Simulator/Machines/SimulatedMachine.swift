internal import Configuration
internal import Core
internal import Hosting
internal import Node

/// A computer with its address, its clocks and its disk. One node runs on it.
final class SimulatedMachine {
  private static let startTime: Int64 = 1_700_000_000_000
  /// The maximum error of a synchronized system clock, in milliseconds.
  private static let maximumError: Int64 = 500

  let index: Int
  let name: String
  let isBroker: Bool
  let loops: Int
  /// Without a port.
  var address: SocketAddress
  var disk: SimulatedDisk
  var process: SimulatedProcess?
  var hasPower = true
  /// It is on the same network and has the same secret, but the checks do not count it as a part of the cluster.
  var isStranger = false
  /// The last error of a stranger that has stopped by itself.
  var refusal: String?
  /// Whether the next start runs `NextRelease`.
  var hasNextRelease = false
  /// Whether the operator forgets the access rules at the next start.
  var lacksRules = false
  /// They override those of the plan at the next start.
  var extraOptions: [String] = []
  /// The operator has stopped the node, so nothing else starts it.
  var isHeld = false
  /// The operator removes the node from the cluster, after which it stops by itself.
  var isLeaving = false
  var hasLeft = false
  /// How much too fast the monotonic clock is, in parts per million.
  var drift: Int64 = 0
  /// How far the system clock is ahead, in milliseconds.
  var clockError: Int64 = 0 {
    didSet {
      if clockError != 0 { hasHadWrongClock = true }
      if clockError >= 86_400_000 { hasBeenDayAhead = true }
    }
  }
  var hasHadWrongClock = false
  /// The monotonic clock has stood still for this long.
  var suspendedTime = TimeSpan.zero
  /// The same for the sleep of a virtual machine, of which its kernel knows nothing.
  var unnoticedSleep = TimeSpan.zero
  private(set) var hasBeenDayAhead = false
  /// How long disk operations take, in tenths of the normal time.
  var diskTimeTenths = 10
  var diskStalledUntil = Instant.zero
  /// What each sync takes in addition, as on a throttled volume. The syncs of a thread follow each other.
  var syncTime = TimeSpan.zero
  /// No operation of the disk ends while this is set, as on a frozen file system.
  var isDiskHung = false
  /// How much longer a packet takes between this machine and any other.
  var distance = TimeSpan.zero
  /// What each of its links carries, in each direction; nil if there is no limit.
  var linkBytesPerSecond: Int?
  /// When each replica first failed since the lasting faults began.
  var firstFailures: [ShardID: Instant] = [:]
  /// The copy of the state that the next start must find damaged.
  var flippedState: String?
  /// When it applies the next split, its disk stops after so many further operations.
  var operationsAfterSplit: Int?
  /// How many syncs its event loops have waited for.
  var syncsOfEventLoops: Int64 = 0
  /// What it has sent to other nodes.
  var sent = Traffic()

  init(index: Int, name: String, isBroker: Bool, loops: Int, address: SocketAddress, disk: SimulatedDisk) {
    self.index = index
    self.name = name
    self.isBroker = isBroker
    self.loops = loops
    self.address = address
    self.disk = disk
  }

  var isUp: Bool { process != nil }

  func address(_ port: SimulatedPort) -> SocketAddress {
    var result = address
    result.port = port.rawValue
    return result
  }

  static func correctTime(_ now: Instant) -> WallTime {
    WallTime(milliseconds: startTime + now.nanoseconds / 1_000_000)
  }

  /// No two machines have been running for the same time.
  func monotonicTime(_ now: Instant) -> Instant {
    let awake = now.nanoseconds - suspendedTime.nanoseconds - unnoticedSleep.nanoseconds
    return Instant(nanoseconds: awake + awake * drift / 1_000_000) + .seconds(1000 * (index + 1))
  }

  func systemTime(_ now: Instant) -> WallTime {
    let inaccuracy = now.nanoseconds / 1_000_000 * drift / 1_000_000 % Self.maximumError
    return WallTime(milliseconds: Self.correctTime(now).milliseconds + clockError + inaccuracy)
  }

  /// How long it really takes until the monotonic clock has advanced by `span`.
  func realTime(of span: TimeSpan) -> TimeSpan {
    TimeSpan(nanoseconds: span.nanoseconds - span.nanoseconds / (1_000_000 + drift) * drift)
  }
}

enum SimulatedPort: UInt16 {
  case http = 8080
  case mqtt = 1883
  case redis = 6379
  case cluster = 7400
}

/// Starts and stops processes, as an operator, a service manager or a fault does.
extension SimulatedCluster {
  /// Runs `tidings serve`. In some starts, the power fails at one of the first operations of the disk.
  func start(_ machine: SimulatedMachine) {
    guard !machine.isUp, !machine.isHeld else { return }
    log("\(machine.name) starts")
    machine.hasPower = true
    if machine.isBroker, injectsFaults, random.below(100) < plan.interruptedStartPercent {
      machine.disk.scheduleStop(after: random.below([30, 150, 600][random.below(3)]), seed: random.next())
    }
    let files = machine.disk.folder(at: SimulationPlan.dataPath)?.files.filter { $0.file.size < 8 << 10 } ?? []
    machine.disk.earlierFiles = Dictionary(uniqueKeysWithValues: files.map { ($0.name, $0.file.copy()) })
    let process = SimulatedProcess(on: machine, of: self)
    machine.process = process
    if plan.changesSettings, plan.isClustered, ledger.acknowledgedCount > 0,
      machine.disk.clusterID != nil || !machine.isBroker
    {
      machine.extraOptions = random.below(2) == 0 ? SimulatedAdministrator.wrongOptions : []
    }
    do throws(UsageError) {
      // A log line takes simulated time. If the level depended on whether somebody reads the log, a seed that has
      // failed in a search would take another course when it is examined.
      try process.serve(plan.options(of: machine) + machine.extraOptions + ["--log-level", "debug"])
    } catch {
      fail("\(machine.name) refuses its options: \(error)")
    }
  }

  /// Ends the process at once. A power cut also loses any part of what was not synced, and tells no peer.
  func kill(_ machine: SimulatedMachine, cuttingPower: Bool = false) {
    if let process = machine.process {
      log("\(machine.name) \(cuttingPower ? "loses power" : "is killed")")
      process.interruptJournal(after: random.below(12), seed: random.next())
    }
    end(machine, cuttingPower: cuttingPower)
  }

  private func end(_ machine: SimulatedMachine, cuttingPower: Bool) {
    if cuttingPower { machine.hasPower = false }
    machine.process.take()?.end()
    machine.disk.restart(afterPowerLoss: cuttingPower, &random)
  }

  /// The disk has stopped in the middle of an operation, during a start or a split.
  func diskStopped(on machine: SimulatedMachine) {
    let cutsPower = random.below(3) > 0
    log("\(machine.name) \(cutsPower ? "loses power" : "is killed") during an operation of its disk")
    report.interruptedStarts += 1
    end(machine, cuttingPower: cutsPower)
    after(.milliseconds(100 + random.below(1000))) { self.start(machine) }
  }

  /// Checks that no node stops by itself, and that every node can start again.
  func exited(_ process: SimulatedProcess, code: Int32) {
    let machine = process.computer
    log("\(machine.name) exits with \(code)")
    guard !machine.isStranger else {
      machine.refusal = process.lastError
      return end(machine, cuttingPower: false)
    }
    // A node that cannot read its directory at the start, or cannot save that it has joined, stops. It must name an
    // error that its disk has really returned to this process.
    var causes = Array(machine.disk.returnedErrors.keys)
    // The reserve helps on a full disk, unless another error keeps the node from releasing it.
    if machine.disk.isFull, !machine.disk.hasReserve || !causes.isEmpty { causes.append(.noSpace) }
    let isExcused = !process.hasServed && causes.contains { process.lastError.contains($0.message) }
    // If it was killed just before, it reports an error: it has left, and cannot return.
    if machine.isLeaving, !process.isAskedToStop, !isExcused,
      code == 0 || process.lastError.contains("has left its cluster")
    {
      machine.hasLeft = true
      machine.isHeld = true
    } else if upgrader.hasAskedToFinish, !process.isNextRelease, process.errors.contains(where: NextRelease.isDemanded)
    {
      machine.hasNextRelease = true
    } else if !isExcused, code != 0 || !process.isAskedToStop {
      fail("\(machine.name) has stopped by itself with the code \(code): \(process.lastError)")
    }
    end(machine, cuttingPower: false)
    after(.milliseconds(100 + random.below(2000))) { self.start(machine) }
  }
}
