internal import Core
internal import EdgeKit
internal import Placement
internal import ShardAPI

/// Decides from the reports of the nodes whether a cluster can begin to split.
struct SplitCheck {
  let reports: [NodeReport]
  var names: [NodeID: String] = [:]
  /// The releases of the running nodes, and of the brokers that may return.
  var releases: Set<String> = []

  func check(_ splits: SplitPlan) throws(Problem) {
    guard releases.count <= 1 else {
      let list = releases.sorted().joined(separator: " and ")
      throw Self.refusal(.conflict, "the nodes run the releases \(list). Run the same one on all nodes first")
    }
    let children = Dictionary(splits.children.map { (splits.source(of: $0), 1) }, uniquingKeysWith: +)
    for report in reports {
      try checkDisk(of: report, children)
      try checkRoom(of: report, children, shards: splits.after.count)
    }
    let replicas = Dictionary(grouping: reports.flatMap(\.replicas), by: \.shard)
    for parent in children.keys.sorted() { try check(parent, replicas[parent] ?? []) }
  }

  /// `children` says how many new shards come from each existing one.
  private func checkDisk(of report: NodeReport, _ children: [ShardID: Int]) throws(Problem) {
    let parents = report.shards.filter { children[$0.id] != nil }
    guard !parents.isEmpty, let disk = report.disk else { return }
    let name = names[report.node] ?? report.node.description
    // The numbers come from another node, so their sum must not overflow.
    let needed = parents.reduce(Int128(0)) { sum, parent in
      sum + Int128(parent.bytesForSplit) + Int128(children[parent.id, default: 0]) * Int128(disk.emptyLogBytes)
    }
    guard needed <= disk.freeBytes, !parents.contains(where: { $0.condition == .full }) else {
      throw Self.refusal(
        .insufficientStorage,
        "the disk of \(name) is too full: the split needs \(ByteSize.rounded(Int(clamping: needed))) for a while,"
          + " and \(ByteSize.rounded(Int(clamping: disk.freeBytes))) are free. Free some space there")
    }
  }

  private func checkRoom(of report: NodeReport, _ children: [ShardID: Int], shards: Int) throws(Problem) {
    guard let disk = report.disk else { return }
    let name = names[report.node] ?? report.node.description
    let replicas = report.shards.reduce(0) { $0 + 1 + children[$1.id, default: 0] }
    guard replicas <= disk.mostShards else {
      throw Self.refusal(
        .conflict,
        "\(name) would have \(replicas) shards, but its limit of open files allows \(disk.mostShards). Raise that limit, or choose fewer shards"
      )
    }
    guard report.memory / UInt64(shards) >= ShardMemory.smallestShare else {
      throw Self.refusal(
        .conflict,
        "\(shards) shards need \(ByteSize.text(shards * ShardMemory.smallestShare)) of memory on each broker, but \(name) has"
          + " \(ByteSize.rounded(Int(clamping: report.memory))). Give it more memory, or choose fewer shards")
    }
  }

  private func check(_ parent: ShardID, _ replicas: [ReplicaView]) throws(Problem) {
    let leader = replicas.filter { $0.leaderStatus != nil }.max { $0.term < $1.term }
    let working = Set(replicas.filter { $0.condition == .ok }.map(\.node))
    guard let status = leader?.leaderStatus, 2 * status.voters.count(where: working.contains) > status.voters.count
    else {
      throw Self.refusal(
        .unavailable, "no majority of the brokers of shard \(parent) works. 'tidings status' says what to do")
    }
    guard status.learners.isEmpty, !status.isChanging else {
      throw Self.refusal(.conflict, "shard \(parent) is being copied to another broker. Try again afterwards")
    }
  }

  private static func refusal(_ kind: Problem.Kind, _ reason: String) -> Problem {
    Problem(kind, "Nothing was changed: \(reason).")
  }
}

extension SplitCheck {
  init(_ status: StatusPage) {
    let members = status.peers.members.filter { !$0.status.hasEnded && ($0.isBroker || $0.status != .dead) }
    self.init(
      reports: status.reports, names: Dictionary(status.nodes.map { ($0.id, $0.name) }) { first, _ in first },
      releases: Set(members.map(\.version) + [TidingsNode.version]))
  }
}
