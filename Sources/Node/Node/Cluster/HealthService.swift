internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Journal
internal import Logging
internal import Placement
internal import Replica

/// A node's assessment of its own health, shared with all its event loops.
struct OwnHealth: Sendable {
  var reported = BrokerHealth()
  /// What is wrong with the disk, as a sentence without a full stop.
  var diskProblem: String?
  var setAsideFolders: [String] = []
  /// Why clients should use another node.
  var notReadyReason: String?
}

/// Monitors this node's health. It decides whether the node is ready for clients, tells the node's shards to transfer
/// their leadership if other brokers are healthier, and logs why.
///
/// ```
///   disk probe, pending reads and writes ─▶ disk ─┐
///   reports of all nodes ─────────────────────────┴─▶ HandOverPolicy ─▶ this node's report; the healthier brokers, for its shards
/// ```
final class HealthService {
  /// The disk counts as hanging if a probe takes longer than this, and also longer than `syncsPerHang` times a recent
  /// sync.
  private static let probeLimit = TimeSpan.milliseconds(2500)
  /// The same for a shard's own reads and writes, which can wait for those of all other shards.
  private static let shardLimit = TimeSpan.seconds(6)
  /// The disk counts as failing if a shard's reads have kept failing for this long.
  private static let failingReadsLimit = TimeSpan.seconds(1)
  private static let syncsPerHang: Int64 = 8
  /// A node is not ready after it has lacked leaders for this time. Elections and hand-overs are over by then.
  private static let readinessDelay = TimeSpan.seconds(3)
  /// For this long after a node was not ready, an unconfirmed shard makes it not ready again at once. Otherwise a node
  /// whose publishes only get through now and then would be ready most of the time.
  private static let probation = TimeSpan.seconds(20)

  private let peers: Peers
  private var own = OwnHealth()
  private var policy = HandOverPolicy()
  private var pauses = PauseWatch()
  private var probeCount = 0
  /// When the last probe finished.
  private var probedAt: RunningInstant
  /// A disk problem that the shards have found, even if the probe succeeds.
  private var shardProblem: (disk: BrokerHealth.Disk, text: String)?
  private var hasFailedLately = false
  private var isSlow = false
  private var repairedProblem: String?
  private var hasCheckFailed = false
  private var unservedSince: Instant?
  private var probationEnd = Instant.zero

  init(_ peers: Peers) {
    self.peers = peers
    probedAt = peers.runningTime
  }

  private var plan: NodePlan { peers.plan }
  private var name: String { plan.configuration.name }

  // MARK: The disk

  /// Runs every 50 ms.
  func tick() {
    pauses.tick(at: peers.now, pausedTime: peers.pausedTime)
    guard let findings = plan.store?.probe.findings else { return }
    if exchange(&probeCount, with: findings.count) != findings.count {
      probedAt = peers.runningTime
      record(findings)
    }
    let wait = peers.runningTime - (probedAt + DiskProbe.interval)
    if wait > hangLimit(atLeast: Self.probeLimit, sharers: 1) {
      setDisk(.hangs, "hangs: a write does not complete")
    } else if let shardProblem, shardProblem.disk == .hangs || findings.failure == nil {
      // Writes also wait for file descriptors. Only the probe's error tells the operator that the disk is not to blame.
      let cause: String = findings.failure.map { "; \($0)" } ?? ""
      setDisk(shardProblem.disk, shardProblem.text + cause)
    } else if let failure = findings.failure {
      setDisk(.fails, "cannot be used: \(failure)")
    } else {
      setDisk(.works, nil)
    }
    // The policy decides with the next report, which is due at once then.
    if let due = policy.confirmsAt, policy.healthierBrokers.isEmpty, peers.now >= due {
      plan.sharedState.statusChanged()
    }
  }

