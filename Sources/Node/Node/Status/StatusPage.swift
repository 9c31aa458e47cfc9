internal import Configuration
internal import Core
internal import JSON
internal import Placement

/// `GET /v1/cluster`: the reports of all nodes, combined. Missing data is reported as missing, not guessed.
struct StatusPage {
  let plan: NodePlan
  let own: NodeReport
  let peers: PeerView
  let map: ShardMap
  /// The reports of all nodes that respond, this one first.
  let reports: [NodeReport]

  init(plan: NodePlan, own: NodeReport, peers: PeerView) {
    self.plan = plan
    self.own = own
    self.peers = peers
    map = plan.shardMap
    reports =
      [own]
      + peers.reports.filter { $0.node != own.node && ![.stopped, .left, .dead].contains(peers.status(of: $0.node)) }
  }

  func render(at time: WallTime) -> Bytes {
    Bytes.object { json in
      let shards = self.shards
      writeCluster(health, at: time, &json)
      json.array("nodes") { json in
        for report in reports { writeNode(report, &json) }
        for member in membersWithoutReport { writeMemberWithoutReport(member, &json) }
      }
      json.array("shards") { json in
        for shard in shards { json.value(nil) { $0.append(compacting: shard.json.bytes) } }
      }
      writeTotals(shards, &json)
    }
  }

  /// One item of the history.
  func renderSample(at time: WallTime) -> Bytes {
    Bytes.object { json in
      json.member("time", time.timestamp)
      json.member("state", health.state.rawValue)
      writeTotals(shards, &json)
    }
  }

  /// Members that send no reports.
  private var membersWithoutReport: [PeerView.Member] {
    let reporting = Set(reports.map(\.node))
    return peers.members.filter { !reporting.contains($0.node) }
  }

  /// For each shard the report of its leader, or else of the replica that has the most data.
  private var shards: [NodeReport.Shard] {
    var best: [ShardID: NodeReport.Shard] = [:]
    for report in reports {
      for shard in report.shards {
        guard let known = best[shard.id] else {
          best[shard.id] = shard
          continue
        }
        let isBetter =
          (shard.isLeader ? 1 : 0, shard.term, shard.committed) > (known.isLeader ? 1 : 0, known.term, known.committed)
        if isBetter { best[shard.id] = shard }
      }
    }
    return best.values.sorted { $0.id < $1.id }
  }

  /// The state of the cluster, as seen from this node.
  var health: ClusterHealth {
    let refusing = reports.filter(\.lacksRules).map {
      NodePlan.describeMissingRules(of: $0.description?.name ?? $0.node.description, from: $0.rulesFrom)
    }
    return assess(adding: refusing.sorted())
  }

  /// Decides whether a broker may be stopped. Nodes that lack rules do not count, because their remedy is a restart.
  var healthOfStorage: ClusterHealth { assess(adding: []) }

  private func assess(adding notes: [String]) -> ClusterHealth {
    guard plan.hasCluster else {
      // Reasons are joined into one sentence, so they have no period of their own.
      let sentence = plan.sharedState.formationStatus
      return ClusterHealth(forming: sentence.hasSuffix(".") ? String(sentence.dropLast()) : sentence)
    }
    return ClusterHealth(
      shards: map.count, replicas: plan.replicas, nodes: nodes, reports: reports.flatMap(\.replicas),
      notes: notes + reports.flatMap(\.problems), observer: own.node, unproven: own.unproven)
  }

  /// All nodes, this one first.
  var nodes: [NodeView] {
    let views = reports.map { report in
      let member = peers.member(report.node)
      // This node is not in the list of its own peers, and it is alive.
      return NodeView(
        id: report.node, name: member?.name ?? plan.configuration.name,
        isBroker: member.map(\.isBroker) ?? (plan.store != nil), state: member?.status ?? .alive,
        unreachable: report.unreachable, unsteady: report.unsteady, health: report.health)
    }
    let silent = membersWithoutReport.map { member in
      // Gossip works between all releases, so it shows a node that every link refuses.
      let isRunning = member.status == .alive || member.status == .suspect
      return NodeView(
        id: member.node, name: member.name, isBroker: member.isBroker, state: member.status, wasSeen: member.wasSeen,
        otherRelease: isRunning && member.version != TidingsNode.version ? member.version : nil)
    }
    return views + silent
  }

