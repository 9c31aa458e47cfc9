internal import Core

/// Splits shards, cancels plans, and changes retention rules, through any node and while faults happen.
final class SimulatedSplitter {
  enum Step { case appended, committed, born, elected, complete }

  static let path = "/v1/cluster/shards"
  /// A broker needs fewer operations of its disk to create a child from a short log.
  static let operationsOfBirth = 64
  /// Each shard makes the run slower. The last plan can exceed this.
  private static let enoughSplits = 5
  private static let filters = ["t0", "t1/#", "t3", "t4/#", "t5", "n/#", "p/#", SimulatedMember.topic]

  private var random: SeededGenerator
  /// A plan is a promise only if no cancellation can have followed it.
  private var hasCancelled = false
  private var waitingRequests = 0
  /// By child. It is only used for lookup.
  private var reachedSteps: [ShardID: Set<Step>] = [:]
  /// How many of the steps get a fault.
  private let faultPercent: Int

  init(seed: UInt64) {
    random = SeededGenerator(seed: seed ^ 0x7370_6c69_74)
    faultPercent = [10, 25, 50][random.below(3)]
  }

  /// Random faults rarely hit the few milliseconds of a step, so some are aimed at the first broker that takes it.
  func reached(_ step: Step, of child: ShardID, on broker: SimulatedMachine, _ cluster: SimulatedCluster) {
    guard reachedSteps[child, default: []].insert(step).inserted, random.below(100) < faultPercent else { return }
    let kinds = random.below(2) == 0 && !cluster.plan.faults.isEmpty ? cluster.plan.faults : cluster.plan.faultsOfSplits
    let kind = kinds[random.below(kinds.count)]
    let victim = random.below(3) > 0 ? broker : nil
    cluster.after(.milliseconds(random.below([1, 5, 30][random.below(3)]))) {
      guard cluster.injectsFaults, cluster.inject(kind, on: victim) else { return }
      cluster.log("the split of shard \(child) is \(step), and gets a fault: \(kind.rawValue)")
      cluster.report.faults[kind, default: 0] += 1
      cluster.report.faultsInSplits += 1
    }
  }

  /// In a short run, the faults go on until they have met some splits.
  func waitForEnoughSplits(_ cluster: SimulatedCluster) throws {
    while cluster.ledger.earlierCursors.count < Self.enoughSplits, cluster.now - .zero < .seconds(40) {
      try cluster.wait(.seconds(1))
    }
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard cluster.injectsFaults else { return }
    let pause = random.below(random.below(3) == 0 ? 300 : Int(cluster.plan.duration.milliseconds) / 4)
    cluster.after(.milliseconds(pause)) { self.performNextAction(cluster) }
    guard cluster.ledger.committedCount > 0, let node = cluster.randomEdge else { return }
    if random.below(3) == 0 {
      send(cluster.plan.randomRules(&random), target: "/v1/settings", to: node, cluster)
    } else if cluster.ledger.promisedShards > cluster.shards.count, random.below(2) == 0 {
      (hasCancelled, cluster.ledger.promisedShards) = (true, 0)
      cluster.request("DELETE", Self.path, to: node)
    } else if cluster.ledger.earlierCursors.count < Self.enoughSplits {
      split(through: node, cluster)
    }
  }

  func split(through node: SimulatedMachine, _ cluster: SimulatedCluster) {
    let filter = Self.filters[random.below(Self.filters.count)]
    let together = cluster.plan.keepsFirstLevelTogether ? #","together":["+"]"# : ""
    switch random.below(6) {
    case 0: send(#"{"topics":"\#(random.below(8) == 0 ? "n/mixed" : filter)"}"#, to: node, cluster)
    case 2, 3: send(#"{"to":\#(cluster.shards.count + 1 + random.below(3))\#(together)}"#, to: node, cluster)
    default:
      let count = cluster.shards.count
      send(#"{"shard":\#(random.below(count)),"to":\#(count + 1)\#(together)}"#, to: node, cluster)
    }
  }

  private func send(_ body: String, target: String = path, to node: SimulatedMachine, _ cluster: SimulatedCluster) {
    let restores = cluster.report.restores
    waitingRequests += 1
    cluster.ambush(cluster.brokers[random.below(cluster.plan.brokers)], percent: cluster.plan.ambushPercent)
    for broker in cluster.brokers where random.below(100) < cluster.plan.interruptedStartPercent {
      broker.operationsAfterSplit = random.below(Self.operationsOfBirth)
    }
    cluster.requestChange(target, body: body, to: node) { [self] response throws(CheckError) in
      waitingRequests -= 1
      cluster.log("the split \(body) through \(node.name): \(response?.body.text ?? "no answer")")
      // A restore takes back what was promised.
      guard let response, cluster.report.restores == restores else { return }
      switch response.status {
      case 200 where target == Self.path:
        let planned = try ReceivedJSON.members(of: response.body)["planned"].flatMap { Int($0) }
        guard let planned else { throw CheckError("\(response.body.text) has no plan") }
        if !hasCancelled { cluster.ledger.promisedShards = max(cluster.ledger.promisedShards, planned) }
      case 200: cluster.report.ruleChanges += 1
      // The node may know other shards than the ledger did.
      case 400 where !body.contains("topic"): break
      case 409, 503, 507: break
      default: throw CheckError("\(node.name) answers \(body) with \(response.status): \(response.body.text)")
      }
    }
  }

  func waitForPlans(_ cluster: SimulatedCluster) throws {
    try cluster.wait(until: "all requests to split have ended") { waitingRequests == 0 }
    try cluster.waitForSplits()
  }
}

extension SimulatedCluster {
  /// Checks that the accepted plans finish, and that all running nodes learn it.
  func waitForSplits(within limit: TimeSpan = .seconds(90)) throws {
    let deadline = now + limit
    while !shards.contains(where: isStoppedByDamage), let problem = try findUnfinishedSplit() {
      guard now < deadline else {
        logReplicas()
        let status = try ReceivedJSON.members(of: require(200, "GET", "/v1/cluster"))["cluster"]
        throw CheckError("the splits do not finish: \(problem); the status is \(status ?? "")")
      }
      try wait(.milliseconds(500))
    }
  }

  private func findUnfinishedSplit() throws -> String? {
    let nodes = machines.filter(\.isUp)
    guard !nodes.isEmpty else { return "no node runs" }
    var answers: [(node: String, body: Bytes?)] = []
    for node in nodes { request("GET", SimulatedSplitter.path, to: node) { answers.append((node.name, $0?.body)) } }
    try wait(until: "the nodes have answered") { answers.count == nodes.count }
    for (node, body) in answers {
      guard let body else { return "\(node) does not answer" }
      let fields = try ReceivedJSON.members(of: body)
      guard fields["splitting"] == "false", fields["count"] == "\(shards.count)" else {
        return "\(node) says \(body.text.prefix(120))"
      }
    }
    return shards.count < ledger.promisedShards ? "\(ledger.promisedShards) shards were planned" : nil
  }
}
