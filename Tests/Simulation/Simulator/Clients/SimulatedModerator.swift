internal import Core

/// Writes to a room, and removes some of its messages. In the end the history has none of those, and has the others.
final class SimulatedModerator {
  private static let topic = "m/room"

  private var random: SeededGenerator
  /// The acknowledged messages, oldest first, that nobody has tried to remove.
  private var kept: [String] = []
  private var removed: [String] = []
  private var written = 0

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x6d6f_6465) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    func goOn() { cluster.after(.milliseconds(random.below(800))) { self.performNextAction(cluster) } }
    guard let node = cluster.randomEdge else { return goOn() }
    guard kept.isEmpty || random.below(3) > 0 else {
      let position = kept.remove(at: random.below(kept.count))
      return cluster.request("DELETE", "/v1/history?topic=\(Self.topic)&position=\(position)", to: node) { response in
        if response?.status == 204 {
          self.removed.append(position)
          cluster.report.removedMessages += 1
        }
        goOn()
      }
    }
    written += 1
    cluster.request("POST", "/v1/topics/\(Self.topic)", body: "line \(written)", to: node) {
      response throws(CheckError) in
      if let response, response.status == 200, let position = try ReceivedJSON.members(of: response.body)["position"] {
        self.kept.append(position)
      }
      goOn()
    }
  }

  /// For a cluster that has recovered. A backup is older than some removals, and uses positions again.
  func checkHistory(_ cluster: SimulatedCluster) throws {
    guard cluster.report.restores == 0, !cluster.shards.contains(where: cluster.isStoppedByDamage) else { return }
    var history: [String] = []
    while true {
      let before = history.first.map { "&before=\($0)" } ?? ""
      let body = try cluster.require(200, "GET", "/v1/history?topic=\(Self.topic)&limit=7\(before)")
      let events = try ReceivedJSON.elements(of: ReceivedJSON.members(of: body)["events"] ?? "")
      guard !events.isEmpty else { break }
      history = try events.compactMap { try ReceivedJSON.members(of: $0)["position"] } + history
    }
    if let position = removed.first(where: history.contains) {
      throw CheckError("the history has the message at \(position), which was removed")
    }
    // Retention takes the oldest ones.
    let expected = cluster.plan.hasShortRetention ? Array(kept.drop { !history.contains($0) }) : kept
    if let position = expected.first(where: { !history.contains($0) }) {
      throw CheckError("the history lacks the message at \(position), which nobody has removed")
    }
  }
}
