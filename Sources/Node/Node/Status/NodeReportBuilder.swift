internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Edge
internal import EdgeKit
internal import Hosting
internal import JSON
internal import Journal
internal import Placement
internal import Raft
internal import Replica
internal import ShardAPI

/// Creates this node's report from the reports of its event loops.
struct NodeReportBuilder {
  /// The alert `TidingsReadersWait` has the same limits.
  private static let longReaderWait = TimeSpan.seconds(2)
  /// It is longer than a read waits for a shard that does not answer, which has a message of its own.
  private static let longQueueWait = TimeSpan.seconds(10)
  /// A reader scans less in a moment. And under load, the index is always somewhat behind.
  private static let muchUnindexed = (withObstacle: 1 << 20, otherwise: 128 << 20)
  private static let namedAccounts = 3
  /// A cluster is not healthy while live messages wait this long.
  static let lateDelivery = TimeSpan.seconds(3)

  let plan: NodePlan
  let reports: [LoopReport]
  let now: Instant
  /// The time of this machine's clock, even if it is wrong.
  let clock: WallTime

  private let shards: [ReplicaStatus]
  private let health: OwnHealth
  /// For all event loops together, in tenths of a message per second.
  private let publishRate: UInt64
  private let deliverRate: UInt64

  init(plan: NodePlan, reports: [LoopReport], now: Instant, clock: WallTime) {
    self.plan = plan
    self.reports = reports
    self.now = now
    self.clock = clock
    shards = reports.flatMap(\.shards).sorted { $0.shard < $1.shard }
    health = plan.sharedState.health
    publishRate = NodeReportBuilder.tenths(reports, \.published)
    deliverRate = NodeReportBuilder.tenths(reports, \.delivered)
  }

  func build() -> NodeReport {
    var report = NodeReport(node: plan.node, json: Bytes())
    report.connections = UInt64(reports.reduce(0) { $0 + $1.edge.transports.reduce(0) { $0 + $1.connections } })
    report.published = UInt64(reports.reduce(0) { $0 + $1.edge.counters.published })
    report.delivered = UInt64(reports.reduce(0) { $0 + $1.edge.deliveredTotal })
    report.publishRate = publishRate
    report.deliverRate = deliverRate
    let totals = Dictionary(reports.flatMap(\.edge.plugins.totals), uniquingKeysWith: +)
    report.totals = totals.sorted { $0.key < $1.key }.map { ($0.key, UInt64(clamping: $0.value)) }
    report.retained = UInt64(shards.reduce(0) { $0 + ($1.isServing ? $1.retainedValues : 0) })
    report.behind = UInt64(reports.reduce(0) { $0 + $1.edge.clients.behind })
    report.latencies = LatencyTable(reports.flatMap { zip($0.edge.transports, $0.latencies).map { ($0.name, $1) } })
    report.problems = problems
    report.newestLevel = plan.configuration.levels.upperBound
    report.lacksRules = plan.sharedState.lacksRules
    report.rulesFrom = plan.sharedState.rulesFrom
    report.erasure = plan.hasShards ? ErasureReport(shards, at: clock) : nil
    report.fingerprints = plan.fingerprints
    report.ignoredOptions = plan.settings.ignoredOptions
    report.notices = [evictionNotice, memoryNotice, readerNotice ?? queueNotice, indexNotice].compactMap { $0 }
    report.notices += limitNotices
    report.notices += health.setAsideFolders.map(setAsideNotice)
    report.notices += loadNotices
    report.notices += Set(reports.flatMap(\.edge.plugins.notices)).sorted().map { "\(plan.configuration.name): \($0)" }
    report.memory = UInt64(plan.configuration.memoryBytes)
    report.health = health.reported
    report.mapVersion = plan.hasCluster ? reports.map(\.mapVersion).min() : nil
    report.disk = (plan.store?.directory).map {
      NodeReport.Disk(
        freeBytes: UInt64(clamping: $0.reserve.space.freeBytes), isFull: $0.reserve.space.level != .ample,
        emptyLogBytes: UInt64($0.reserve.firstGrowthBytes),
        bytesForLogs: shards.reduce(UInt64(clamping: $0.reserve.space.freeBytes)) { $0 &+ UInt64($1.bytes) },
        mostShards: UInt64(plan.mostShards))
    }
    report.json = node(report)
    // A small disk has smaller segments.
    let segmentBytes = min(plan.broker.journal.segmentBytes, plan.store?.directory.reserve.segmentBytes ?? .max)
    report.shards = shards.map { status in
      NodeReport.Shard(
        id: status.shard, isLeader: status.isServing,
        lacksReplica: status.lacksReplica(of: plan.replicas, on: plan.node), term: status.raft.term,
        committed: status.committed.value,
        topics: UInt64(status.topics), leaderStatus: status.situation(on: plan.node), json: shard(status),
        condition: status.reportedCondition,
        leader: status.isServing ? plan.node : isDiverged(status) ? nil : status.raft.leader,
        voters: status.raft.membership.voters,
        bytesForSplit: UInt64(min(status.bytes, 2 * segmentBytes) + 2 * status.snapshotBytes))
    }
    report.unproven = PublishingEvidence.unproven(in: reports.map(\.publishing))
    report.unreachable = reports.compactMap(\.clusterPort).flatMap(\.unreachable)
    report.unsteady = reports.compactMap(\.clusterPort).flatMap(\.unsteady)
    return report
  }

