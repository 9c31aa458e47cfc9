internal import Core
internal import Hosting

/// Copies of nodes, and other clusters, on the network of the simulated one.
extension SimulatedCluster {
  static let strangerPrefix = "stranger-"

  /// Starts a node with the options of `model` and these. A copy gets a snapshot of its disk, as after a power cut.
  @discardableResult
  func startStranger(
    like model: SimulatedMachine, isCopy: Bool, at address: SocketAddress? = nil, lacksRules: Bool = false,
    _ options: [String] = []
  ) -> SimulatedMachine {
    let stranger = SimulatedMachine(
      index: machines.count + strangers.count, name: Self.strangerPrefix + model.name, isBroker: model.isBroker,
      loops: 1,
      address: address ?? nextAddress(), disk: isCopy ? model.disk.copy() : SimulatedDisk(capacity: plan.diskBytes))
    stranger.disk.restart(afterPowerLoss: true, &random)
    stranger.isStranger = true
    stranger.lacksRules = lacksRules
    stranger.extraOptions = options
    strangers.append(stranger)
    start(stranger)
    return stranger
  }

  /// In some seeds, copies of some or all brokers run for ten seconds during the faults. Their `--join` resolves late.
  func scheduleCopies() {
    var random = SeededGenerator(seed: plan.seed ^ 0x636f_7069_6573)
    // A copy would post to the same receiver, and read the same database.
    guard random.below(4) == 0, plan.isClustered, !plan.hasWebhook, !plan.hasDatabase else { return }
    let count = random.below(2) == 0 ? plan.brokers : 1 + random.below(plan.brokers)
    after(.milliseconds(random.below(plan.duration.milliseconds + 1))) { [self] in
      resolvesStrangers = false
      for broker in brokers.prefix(count) { startStranger(like: broker, isCopy: true) }
      after(.seconds(5)) { self.resolvesStrangers = true }
      after(.seconds(10), removeStrangers)
    }
  }

  func removeStrangers() {
    for stranger in strangers {
      stranger.isHeld = true
      kill(stranger)
    }
    strangers = []
  }
}
