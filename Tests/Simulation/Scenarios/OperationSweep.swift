import Core
import Glibc
import Hosting
import Raft
import Replica
import Testing

@testable import Simulator

/// Runs a script of all that a broker does with its disk, and makes its first file operation fail, then the second, and
/// so on, as SQLite's tests do. Nobody has to think of the call that is left unchecked.
///
/// Most operations are repetitions, such as the thousandth sync of a segment. So an operation is tried only if its
/// thread has not come to it in the same way before. `TIDINGS_SWEEP=all` tries each one with each fault.
@Suite("Every file operation fails", .optimised)
struct OperationSweep {
  private struct Operation {
    let number: Int
    let kind: FileOperation
    /// This operation, and those of its thread before it. Names have no digits.
    let path: String
  }

  private struct Variant {
    let cause: DiskFault.Cause
    let lasts: Bool
  }

  private static let isComplete = getenv("TIDINGS_SWEEP").map { String(cString: $0) } == "all"
  private static let parts = 4
  private static let variants = [DiskFault.Cause.inputOutput, .noSpace].flatMap { cause in
    [false, true].map { Variant(cause: cause, lasts: $0) }
  }

  @Test("A standalone node serves again by itself, and loses nothing", arguments: casesToRun(0..<parts))
  func standalone(part: Int) throws { try sweep(isStandalone: true, part: part) }

  @Test("A broker of a cluster is repaired by itself, and loses nothing", arguments: 0..<parts)
  func cluster(part: Int) throws { try sweep(isStandalone: false, part: part) }

  private func sweep(isStandalone: Bool, part: Int) throws {
    var all: [Operation] = []
    var recent: [String: [String]] = [:]
    try run(isStandalone: isStandalone) { _, _, kind, name, thread in
      let steps = recent[thread, default: []].suffix(2) + ["\(kind.rawValue) \(name.filter { !$0.isNumber })"]
      recent[thread] = Array(steps)
      all.append(Operation(number: all.count, kind: kind, path: "\(thread): \(steps.joined(separator: ", "))"))
    }
    var seen: Set<String> = []
    let chosen = all.filter { seen.insert($0.path).inserted || Self.isComplete }
    var cases = 0
    for (index, operation) in chosen.enumerated() where index % Self.parts == part {
      let possible = Self.variants.filter { operation.kind.canFail(with: $0.cause) }
      // A run of a cluster takes several times as long, so there the operations take turns with the faults.
      for variant in isStandalone || Self.isComplete ? possible : [possible[index / Self.parts % possible.count]] {
        cases += 1
        do { try run(isStandalone: isStandalone, failing: operation.number, variant) } catch {
          let time = variant.lasts ? "for a second" : "once"
          Issue.record(
            "operation \(operation.number) (\(operation.path)) has \(variant.cause.rawValue), \(time): \(error)")
        }
      }
    }
    print(
      "operation sweep (\(isStandalone ? "standalone" : "cluster"), part \(part + 1) of \(Self.parts)): \(all.count) operations,"
        + " \(seen.count) different ones, \(cases) cases")
  }

  private func run(isStandalone: Bool, failing number: Int, _ variant: Variant) throws {
    var count = 0
    try run(isStandalone: isStandalone) { cluster, disk, _, _, _ in
      defer { count += 1 }
      guard count == number else { return }
      guard variant.lasts else { return disk.singleFault = DiskFault(cause: variant.cause) }
      disk.faults = [DiskFault(cause: variant.cause)]
      cluster.after(.seconds(1)) { disk.faults = [] }
    }
  }

