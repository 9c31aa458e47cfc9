internal import Core
internal import HTTP
internal import JSON

/// Fetches the status of the cluster and formats it as text.
public enum ClusterStatus {
  public static func fetch(_ client: HTTPClient) throws(ClientError) -> ClientResponse {
    try client.performExpectingSuccess(ClientRequest(.get, "/v1/cluster"))
  }

  /// Formats the status as three paragraphs: the cluster, its nodes, its shards. Missing values are left empty.
  public static func text(of response: ClientResponse) throws(ClientError) -> TerminalText {
    let document = try response.document()
    guard let cluster = document["cluster"] else { throw .malformedResponse("it does not describe a cluster") }
    let nodes = (document["nodes"]?.array ?? []).sorted(by: precedes)
    var text = summary(cluster, document["totals"])
    if !nodes.isEmpty { text += .lineBreak + nodeTable(nodes).text }
    if let shards = document["shards"]?.array, !shards.isEmpty {
      text += .lineBreak + shardTable(shards, nodes).text
    }
    return text
  }

  /// The order of the dashboard: brokers before edges, and then by name.
  private static func precedes(_ one: JSONValue, _ other: JSONValue) -> Bool {
    let isEdge = [one, other].map { text($0, "role") == "edge" }
    return isEdge[0] == isEdge[1] ? rank(text(one, "name")) < rank(text(other, "name")) : isEdge[1]
  }

  /// Sorts `edge-9` before `edge-10`.
  private static func rank(_ name: String) -> (String, Int, String) {
    let digits = name.reversed().prefix(while: \.isNumber).count
    return (String(name.dropLast(digits)), digits, name)
  }

  private static func summary(_ cluster: JSONValue, _ totals: JSONValue?) -> TerminalText {
    let name =
      text(cluster, "name").isEmpty ? text(cluster, "id") : "'\(text(cluster, "name"))' (\(text(cluster, "id")))"
    let headline =
      TerminalText("cluster \(name) is ") + TerminalText(state: text(cluster, "state"))
      + TerminalText(": \(counted(cluster, "shards")), \(counted(cluster, "replicas"))")
    var lines: [String] = []
    // Otherwise the reasons say where it is stopped.
    if text(cluster, "state") == "degraded", text(cluster, "publishing") == "ok" { lines.append("  Publishing works.") }
    for reason in cluster["why"]?.array ?? [] { lines.append("  \(ValueText.plain(reason))") }
    for difference in cluster["differences"]?.array ?? [] { lines.append("  warning: \(ValueText.plain(difference))") }
    for notice in cluster["notices"]?.array ?? [] { lines.append("  note: \(ValueText.plain(notice))") }
    if let brokers = cluster["erasure"]?["waitingFor"]?.array, !brokers.isEmpty {
      lines.append(
        "  erasing: deleted data can still be on the disks of \(brokers.map(ValueText.plain).joined(separator: ", "))")
    }
    if let backup = cluster["backup"] { lines += describe(backup: backup) }
    if let totals {
      // The sums since the start are left out. A node that stops takes its part with it, which looks like a loss.
      lines.append(
        "\(counted(totals, "connections")), \(counted(totals, "topics")), "
          + "\(ValueText.rate(totals["publishRate"])) published, \(ValueText.rate(totals["deliverRate"])) delivered")
    }
    return headline + .lineBreak + TerminalText(joining: lines.map { TerminalText($0) + .lineBreak })
  }

  private static func describe(backup: JSONValue) -> [String] {
    let (place, since) = (text(backup, "place"), text(backup, "behindSince"))
    let hole = backup["lastHole"]?.string.map { "; its last hole was found at \($0)" } ?? ""
    switch text(backup, "state") {
    case "current": return ["  backup: current, in \(place)\(hole)"]
    case "behind":
      let cause = backup["reaches"]?.string == nil ? ", and has nothing of this cluster yet" : ""
      let error = backup["error"]?.string == nil ? [] : ["    backup error: \(text(backup, "error"))"]
      let warning = "  warning: the backup in \(place) is behind since \(since)\(cause)\(hole)"
      return [warning] + error + ["    see 'If the backup is behind' in docs/operate/backup.md"]
    default: return ["  backup: none"]
    }
  }