  func observe(_ shards: [ReplicaStatus]) {
    hasFailedLately = shards.contains { $0.hasFailedLately || $0.condition == .full }
    let limit = hangLimit(atLeast: Self.shardLimit, sharers: shards.count)
    if shards.contains(where: { $0.diskWait > limit }) {
      shardProblem = (.hangs, "hangs: reads or writes of a shard do not complete")
    } else if let failing = shards.first(where: {
      $0.readsFailingSince.map { peers.now - $0 >= Self.failingReadsLimit } == true
    }) {
      shardProblem = (.fails, "cannot be used: the reads of shard \(failing.shard) fail")
    } else {
      shardProblem = nil
    }
  }

  private func hangLimit(atLeast limit: TimeSpan, sharers: Int) -> TimeSpan {
    max(
      limit,
      TimeSpan(nanoseconds: (own.reported.syncTimes?.shortest.nanoseconds ?? 0) * Self.syncsPerHang * Int64(sharers)))
  }

  private func record(_ findings: DiskProbe.Findings) {
    if let problem = findings.repairedProblem, problem != repairedProblem { plan.log.logRepairedState(problem) }
    repairedProblem = findings.repairedProblem
    if let error = findings.checkFailure, !hasCheckFailed { plan.log.logFailedCheck(error) }
    hasCheckFailed = findings.checkFailure != nil
    for folder in findings.setAsideFolders where !own.setAsideFolders.contains(folder) {
      plan.log.error(
        "set-aside",
        "The folder shards/\(folder) was set aside, because the node did not expect it or could not read it. It may contain messages."
          + " See 'Damage' in docs/operate/operations.md.")
    }
    own.setAsideFolders = findings.setAsideFolders
    own.reported.lacksInodes = plan.store?.directory.reserve.lacksInodes ?? false
    recordSyncTimes(findings.times)
    plan.sharedState.setHealth(own)
  }

  private func recordSyncTimes(_ times: [TimeSpan]) {
    guard times.count == DiskProbe.keptTimes, let shortest = times.min(), let longest = times.max() else { return }
    own.reported.syncTimes = BrokerHealth.SyncTimes(shortest: shortest, longest: longest)
    let fields: KeyValuePairs<String, LogValue> = ["milliseconds": LogValue(shortest.milliseconds)]
    if !isSlow, shortest >= NodeView.slowSync {
      isSlow = true
      plan.log.warning(
        "disk-slow",
        "The disk of \(name) is slow, which delays publishes and elections. Check what else uses or throttles it.",
        fields)
    } else if isSlow, longest < NodeView.slowSync {
      isSlow = false
      plan.log.info("disk-fast", "The disk of \(name) is no longer slow.", fields)
    }
  }

  private func setDisk(_ disk: BrokerHealth.Disk, _ text: String?) {
    guard disk != own.reported.disk else { return }
    own.reported.disk = disk
    own.diskProblem = text.map { "the disk of \(name) \($0)" }
    plan.sharedState.setHealth(own)
    plan.sharedState.statusChanged()
    guard let text else { return plan.log.info("disk-works", "The disk of \(name) works again.") }
    let effect =
      plan.configuration.isClustered
      ? "Other brokers take over its shards if they can." : "Publishes and reads can fail."
    plan.log.error("disk-unfit", "The disk of \(name) \(text). \(effect) Check the disk and its file system.")
  }

  // MARK: The cluster

  /// Runs with every report of this node.
  func update(_ status: StatusPage, _ health: ClusterHealth) {
    guard plan.configuration.isClustered else { return }
    if plan.store != nil { updateLeadership(status) }
    updateReadiness(status, health)
    plan.sharedState.setHealth(own)
  }

