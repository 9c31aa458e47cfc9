internal import Core
internal import Raft
internal import Replica

/// Compares what each node says about the cluster with what clients get, and with what the simulator has done to it.
struct StatusCheck {
  /// What one node says.
  private struct Claims {
    var state = ""
    var publishing = ""
    var reasons = ""
    var isAlive = false
    var isReady = false
    var isSafe = false
    var metrics: [String] = []

    var agreeWithMetrics: Bool {
      metrics.contains("tidings_cluster_healthy 1") == (state == "healthy")
        && metrics.contains("tidings_cluster_refusing_shards 0") == (publishing == "ok")
    }
  }

  let cluster: SimulatedCluster
  let service: ServiceCheck
  let truth: FaultTruth
  /// What the shards had committed at some time after the faults began.
  let committed: (offsets: [Int], at: Instant)
  let lag: LagWatch

  /// A voter that still lacks an entry after this time is far behind.
  private static let longestLag = TimeSpan.seconds(10)
  /// The time for an election, and for the reports about it.
  private static let newsTime = TimeSpan.seconds(3)

  /// The status must be true all the time. One that is only true now and then would pass a check that waits for it.
  func run(for span: TimeSpan) throws {
    let end = cluster.now + span
    repeat {
      let start = cluster.now
      if let disagreement = try findDisagreement(since: start), !hasNewFailure(at: start) {
        throw CheckError("the status is not true: \(disagreement)")
      }
      try cluster.wait(.milliseconds(700))
    } while cluster.now < end
  }

  /// A rare operation, such as a rename, can fail long after its fault began. The election that follows is news.
  private func hasNewFailure(at time: Instant) -> Bool {
    cluster.brokers.contains { $0.firstFailures.values.contains { time < $0 + Self.newsTime } }
  }

  private func findDisagreement(since start: Instant) throws -> String? {
    let nodes = cluster.machines.filter { $0.process?.isPaused == false }
    let acknowledged = try service.countAcknowledged(through: nodes)
    let isAnyServed = zip(nodes, acknowledged).contains { servesClients($0) && $1 == service.topics.count }
    let areEdgesServed = zip(nodes, acknowledged).allSatisfy { $0.isBroker || $1 == service.topics.count }
    for (index, claims) in try collectClaims(of: nodes).enumerated() {
      let node = nodes[index]
      // A node that waits for its disk on an event loop says nothing, which is no lie.
      guard let claims else {
        if truth.isHealthy(node) { return "\(node.name) does not answer" }
        continue
      }
      if truth.isHealthy(node), !claims.isAlive { return "\(node.name) works, but says that it is stuck" }
      let isServed = acknowledged[index] == service.topics.count
      // On very slow disks, a publish can have stalled or timed out although those of this check got through.
      // If no node is unhealthy, its shard is the cause, and the status is right to say so.
      let hasOtherFailed = truth.unhealthy.isEmpty && start < cluster.lastUnconfirmedPublish + Self.newsTime
      let wasLucky = isServed && (hasOtherFailed || truth.erratic.contains { $0 === node })
      // Balancing can move a leader at any time, and a report from that moment truly has none. It is replaced within
      // seconds. This never excuses a claim that publishing works, and the caller bounds the elections.
      let isAfterElection = start < cluster.lastElection + Self.newsTime
      // Lost packets can cost a fit majority its leader. A publish that has failed before the next one was elected says
      // nothing about the status, which was read afterwards.
      let hasRecovered = !isServed && truth.hasHealthyMajority && truth.isHealthy(node) && start < cluster.lastElection
      // A node stays ready for 3 s after it has lost a leader, so that elections do not take it out of a load balancer.
      let isReplaceable = isAnyServed && servesClients(node) && !isAfterElection
      let aboutService = checkService(
        claims, isServed: isServed, isReplaceable: isReplaceable,
        mustSayOK: areEdgesServed && !isAfterElection)
      let problem =
        (wasLucky || hasRecovered ? nil : aboutService)
        ?? checkRedundancy(claims, isInformed: truth.isHealthy(node), hadTrouble: isAfterElection || hasOtherFailed)
      if let problem {
        return "\(node.name) \(problem) (\(claims.state), publishing \(claims.publishing): \(claims.reasons))"
      }
      // The metrics and the status come with separate requests, and a leader can change between them. So a difference
      // counts only if the next two requests show it too.
      if !claims.agreeWithMetrics, let again = try collectClaims(of: [node])[0], !again.agreeWithMetrics {
        return "\(node.name) has metrics that differ from its status (\(again.state), publishing \(again.publishing))"
      }
    }
    return nil
  }

  private func servesClients(_ node: SimulatedMachine) -> Bool { !node.isBroker || cluster.plan.brokersServeClients }

  /// `isReplaceable`: clients of this node would be served by another one.
  private func checkService(_ claims: Claims, isServed: Bool, isReplaceable: Bool, mustSayOK: Bool) -> String? {
    if !isServed, claims.publishing == "ok" || claims.state == "healthy" {
      return "fails publishes, but does not say so"
    }
    if !isServed, isReplaceable, claims.isReady { return "fails publishes that other nodes serve, but is ready" }
    // The shards of filters were not tried.
    guard isServed, service.topics.count == cluster.shards.count else { return nil }
    if mustSayOK, claims.publishing != "ok" { return "serves all publishes, but denies it" }
    return claims.isReady ? nil : "serves all publishes, but is not ready"
  }