  private static func nodeTable(_ nodes: [JSONValue]) -> TextTable {
    var table = TextTable([
      "node", "role", "state", "http", "up", "connections", "leads", "follows", "disk free", "in", "out",
      "busiest loop",
    ])
    for node in nodes {
      table.add([
        text(node, "name"), text(node, "role"), text(node, "state"), text(node, "http"),
        ValueText.duration(node["uptime"]?.integer), ValueText.plain(node["connections"]?["total"]),
        ValueText.plain(node["shards"]?["leader"]),
        ValueText.plain(node["shards"]?["follower"]), disk(node["disk"]), clientRate(of: node, "published"),
        clientRate(of: node, "delivered"), node["busiestLoop"].map(load) ?? "",
      ])
    }
    return table
  }

  /// Below this load, an event loop does only housekeeping, and naming its work would be a false clue. As in the dashboard.
  private static let notableLoadPercent = 10

  private static func load(_ loop: JSONValue) -> String {
    guard let percent = loop["percent"]?.integer, percent >= notableLoadPercent else { return "" }
    return "at \(percent) %: \(text(loop, "work"))"
  }

  /// Clients use a broker through the edges. A zero would make the busiest broker look idle.
  private static func clientRate(of node: JSONValue, _ name: String) -> String {
    let rate = ValueText.rate(node["rates"]?[name])
    return text(node, "role") == "broker" && rate == "0/s" ? "" : rate
  }

  /// The time until a disk is full is shown below this number of seconds, as in the dashboard.
  private static let diskWarning = 86_400
  /// The time of a sync is shown from here on, where the node logs it too.
  private static let slowSyncMilliseconds = 50

  private static func disk(_ disk: JSONValue?) -> String {
    let fullIn = disk?["fullIn"]?.integer ?? .max
    let sync = disk?["syncMilliseconds"]?.integer ?? 0
    return ValueText.size(disk?["free"]) + (fullIn < diskWarning ? ", full in \(ValueText.duration(fullIn))" : "")
      + (sync >= slowSyncMilliseconds ? ", slow: \(sync) ms per sync" : "")
  }

  private static func shardTable(_ shards: [JSONValue], _ nodes: [JSONValue]) -> TextTable {
    let byID = Dictionary(nodes.map { (text($0, "id"), $0) }, uniquingKeysWith: { first, _ in first })
    func name(_ id: String) -> String { byID[id]?["name"].map(ValueText.plain) ?? id }
    func describe(_ replica: JSONValue) -> String {
      let id = text(replica, "node")
      if let state = byID[id]?["state"]?.string, !["alive", "draining"].contains(state) {
        return "\(name(id)) (\(state))"
      }
      let lag = replica["lag"]?.integer ?? 0
      if replica["beforeRestore"]?.boolean == true { return "\(name(id)) (catching up)" }
      return lag > 0 ? "\(name(id)) (\(lag) \(lag == 1 ? "entry" : "entries") behind)" : name(id)
    }
    var table = TextTable(["shard", "state", "leader", "term", "first", "committed", "size", "replicas"])
    for shard in shards {
      let replicas = (shard["replicas"]?.array ?? [])
        .sorted { rank(name(text($0, "node"))) < rank(name(text($1, "node"))) }.map(describe)
      table.add(
        [
          text(shard, "id"), text(shard, "state"), name(text(shard, "leader")), text(shard, "term"),
          text(shard, "first"), text(shard, "committed"), ValueText.size(shard["bytes"]),
          replicas.joined(separator: ", "),
        ])
    }
    return table
  }

  private static func text(_ value: JSONValue, _ name: String) -> String { ValueText.plain(value[name]) }

  /// Returns a number with its noun: `16 shards`, `1 replica`. All names end in a plural s.
  private static func counted(_ value: JSONValue, _ name: String) -> String {
    "\(text(value, name)) \(value[name]?.integer == 1 ? String(name.dropLast()) : name)"
  }
}
