public import Core

/// What a node sends to other nodes, without the headers of TLS, TCP and UDP.
public struct Traffic: Sendable {
  public var linkBytes = 0
  public var gossipBytes = 0
}

/// What a large cluster costs by itself, and how quickly it reacts.
public struct ScaleReport: Sendable {
  /// From the start until an edge lists all nodes as alive, and the cluster as healthy.
  public var forming = TimeSpan.zero
  /// For one node and one second.
  public var broker = Traffic()
  public var edge = Traffic()
  /// From a power cut of the leader of shard 0 until an edge has published to that shard.
  public var failover = TimeSpan.zero
  /// From that power cut until an edge lists the broker as dead.
  public var detection = TimeSpan.zero

  private static let measuredSeconds = 5

  /// Runs whole nodes with one event loop each, and a few clients.
  public init(brokers: Int, edges: Int, shards: Int) throws(Violation) {
    var plan = SimulationPlan(scenario: 1)
    plan.brokers = brokers
    plan.edges = edges
    plan.shards = shards
    plan.eventLoops = 1
    plan.publishers = 1
    plan.subscribers = 1
    plan.consumers = 0
    plan.thinkMilliseconds = 1000
    let cluster = SimulatedCluster(plan)
    try cluster.run(checkingRecovery: false) { try measure(cluster) }
  }

  private mutating func measure(_ cluster: SimulatedCluster) throws {
    try cluster.waitForStatus("all nodes report") { status in
      try ReceivedJSON.members(of: Bytes(status["cluster"] ?? ""))["state"] == "healthy"
        && Self.nodes(in: status).count { $0["uptime"] != nil } == cluster.machines.count
    }
    forming = cluster.now - .zero

    // Gossip still repeats the news of the start for a while.
    try cluster.wait(.seconds(10))
    for machine in cluster.machines { machine.sent = Traffic() }
    try cluster.wait(.seconds(Self.measuredSeconds))
    broker = Self.mean(of: cluster.brokers)
    edge = Self.mean(of: cluster.machines.filter { !$0.isBroker })

    guard let leader = cluster.leader(of: 0)?.machine,
      let topic = (0...).lazy.map({ "c/\($0)" }).first(where: { cluster.ledger.map.shard(of: Bytes($0)).index == 0 })
    else { throw CheckError("shard 0 has no leader") }
    let cutAt = cluster.now
    cluster.kill(leader, cuttingPower: true)
    try cluster.require(200, "POST", "/v1/topics/\(topic)", body: "x")
    failover = cluster.now - cutAt
    try cluster.waitForStatus("the broker is dead") { try Self.nodes(in: $0).contains { $0["state"] == "dead" } }
    detection = cluster.now - cutAt
  }

  private static func nodes(in status: [String: String]) throws -> [[String: String]] {
    try ReceivedJSON.elements(of: status["nodes"] ?? "").map { try ReceivedJSON.members(of: $0) }
  }

  private static func mean(of machines: [SimulatedMachine]) -> Traffic {
    func mean(_ bytes: (Traffic) -> Int) -> Int {
      machines.reduce(0) { $0 + bytes($1.sent) } / (machines.count * measuredSeconds)
    }
    return Traffic(linkBytes: mean(\.linkBytes), gossipBytes: mean(\.gossipBytes))
  }
}

extension SimulatedCluster {
  fileprivate func waitForStatus(_ goal: String, _ isReached: ([String: String]) throws -> Bool) throws {
    let end = now + .seconds(180)
    while try !isReached(ReceivedJSON.members(of: require(200, "GET", "/v1/cluster"))) {
      guard now < end else { throw CheckError("it took more than three minutes until \(goal)") }
      try wait(.milliseconds(500))
    }
  }
}
