internal import Core
internal import Raft
internal import Replica

/// Changes the settings of the cluster while faults happen, through any node, and often twice at once.
final class SimulatedAdministrator {
  /// No node of a cluster that exists may obey them.
  static let wrongOptions = [
    "--retention", "1s", "--topic-retention", "+=1s", "--unstored", "t0", "--durability", "memory", "--replicas", "1",
  ]

  private var random: SeededGenerator
  /// The change that has made each version.
  private var confirmed: [Int: String] = [:]
  private var waitingRequests = 0

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x7365_7474) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard cluster.injectsFaults else { return }
    cluster.after(.milliseconds(random.below(3) == 0 ? 0 : random.below(6000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge else { return }
    let body = nextChange(cluster.plan)
    waitingRequests += 1
    cluster.requestChange("/v1/settings", body: body, to: node) { [self] response throws(CheckError) in
      waitingRequests -= 1
      cluster.log("the change \(body) through \(node.name): \(response?.body.text ?? "no answer")")
      guard let response, response.status == 200 else { return }
      let fields = try ReceivedJSON.members(of: response.body)
      guard fields["applied"] == "true", let version = fields["version"].flatMap({ Int($0) }) else { return }
      if let other = confirmed.updateValue(body, forKey: version), other != body {
        throw CheckError("both \(other) and \(body) were confirmed as version \(version) of the settings")
      }
    }
  }

  private func nextChange(_ plan: SimulationPlan) -> String {
    switch random.below(6) {
    case 2, 3: plan.randomRules(&random)
    case 0: #"{"max-message":"\#(1024 + random.below(1024))KiB"}"#
    // With fewer replicas than planned, the damaged disks could be a majority.
    case 1: #"{"replicas":\#(plan.replicas + random.below(plan.brokers - plan.replicas + 1))}"#
    default:
      #"{"retention":"\#((random.below(2) == 0 ? plan.retentionAge : nil) ?? "\(365 + random.below(365))d"),1GiB"}"#
    }
  }

  /// Returns to the planned replicas. All nodes must then have the same settings, which are not older than any
  /// confirmed ones.
  func finish(_ cluster: SimulatedCluster) throws {
    try cluster.wait(until: "all changes of the settings have ended") { waitingRequests == 0 }
    try cluster.require(
      200, "POST", "/v1/settings?confirm=true", body: #"{"replicas":\#(cluster.plan.replicas),"max-message":"2MiB"}"#)
    let deadline = cluster.now + .seconds(90)
    while let problem = try findProblem(cluster) {
      guard cluster.now < deadline else { throw CheckError(problem) }
      try cluster.wait(.seconds(1))
    }
  }

  private func findProblem(_ cluster: SimulatedCluster) throws -> String? {
    var answers: [Bytes?] = []
    for node in cluster.machines {
      cluster.request("GET", "/v1/settings", to: node) { answers.append($0?.status == 200 ? $0?.body : nil) }
    }
    try cluster.wait(until: "the nodes have answered") { answers.count == cluster.machines.count }
    guard let first = answers[0], answers.allSatisfy({ $0 == first }) else {
      return "the nodes have different settings: \(answers.map { $0?.text })"
    }
    let version = try ReceivedJSON.members(of: first)["version"].flatMap { Int($0) } ?? 0
    guard confirmed.keys.allSatisfy({ $0 < version }) else { return "a confirmed change is missing in \(first.text)" }
    let unfinished = cluster.shards.first {
      cluster.leader(of: $0)?.status.raft.membership.voters.count != cluster.plan.replicas
    }
    return unfinished.map { "shard \($0) does not get the \(cluster.plan.replicas) replicas of the settings" }
  }
}

extension SimulationPlan {
  /// A change to some rules in any order. They delete messages only if the clients of this plan can lose some.
  func randomRules(_ random: inout SeededGenerator) -> String {
    // None covers another, because such rules are refused in the wrong order. Some overlap.
    var filters = ["t0", "t1/#", "t3", "t4/#", "t5", "n/#", "p/#", "+/stored", SimulatedMember.topic]
    // A clock can be 30 days behind, and stamp messages while no majority corrects it. An ample age must exceed that.
    let limits = [ruleLimits, "forever", "90d:1GiB"] + (hasShortRetention ? ["1s", "3s", "3s:1GiB"] : [])
    let rules = (0..<random.below(5)).map { _ in
      "\(filters.remove(at: random.below(filters.count)))=\(limits[random.below(limits.count)])"
    }
    return #"{"topic-retention":"\#(rules.isEmpty ? "none" : rules.joined(separator: ","))"}"#
  }
}