  private static func tenths(_ reports: [LoopReport], _ rate: (Rates) -> Double) -> UInt64 {
    UInt64(max(0, (reports.reduce(0.0) { $0 + rate($1.rates) } * 10).rounded()))
  }

  private func isDiverged(_ status: ReplicaStatus) -> Bool {
    if case .diverged = status.condition { true } else { false }
  }

  private var problems: [String] {
    let prefix = plan.clusterPlan.port == nil ? "" : "\(plan.configuration.name), "
    var explanation: [String] = shards.compactMap { status in
      switch status.condition {
      case .ok: nil
      case .full where health.reported.lacksInodes:
        "\(prefix)shard \(status.shard): the file system has no free inodes"
      case .full: "\(prefix)shard \(status.shard): the disk is full"
      case .damaged(let reason): "\(prefix)shard \(status.shard): \(reason); see 'Damage' in docs/operate/operations.md"
      case .repairing(let reason): "\(prefix)shard \(status.shard): \(reason); copying it again from the other brokers"
      case .diverged(let divergence):
        "\(prefix)shard \(status.shard): \(plan.description(of: divergence, in: status.shard))"
      case .failed(let reason): "\(prefix)shard \(status.shard): \(reason)"
      }
    }
    explanation += Set(reports.flatMap(\.edge.plugins.problems)).sorted().map { "\(plan.configuration.name): \($0)" }
    explanation += lateDeliveries
    if let problem = health.diskProblem { explanation.append(problem) }
    if let missing = plan.missingBrokers ?? plan.wrongBrokers { explanation.append(missing) }
    if let trouble = plan.sharedState.clockProblem { explanation.append(trouble) }
    for certificate in plan.certificates?.summaries ?? [] {
      if let problem = certificate.problem(at: clock) { explanation.append(prefix + problem) }
    }
    if plan.sharedState.isDraining {
      explanation.append(
        plan.clusterPlan.port == nil ? "the node is draining" : "\(plan.configuration.name) is draining")
    }
    return explanation
  }

  /// They contain no figures, because each change of a problem is sent to all nodes at once.
  private var lateDeliveries: [String] {
    let name = plan.configuration.name
    var late = reports.compactMap(\.links).flatMap(\.lateNodes).sorted().map {
      ($0, "they are queued on its link from \(name)")
    }
    if reports.contains(where: { $0.edge.catchUpTime >= Self.lateDelivery }) {
      late.append((name, "it is catching up from the log"))
    }
    return late.map { "\($0) delivers messages late, because \($1); see 'Late messages' in docs/operate/operations.md" }
  }

  private var busiestLoop: (index: Int, load: LoopLoad)? {
    reports.compactMap { report in report.load.map { (index: report.index, load: $0) } }
      .max { ($0.load.percent, $1.index) < ($1.load.percent, $0.index) }
  }

  private var loadNotices: [String] {
    let ofLoop = busiestLoop.flatMap { index, load in
      load.notice(about: "\(plan.configuration.name): event loop \(index)", storesShards: plan.store != nil)
    }
    return reports.compactMap(\.load?.busyShard?.notice) + [ofLoop].compactMap(\.self)
  }

  private func setAsideNotice(_ folder: String) -> String {
    "\(plan.configuration.name) has set aside the folder shards/\(folder); see 'Damage' in docs/operate/operations.md"
  }

