internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Placement

extension NodeSummary {
  /// About this node from its event loops, about the cluster from its status.
  init(_ reports: [LoopReport], _ status: StatusPage, at now: Instant) {
    self.init()
    let plan = status.plan
    let health = status.health
    uptime = now - plan.started
    residentBytes = plan.machine.residentBytes()
    self.reports = reports.map(\.edge.plugins)
    state = health.state.rawValue
    shards = plan.hasCluster ? plan.shardCount : 0
    leaderlessShards = health.leaderless.count
    underReplicatedShards = health.underReplicated
    connections = Int(clamping: status.sum(\.connections))
    currentValues = Int(clamping: status.sum(\.retained))
    totals = Dictionary(status.reports.flatMap(\.totals).map { ($0.name, $0.value) }, uniquingKeysWith: &+).mapValues {
      Int(clamping: $0)
    }
    var versions: Set<String> = [plan.edge.version]
    count(plan.configuration.role.rawValue, isAlive: true)
    for member in status.peers.members where member.node != plan.node && !member.status.hasEnded {
      count(member.role, isAlive: member.status == .alive)
      if member.status == .alive, !member.version.isEmpty { versions.insert(member.version) }
    }
    self.versions = versions.sorted()
    history = plan.sharedState.history.items
  }

  private mutating func count(_ role: String, isAlive: Bool) {
    func add(_ count: inout Count) {
      count.total += 1
      if isAlive { count.alive += 1 }
    }
    add(&nodes)
    if role != "edge" { add(&brokers) }
    if role != "broker" { add(&edges) }
  }
}