  /// `isInformed`: the node hears enough of the others to name the cause.
  private func checkRedundancy(_ claims: Claims, isInformed: Bool, hadTrouble: Bool) -> String? {
    let memberships = cluster.shards.map { cluster.leader(of: $0)?.status.raft.membership.voters ?? [] }
    let needed = truth.suspects.filter { suspect in
      memberships.contains { voters in voters.contains { $0 == suspect.disk.nodeID } }
    }
    if !needed.isEmpty || hasLaggingVoter || memberships.contains(where: { $0.count < cluster.plan.replicas }) {
      if claims.state == "healthy" || claims.isSafe {
        return "says that a broker can stop, but a shard lacks a fit replica"
      }
    } else if truth.unhealthy.isEmpty, !hadTrouble, claims.state != "healthy" {
      // The status may name a broker that has really lagged. The leader must first see a quicker write, and then report
      // that.
      let isTrue = lag.brokers(within: Self.newsTime + Self.newsTime).contains { claims.reasons.contains($0) }
      if !isTrue { return "reports a problem that does not exist" }
    }
    return needed.first { isInformed && !claims.reasons.contains($0.name) }.map { "does not name \($0.name)" }
  }

  private var hasLaggingVoter: Bool {
    guard cluster.now - committed.at >= Self.longestLag else { return false }
    return committed.offsets.enumerated().contains { shard, offset in
      let voters = cluster.leader(of: shard)?.status.raft.membership.voters ?? []
      return cluster.replicas(of: shard).contains { machine, status in
        machine.disk.nodeID.map(voters.contains) == true && status.raft.last.value < offset
      }
    }
  }

  /// Nil for a node that does not answer.
  private func collectClaims(of nodes: [SimulatedMachine]) throws -> [Claims?] {
    let targets = ["/v1/cluster", "/readyz", "/readyz/cluster", "/metrics", "/healthz"]
    var responses: [[SimulatedRequest.Response?]] = nodes.map { _ in targets.map { _ in nil } }
    var waiting = nodes.count * targets.count
    for (index, node) in nodes.enumerated() {
      for (number, target) in targets.enumerated() {
        cluster.request("GET", target, to: node) { response in
          responses[index][number] = response
          waiting -= 1
        }
      }
    }
    try cluster.wait(until: "the nodes have answered") { waiting == 0 }
    return try responses.map { answers in
      guard let status = answers[0], status.status == 200, let metrics = answers[3] else { return nil }
      let summary = try ReceivedJSON.members(of: Bytes(ReceivedJSON.members(of: status.body)["cluster"] ?? ""))
      return Claims(
        state: summary["state"] ?? "", publishing: summary["publishing"] ?? "", reasons: summary["why"] ?? "",
        isAlive: answers[4]?.status == 200, isReady: answers[1]?.status == 200, isSafe: answers[2]?.status == 200,
        metrics: metrics.body.lines(startingWith: "tidings_cluster_"))
    }
  }
}

/// Notices the replicas whose disks lack what was committed seconds ago. With syncs of 300 ms, a few snapshots and new
/// segments in a row do that to a broker that has no fault, and the status is right to name it.
///
/// The same can keep a whole shard from committing. The publishes of a check miss the start of such a stall.
final class LagWatch {
  private static let interval = TimeSpan.milliseconds(250)
  private static let lag = TimeSpan.seconds(3)

  private unowned let cluster: SimulatedCluster
  private var seenAt: [String: Instant] = [:]
  /// By shard: the offset that is committed, and since when its leader has had a later entry.
  private var waiting: [Int: (committed: Offset, since: Instant)] = [:]

  init(_ cluster: SimulatedCluster) {
    self.cluster = cluster
    sample()
  }

  func brokers(within span: TimeSpan) -> Set<String> { Set(seenAt.filter { cluster.now - $0.value <= span }.keys) }

  private func sample() {
    let committed = cluster.ledger.shards.map(\.entries.count)
    cluster.after(Self.lag) { [weak self] in self?.compare(with: committed) }
    cluster.after(Self.interval) { [weak self] in self?.sample() }
    for shard in cluster.shards { noteStall(of: shard) }
  }

  private func noteStall(of shard: Int) {
    guard let raft = cluster.leader(of: shard)?.status.raft, raft.last > raft.committed else {
      return waiting[shard] = nil
    }
    guard let (committed, since) = waiting[shard], committed == raft.committed else {
      return waiting[shard] = (raft.committed, cluster.now)
    }
    if cluster.now - since >= ServiceCheck.stalledAfter { cluster.lastUnconfirmedPublish = cluster.now }
  }

  private func compare(with committed: [Int]) {
    for (shard, offset) in committed.enumerated() {
      for (machine, status) in cluster.replicas(of: shard) where status.raft.durable.value < offset {
        seenAt[machine.name] = cluster.now
      }
    }
  }
}
