internal import Core
internal import Placement

/// The last report of each node, as one simulated node has received it. Real nodes also exchange reports every second.
struct NodeReportTable {
  struct Report {
    /// The machine that sent it. A broker with a replaced disk is a new node on the same machine.
    var machine: Int
    var time: Instant
    var replicas: [ReplicaView]
  }

  /// A node that has not reported for this long is suspected to be dead.
  static let suspectTimeout = TimeSpan.milliseconds(2500)
  /// A node that has not reported for this long is dead.
  static let deadTimeout = TimeSpan.seconds(8)

  private(set) var reports: [NodeID: Report] = [:]

  mutating func receive(_ report: Report, from node: NodeID) {
    // A new node on the same machine replaces the old one.
    remove(nodesReplacedBy: report, from: node)
    if let known = reports[node], known.time > report.time { return }
    reports[node] = report
  }

  private mutating func remove(nodesReplacedBy report: Report, from node: NodeID) {
    for (other, known) in reports where other != node && known.machine == report.machine && known.time <= report.time { reports[other] = nil }
  }

  func isAlive(_ node: NodeID, at now: Instant) -> Bool { reports[node].map { now - $0.time < NodeReportTable.suspectTimeout } ?? false }

  func health(shards: Int, replicas: Int, at now: Instant) -> ClusterHealth {
    let known = reports.sorted { $0.key < $1.key }
    let nodes = known.map { node, report in
      let silence = now - report.time
      return NodeView(
        id: node, name: "broker-\(report.machine + 1)",
        state: silence < NodeReportTable.suspectTimeout ? .alive : silence < NodeReportTable.deadTimeout ? .suspect : .dead)
    }
    return ClusterHealth(shards: shards, replicas: replicas, nodes: nodes, reports: known.flatMap(\.value.replicas))
  }
}
