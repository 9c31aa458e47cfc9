internal import Core

/// Looks at old messages, forwards and backwards. The other clients are rarely so far behind that a broker needs its
/// index by topic. `PageCheck` and `BackwardPageCheck` judge the pages.
final class SimulatedLatecomer {
  private var random: SeededGenerator

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x7669_7369) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    func goOn() { cluster.after(.milliseconds(random.below(1500))) { self.performNextAction(cluster) } }
    let edges = cluster.machines.filter { $0.isUp && (!$0.isBroker || cluster.plan.brokersServeClients) }
    guard !edges.isEmpty else { return goOn() }
    let topic = "t\(random.below(max(1, cluster.ledger.topics.count)))"
    let count = 1 + random.below(40)
    let targets = [
      "/v1/history?topic=\(topic)&limit=\(count)", "/v1/events?topic=\(topic)&last=\(count)",
      "/v1/events?topic=%2B&last=\(1 + count / 10)", "/v1/events?topic=\(topic)&since=earliest&limit=\(count)",
      "/v1/events?topic=\(topic)&since=\(count)s&limit=\(count)",
    ]
    cluster.request("GET", targets[random.below(targets.count)], to: edges[random.below(edges.count)]) { _ in goOn() }
  }
}
