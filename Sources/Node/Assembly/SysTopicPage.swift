internal import Core
internal import Edge
internal import Placement
internal import Hosting
internal import Replica

/// Collects the values of the `$SYS` topics for MQTT clients: about this node from its reactors, about the cluster from its
/// status.
struct SysTopicPage {
  let plan: NodePlan
  let reports: [ReactorReport]
  let status: StatusPage
  let now: Instant

  func build() -> SysTopicValues {
    var facts = SysTopicValues(
      version: plan.edge.version, node: plan.configuration.name, uptime: now - plan.started, clients: plan.clientCounts.mqttClients,
      maximumClients: plan.clientCounts.maximumMQTTClients)
    for report in reports {
      facts.subscriptions += report.edge.clients.mqttSubscriptions
      facts.traffic += report.edge.mqtt
      facts.load += report.edge.mqttLoad
    }
    facts.heapBytes = plan.machine.allocatedBytes()
    facts.retained = Int(clamping: status.sum(\.retained))
    facts.cluster = cluster
    return facts
  }

  private var cluster: SysTopicValues.Cluster {
    var cluster = SysTopicValues.Cluster()
    let health = status.health
    cluster.state = health.state.rawValue
    cluster.shards = plan.hasCluster ? plan.shardCount : 0
    cluster.leaderlessShards = health.leaderless.count
    cluster.shortShards = health.underReplicated
    cluster.clients = Int(clamping: status.sum(\.mqttClients))
    cluster.connections = Int(clamping: status.sum(\.connections))
    var versions: Set<String> = [plan.edge.version]
    count(plan.configuration.role.rawValue, isAlive: true, in: &cluster)
    for member in status.peers.members where member.node != plan.node && member.status != .left {
      let isAlive = member.status == .alive
      count(member.role, isAlive: isAlive, in: &cluster)
      if isAlive, !member.version.isEmpty { versions.insert(member.version) }
    }
    cluster.versions = versions.sorted()
    return cluster
  }

  private func count(_ role: String, isAlive: Bool, in cluster: inout SysTopicValues.Cluster) {
    func add(_ count: inout SysTopicValues.Count) {
      count.total += 1
      if isAlive { count.alive += 1 }
    }
    add(&cluster.nodes)
    if role != "edge" { add(&cluster.brokers) }
    if role != "broker" { add(&cluster.edges) }
  }
}