  /// Names the worst of the shards that this node leads.
  private var evictionNotice: String? {
    let affected = shards.filter(\.isServing).compactMap { status in
      status.eviction.map { (shard: status.shard, eviction: $0) }
    }
    guard let (shard, worst) = affected.min(by: { $0.eviction.ageMilliseconds < $1.eviction.ageMilliseconds }) else {
      return nil
    }
    let age = TimeSpan.seconds(Int(min(max(1, worst.ageMilliseconds / 1000), 1 << 32)))
    let writers = worst.writers.prefix(Self.namedAccounts).map { "\($0.account) (at least \($0.percent) %)" }
    let cause =
      writers.isEmpty
      ? "'tidings topics --sort bytes' shows the largest topics"
      : "the largest writers are \(writers.joined(separator: ", "))"
    let setting = worst.rule.map { "'topic-retention' for \($0)" } ?? "'retention'"
    return
      "\(Self.name(shard, among: affected.count)): the size of its retention deletes messages after \(age.text), before"
      + " their age does; \(cause); to keep more, raise the size in the setting \(setting), or limit the writers"
  }

  /// For each limit, the accounts that it has refused most.
  private var limitNotices: [String] {
    let refused = RefusedAccounts.recent(in: reports.map(\.edge.refusedAccounts), at: now)
    return LimitKind.allCases.compactMap { limit in
      let accounts = refused.filter { $0.limit == limit }.map { $0.account + ($0.client.map { " (\($0))" } ?? "") }
      guard !accounts.isEmpty else { return nil }
      let names = accounts.prefix(Self.namedAccounts).joined(separator: ", ")
      let remedy =
        switch limit {
        case .connections, .messages, .writes: "raise it in the access rules"
        case .user: "raise the size for each user in the setting 'topic-retention'"
        case .keys: "give the smallest broker more memory"
        }
      return
        "\(plan.configuration.name): the limit '\(limit.rawValue)' has \(limit == .messages ? "throttled or " : "")refused"
        + " \(names)\(accounts.count > Self.namedAccounts ? " and others" : ""); see 'tidings refusals', or \(remedy)"
    }
  }

  private var memoryNotice: String? {
    let affected = shards.filter { $0.isServing && $0.topicMemoryLimit.isInReserve($0.topicMemory) }
    guard let worst = affected.max(by: { $0.topicMemory < $1.topicMemory }) else { return nil }
    return
      "\(Self.name(worst.shard, among: affected.count)): topics and current values take \(ByteSize.rounded(worst.topicMemory))"
      + " of \(ByteSize.rounded(worst.topicMemoryLimit.bytes)), so new ones can be refused; delete some, or give the smallest broker more memory"
      + " (beyond 4 GiB, also split the shard)"
  }

  private var readerNotice: String? {
    let affected = shards.filter { $0.readerWait >= Self.longReaderWait }
    guard let worst = affected.max(by: { $0.readerWait < $1.readerWait }) else { return nil }
    return
      "\(Self.name(worst.shard, among: affected.count)): readers have been waiting for the disk of \(plan.configuration.name)"
      + " for \(worst.readerWait.milliseconds / 1000) s; see 'Slow reads' in docs/operate/operations.md"
  }

  private var queueNotice: String? {
    guard let wait = reports.map(\.readerWait).max(), wait >= Self.longQueueWait else { return nil }
    return "\(plan.configuration.name): reads have been queued for \(wait.milliseconds / 1000) s;"
      + " see 'Slow reads' in docs/operate/operations.md"
  }

  private var indexNotice: String? {
    let affected = shards.filter {
      $0.unindexedBytes >= ($0.indexObstacle == nil ? Self.muchUnindexed.otherwise : Self.muchUnindexed.withObstacle)
    }
    guard let worst = affected.max(by: { $0.unindexedBytes < $1.unindexedBytes }) else { return nil }
    let reason =
      switch worst.indexObstacle {
      case .noSpace: "it is built when the disk has more free space"
      case .diskError: "the disk has failed to read the log or to write the index, and the broker keeps trying"
      case nil: "the broker is building it"
      }
    return
      "\(Self.name(worst.shard, among: affected.count)): \(ByteSize.rounded(worst.unindexedBytes)) of the log on \(plan.configuration.name)"
      + " have no index by topic, so reading old messages is slow; \(reason)"
  }

  private static func name(_ shard: ShardID, among count: Int) -> String {
    count == 1 ? "shard \(shard)" : "shard \(shard) and \(count - 1) more"
  }

  // MARK: The node