  private func writeCluster(_ health: ClusterHealth, at time: WallTime, _ json: inout JSONBuilder) {
    json.object("cluster") { json in
      json.member("id", orNull: plan.hasCluster ? plan.cluster.description : nil)
      json.member("state", health.state.rawValue)
      json.member("shards", plan.hasCluster ? map.count : 0)
      json.member("plannedShards", plannedShards)
      json.member("splitting", splitProgress != nil)
      json.member("replicas", plan.replicas)
      json.member("refusing", health.refusingPublishes)
      json.member(
        "publishing", health.state == .unavailable ? "stopped" : health.refusingPublishes > 0 ? "partial" : "ok")
      json.member("durability", Setting.durability.text(in: plan.settings.current))
      json.member("name", orNull: plan.configuration.clusterName)
      if plan.hasCluster {
        json.object("erasure", ErasureProgress(self).write)
        json.object("backup", BackupStatus(record: plan.settings.current.backup, now: time).write)
      }
      json.array("why", of: health.reasons)
      json.array("differences", of: differences)
      json.array(
        "notices", of: [splitProgress, UpgradeState(self).notice].compactMap(\.self) + reports.flatMap(\.notices))
    }
  }

  /// If gossip shows that the node no longer responds, that is newer than the node's own last report.
  private func writeNode(_ report: NodeReport, _ json: inout JSONBuilder) {
    guard report.node != own.node, let status = peers.status(of: report.node), status != .alive,
      let member = peers.member(report.node)
    else { return json.value(nil) { $0.append(compacting: report.json.bytes) } }
    writeMemberWithoutReport(member, &json)
  }

  private func writeMemberWithoutReport(_ member: PeerView.Member, _ json: inout JSONBuilder) {
    json.object { json in
      json.member("id", member.node.description)
      json.member("name", member.name)
      json.member("role", member.role)
      json.member("state", member.status.rawValue)
      json.member("http", member.httpAddress)
      json.member("cluster", member.clusterAddress)
      json.member("version", member.version)
    }
  }

  private func writeTotals(_ shards: [NodeReport.Shard], _ json: inout JSONBuilder) {
    json.object("totals") { json in
      json.member("connections", sum(\.connections))
      json.member("topics", shards.reduce(UInt64(0)) { $0 &+ $1.topics })
      json.member("published", sum(\.published))
      json.member("delivered", sum(\.delivered))
      json.member("publishRate", Double(sum(\.publishRate)) / 10)
      json.member("deliverRate", Double(sum(\.deliverRate)) / 10)
      json.member("behind", sum(\.behind))
      LatencyTable(reports.flatMap(\.latencies.byTransport)).write(&json)
    }
  }

  func sum(_ value: (NodeReport) -> UInt64) -> UInt64 { reports.reduce(0) { $0 &+ value($1) } }
}

/// The other nodes, as seen from this node.
struct PeerView: Sendable {
  typealias Status = NodeView.State

  struct Member: Sendable {
    var node: NodeID
    var name: String
    var role: String
    var status: Status
    var httpAddress: String
    var clusterAddress: String
    var version: String
    var isDraining = false
    /// See `NodeView.wasSeen`.
    var wasSeen = true

    var isBroker: Bool { role != "edge" }
    var servesClients: Bool { role != "broker" }
  }

  let reports: [NodeReport]
  let members: [Member]
  private let indices: [NodeID: Int]

  init(reports: [NodeReport] = [], members: [Member] = []) {
    self.reports = reports
    self.members = members
    indices = Dictionary(zip(members.map(\.node), members.indices)) { first, _ in first }
  }

  func member(_ node: NodeID) -> Member? { indices[node].map { members[$0] } }
  func status(of node: NodeID) -> Status? { member(node)?.status }
}
