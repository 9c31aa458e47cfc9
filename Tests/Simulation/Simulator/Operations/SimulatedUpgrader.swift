internal import Core

/// A careless operator, who restarts nodes with `NextRelease` and with the old program, uses the new feature too early,
/// and tries to finish the upgrade, all during faults. A node that refuses to run gets the new program.
final class SimulatedUpgrader {
  static let path = "/v1/cluster/upgrade"

  /// Before that, the old program must run on every node.
  var hasAskedToFinish = false
  private(set) var hasTriedFeature = false
  private var highestCount = 0
  private var random: SeededGenerator

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x6c65_7665_6c73) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard cluster.injectsFaults, cluster.hasPassingFaults else { return }
    cluster.after(.milliseconds(random.below(1000))) { self.performNextAction(cluster) }
    // Different programs form no cluster.
    guard cluster.ledger.acknowledgedCount > 0 else { return }
    let machine = cluster.machines[random.below(cluster.machines.count)]
    switch random.below(40) {
    case 0: install(next: false, on: machine, cluster)
    case 1...8:
      install(next: true, on: cluster.machines.first { !$0.hasNextRelease } ?? machine, cluster)
    case 9...18 where machine.isUp:
      hasAskedToFinish = true
      cluster.request("POST", Self.path, to: machine)
    default: if machine.isUp { useFeature(at: machine, cluster) }
    }
  }

  func install(next: Bool, on machine: SimulatedMachine, _ cluster: SimulatedCluster) {
    guard exchange(&machine.hasNextRelease, with: next) != next else { return }
    cluster.log("\(machine.name) gets the \(next ? "new" : "old") program")
    guard machine.isUp else { return }
    cluster.kill(machine)
    cluster.start(machine)
  }

  func upgradeAll(_ cluster: SimulatedCluster) {
    for machine in cluster.machines { install(next: true, on: machine, cluster) }
  }

  func useFeature(at machine: SimulatedMachine, _ cluster: SimulatedCluster) {
    hasTriedFeature = true
    cluster.request("POST", NextRelease.path, to: machine) { [self, highestCount] response throws(CheckError) in
      if let response, response.status == 200 { try check(response.body, after: highestCount) }
    }
  }

  /// When all nodes run the new program, the upgrade can be finished, and the feature works.
  func finish(_ cluster: SimulatedCluster) throws {
    hasAskedToFinish = true
    hasTriedFeature = true
    try cluster.require(200, "POST", Self.path)
    let before = highestCount
    try check(cluster.require(200, "POST", NextRelease.path), after: before)
  }

  private func check(_ answer: Bytes, after before: Int) throws(CheckError) {
    let count = try ReceivedJSON.members(of: answer)["count"].flatMap { Int($0) } ?? 0
    guard count > before else { throw CheckError("the counter of the next release was \(before), and is now \(count)") }
    highestCount = max(highestCount, count)
  }
}