  private func node(_ report: NodeReport) -> Bytes {
    Bytes.object { json in
      json.member("id", plan.node.description)
      json.member("name", plan.configuration.name)
      json.member("role", plan.configuration.role.rawValue)
      json.member("state", plan.sharedState.isDraining ? "draining" : "alive")
      json.member("http", plan.httpAddress)
      if let certificates = plan.certificates { write(certificates.summaries, &json) }
      json.member("cluster", orNull: plan.clusterPlan.port?.advertisedAddress.description)
      json.member("version", plan.edge.version)
      json.member("settings", plan.settings.current.version)
      json.member("map", plan.shardCount)
      json.member("memory", report.memory)
      json.member("uptime", Int((now - plan.started).nanoseconds / 1_000_000_000))
      json.member("incarnation", plan.clusterPlan.port?.incarnation ?? 1)
      json.object("connections") { json in
        for (index, transport) in (reports.first?.edge.transports ?? []).enumerated() {
          let count = reports.reduce(0) { $0 + $1.edge.transports[index].connections }
          json.member(named: transport.name) { $0.member(nil, count) }
        }
        json.member("total", report.connections)
      }
      json.member("behind", report.behind)
      json.object("shards") { json in
        json.member("leader", shards.count { $0.isServing })
        json.member("follower", shards.count { !$0.isServing })
      }
      if let disk = plan.disk {
        json.object("disk") { json in
          json.member("free", disk.freeBytes)
          if let seconds = disk.secondsUntilFull { json.member("fullIn", seconds) }
          if let syncTimes = health.reported.syncTimes {
            json.member("syncMilliseconds", syncTimes.shortest.milliseconds)
          }
        }
      }
      if let (index, load) = busiestLoop {
        json.object("busiestLoop") { json in
          json.member("index", index)
          json.member("percent", load.percent)
          json.member("work", load.largestWork.description)
        }
      }
      json.object("rates") { json in
        json.member("published", Double(publishRate) / 10)
        json.member("delivered", Double(deliverRate) / 10)
      }
      report.latencies.write(&json)
    }
  }

  private func write(_ certificates: [CertificateSummary], _ json: inout JSONBuilder) {
    json.array("certificates") { json in
      for certificate in certificates {
        json.object { json in
          json.array("names", of: certificate.names)
          json.member("expires", certificate.expiresAt.timestamp)
          json.member("daysLeft", certificate.daysLeft(at: clock))
        }
      }
    }
  }

  // MARK: A shard

  private func shard(_ status: ReplicaStatus) -> Bytes {
    Bytes.object { json in
      json.member("id", Int(status.shard.value))
      let leader = status.isServing ? plan.node : status.raft.leader
      json.member("leader", orNull: leader?.description)
      json.member("term", status.raft.term)
      json.member("state", state(of: status))
      json.array("replicas") { json in
        for replica in replicas(of: status) {
          json.object { json in
            json.member("node", replica.node.description)
            json.member("role", replica.isVoter ? "voter" : "learner")
            if let match = replica.match {
              json.member("match", match)
              let lag = LogDistance(from: Offset(match), to: status.committed, in: plan.settings.current)
              json.member("lag", lag.entries)
              if lag.crossesRestore { json.member("beforeRestore", true) }
            }
          }
        }
      }
      json.member("first", status.first.value)
      json.member("committed", status.committed.value)
      json.member("bytes", status.bytes)
      json.member("topics", status.topics)
    }
  }

  private func state(of status: ReplicaStatus) -> String {
    if status.reportedCondition != .ok { return "stalled" }
    if isDiverged(status) { return "diverged" }
    guard status.isServing else { return status.raft.leader == nil ? "electing" : "ok" }
    guard status.isWorking else { return "stalled" }
    return status.lacksReplica(of: plan.replicas, on: plan.node) ? "under-replicated" : "ok"
  }

  /// The positions of other replicas are known only to the leader. Other brokers leave them out.
  private func replicas(of status: ReplicaStatus) -> [(node: NodeID, isVoter: Bool, match: UInt64?)] {
    let members = status.raft.membership.members
    guard !members.isEmpty else { return [(plan.node, true, status.committed.value)] }
    return members.map { node in
      // A new leader assumes nothing about a voter until it answers. A dead one would seem to lack the whole log.
      let known = status.raft.members.first { $0.node == node && ($0.match > .zero || !$0.isVoter) }
      let match = node == plan.node ? status.committed.value : status.isServing ? known?.match.value : nil
      return (node, status.raft.membership.isVoter(node), match)
    }
  }
}