  private func updateLeadership(_ status: StatusPage) {
    let nodes = status.nodes
    // Without a report, the impairment of a broker is unknown.
    let successors = nodes.prefix(status.reports.count).dropFirst().filter {
      $0.isBroker && status.peers.member($0.id)?.isDraining == false
    }
    let before = policy.healthierBrokers
    let wasReachable = policy.isReachable
    let leadsShards = status.own.shards.contains(where: \.isLeader)
    policy.update(own: nodes[0], nodes: nodes, successors: successors, leadsShards: leadsShards, at: peers.now)
    reportImpairment()
    if policy.isReachable != wasReachable { peers.postToAll(.broker(.reachable(policy.isReachable))) }
    guard policy.healthierBrokers != before else { return }
    peers.postToAll(.broker(.healthierBrokers(policy.healthierBrokers)))
    guard before.isEmpty, leadsShards else { return }
    let apart = nodes.filter { $0.unreachable.contains(plan.node) || $0.unsteady.contains(plan.node) }.map(\.name)
    let path = apart.isEmpty ? nil : "\(apart.joined(separator: ", ")) cannot reach it; check the network between them"
    let reason = own.diskProblem ?? path ?? nodes[0].slowDiskReason(among: nodes) ?? "other brokers are healthier"
    plan.log.warning("hands-over", "\(name) hands its shards over to other brokers, because \(reason).")
  }

  private func reportImpairment() {
    var impairment = policy.impairment
    impairment.keepsPausing = pauses.keepsPausing
    impairment.hasFailedLately = hasFailedLately
    let before = exchange(&own.reported.impairment, with: impairment)
    if impairment != before { plan.sharedState.statusChanged() }
    guard impairment.keepsPausing, !before.keepsPausing else { return }
    plan.log.warning(
      "pauses",
      "\(name) stalls repeatedly, so other brokers are preferred as leaders. Check the processors and memory of its machine."
    )
  }

  private func updateReadiness(_ status: StatusPage, _ health: ClusterHealth) {
    // A leader with a full disk confirms nothing, but serves readers.
    if !health.lacksAllLeaders { plan.sharedState.reachedLeader() }
    let reason = reasonToUseAnotherNode(status, health)
    unservedSince = reason == nil ? nil : unservedSince ?? peers.now
    let delay = peers.now < probationEnd && !status.own.unproven.isEmpty ? .zero : Self.readinessDelay
    let lasting = unservedSince.map { peers.now - $0 >= delay } == true ? reason : nil
    if lasting != nil { probationEnd = peers.now + Self.probation }
    if own.notReadyReason == nil, let lasting { plan.log.warning("not-ready", lasting) }
    own.notReadyReason = lasting
  }

  /// Returns why this node should report that it is not ready, or nil.
  ///
  /// If no other node could do better, an edge stays ready: its clients can still read, and a load balancer would
  /// otherwise hide the status that explains the outage. A broker that reaches no leader at all is never ready, because
  /// it cannot know whether the others have a majority without it.
  private func reasonToUseAnotherNode(_ status: StatusPage, _ health: ClusterHealth) -> String? {
    if plan.store != nil, health.lacksAllLeaders {
      return
        "This broker reaches no leader of any shard, so it cannot serve clients. Start the other brokers, or check the network to them."
    }
    let others = status.reports.dropFirst().filter { $0.mapVersion != nil }
    let alternatives = others.filter { status.peers.member($0.node)?.servesClients == true }
    if health.lacksLeaders, !status.own.unreachable.isEmpty, alternatives.contains(where: \.unreachable.isEmpty) {
      let brokers = status.own.unreachable.map(plan.sharedState.name).joined(separator: ", ")
      return
        "This node cannot reach \(brokers), but other nodes can. Use another node, and check the network of this one."
    }
    // A link that is too congested for publishes also loses the reports of healthier nodes, so a missing report counts
    // as a possible alternative.
    let missesReports = status.peers.members.contains { member in
      member.servesClients && [.alive, .suspect].contains(member.status) && !others.contains { $0.node == member.node }
    }
    guard !status.own.unproven.isEmpty, missesReports || alternatives.contains(where: \.unproven.isEmpty) else {
      return nil
    }
    return "Publishes through this node are not confirmed. Use another node, and check the network of this one."
  }
}