  private func run(
    isStandalone: Bool, _ observe: @escaping (SimulatedCluster, SimulatedDisk, FileOperation, String, String) -> Void
  ) throws {
    var plan = SimulationPlan(scenario: scenarioSeed)
    if isStandalone { plan.makeStandalone() }
    plan.edges = 0
    plan.brokersServeClients = true
    plan.eventLoops = 1
    plan.shards = 1
    plan.publishers = 1
    plan.subscribers = 0
    plan.consumers = 0
    plan.thinkMilliseconds = 400
    plan.sizes.segment = 8 << 10
    plan.sizes.snapshotEveryEntries = 20
    plan.sizes.logBytes = 32 << 10
    plan.sizes.eraseAfter = .seconds(1)
    let cluster = SimulatedCluster(plan)
    let disk = cluster.brokers[0].disk
    disk.onOperation = { [unowned cluster, unowned disk] in observe(cluster, disk, $0, $1, $2) }
    try cluster.run(checkingRecovery: false) {
      try cluster.useDisk(of: cluster.brokers[0])
      disk.onOperation = nil
      try cluster.requireRecovery()
    }
  }
}

extension SimulatedCluster {
  /// A first start, segments, snapshots, erasing, settings, retention, a split, a stop and a crash. In a cluster also
  /// elections, a snapshot of the leader, and a replica that is deleted and created again.
  fileprivate func useDisk(of broker: SimulatedMachine) throws {
    var round = 0
    func fill(rounds: Int) throws {
      for _ in 0..<rounds {
        round += 1
        try publish((0..<8).map { "\(round)-\($0)-" + String(repeating: "x", count: 240) })
      }
    }
    try fill(rounds: 4)
    try deleteStream("h/0")
    try require(200, "POST", "/v1/settings", body: #"{"max-message":"2MiB"}"#)
    try wait(.seconds(2))
    try fill(rounds: 6)
    try split(to: 2)
    try fill(rounds: 2)
    try restartInOrder(broker) { if plan.isClustered { try fill(rounds: 10) } }
    try fill(rounds: 2)
    restart(broker)
    try fill(rounds: 1)
    guard plan.isClustered else { return }
    try recover("after the restart")
    for replicas in [1, 3] {
      try require(200, "POST", "/v1/settings?confirm=true", body: #"{"replicas":\#(replicas)}"#)
      try retry(until: "each shard has \(replicas) replicas", within: .seconds(60)) {
        shards.allSatisfy {
          self.replicas(of: $0).count == replicas && leader(of: $0)?.status.raft.membership.voters.count == replicas
        }
      }
    }
  }

  /// A request that the fault has hit may have taken effect. Only then may its repetition find nothing.
  private func deleteStream(_ name: String) throws {
    var mayBeDeleted = false
    let end = now + .seconds(90)
    while now < end {
      var result: SimulatedRequest.Response?? = .some(nil)
      if let node = randomEdge {
        result = nil
        request("DELETE", "/v1/streams/\(name)", to: node) { result = $0 }
      }
      try wait(until: "a request ends") { result != nil }
      let status = (result ?? nil)?.status
      if status == 204 || (status == 404 && mayBeDeleted) { return }
      if status != 404 { mayBeDeleted = true }
      try wait(.milliseconds(500))
    }
    throw CheckError("the stream \(name) cannot be deleted")
  }

  private func restartInOrder(_ broker: SimulatedMachine, meanwhile: () throws -> Void) throws {
    try wait(until: "\(broker.name) runs") { broker.process?.hasServed == true }
    broker.isHeld = true
    broker.process?.signal(.interrupt)
    try wait(until: "\(broker.name) has ended") { !broker.isUp }
    try meanwhile()
    broker.isHeld = false
    start(broker)
  }

  /// The ledger has checked every commit and acknowledgement on the way.
  fileprivate func requireRecovery() throws {
    let disk = brokers[0].disk
    try wait(until: "the fault has passed") { disk.faults.isEmpty }
    for publisher in publishers { publisher.isStopped = true }
    try retry(until: "the status is healthy", within: .seconds(10)) {
      try brokers[0].process?.hasServed == true && ask(brokers[0], "GET", "/v1/cluster").text.contains("\"healthy\"")
    }
    for broker in brokers { restart(broker, cuttingPower: true) }
    try recover("after a power cut")
    for shard in shards where leader(of: shard)?.status.committed.value ?? 0 < ledger.shards[shard].entries.count {
      throw CheckError("shard \(shard) has lost committed entries in a power cut")
    }
  }
}
