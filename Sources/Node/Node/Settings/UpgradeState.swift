internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Placement

/// The progress of a rolling upgrade, computed from the reports of the nodes.
struct UpgradeState {
  /// The current format level of the cluster.
  private(set) var level: FormatLevel
  /// The newest level that any node supports.
  let target: FormatLevel
  /// Why the level cannot be raised to `target`, as sentences without a full stop.
  private(set) var obstacles: [String] = []

  var isFinished: Bool { level == target }

  init(_ status: StatusPage) {
    level = status.plan.settings.current.level
    target = status.reports.map(\.newestLevel).reduce(level, max)
    if !isFinished { obstacles = Self.obstacles(to: target, in: status) }
  }

  /// Lists what prevents the upgrade. A broker that is down blocks it, because it could return with the old release,
  /// and its shards would then lack a replica. An edge that is down does not, because an edge never returns with the
  /// same ID.
  private static func obstacles(to target: FormatLevel, in status: StatusPage) -> [String] {
    let nodes = status.nodes
    let replicas = status.reports.flatMap(\.shards)
    let expected = nodes.filter { $0.isBroker ? $0.state != .left : [.alive, .suspect].contains($0.state) }
    // After a restart of all other nodes, only its shards remember a broker that is down.
    let required = Set(expected.map(\.id) + replicas.flatMap(\.voters))
    let present = Set(nodes.filter { $0.state == .alive }.map(\.id)).subtracting(status.own.unreachable)
    let levels = Dictionary(status.reports.map { ($0.node, $0.newestLevel) }, uniquingKeysWith: min)
    let names = Dictionary(nodes.map { ($0.id, $0.name) }, uniquingKeysWith: min)
    let release = "release \(target.release) or newer"

    var found: [String] = []
    for node in required {
      let name = names[node] ?? node.description
      if !present.contains(node) || levels[node] == nil {
        found.append("\(name) is absent: start it with \(release), or remove it with 'tidings leave \(name)'")
      } else if levels[node] != target {
        found.append("\(name) runs an older program: restart it with \(release)")
      }
    }
    if Set(replicas.map(\.id)).count < status.map.count {
      found.append("all brokers of a shard are absent: start them with \(release)")
    }
    return found.sorted()
  }

  /// For the status. Without it, an upgrade would stay unfinished until somebody misses a feature.
  var notice: String? {
    guard !isFinished else { return nil }
    return "the upgrade to release \(target.release) is not finished; 'tidings upgrade' shows the next step"
  }

  func write(into json: inout JSONBuilder) {
    json.member("level", Int(level.number))
    json.member("release", level.release)
    json.member("finished", isFinished)
    json.member("targetLevel", Int(target.number))
    json.member("targetRelease", target.release)
    json.array("obstacles", of: obstacles)
  }

  /// Raises the cluster's format level. A node can still be downgraded between its report and the commit. That node
  /// stops when it learns of the new level, before it stores any data of that level: see `NodePlan.adopt`.
  func finish(in transaction: SettingsTransaction) throws(Problem) {
    guard obstacles.isEmpty else {
      throw Problem(.conflict, "Nothing was changed: \(obstacles.joined(separator: "; ")).")
    }
    guard !isFinished, !transaction.isDryRun else { return transaction.request.respond(json: write) }
    var new = transaction.old
    new.version += 1
    new.level = target
    var finished = self
    finished.level = target
    transaction.store(new, as: "finish the upgrade to format level \(target.number)") {
      transaction.request.respond(json: finished.write)
    }
  }
}
