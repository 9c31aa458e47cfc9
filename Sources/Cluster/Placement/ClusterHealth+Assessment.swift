internal import Core

/// Finds the problems of each shard and describes them.
struct HealthAssessment {
  private let shards: Int
  private let replicas: Int
  private let nodes: [NodeView]
  private let liveEdges: [NodeView]
  private let states: [NodeID: NodeView]
  private let observer: NodeID?
  private var byShard: [[ReplicaView]]

  private(set) var refusingPublishes: [Int] = []
  private(set) var leaderless: [Int] = []
  private(set) var underReplicated: [Int] = []
  private(set) var isChangingMembers = false
  private(set) var progress: [ShardID: (committed: Offset, replicated: Offset)] = [:]
  /// Shards for which no broker that stores them reports a status.
  private(set) var unreported: [Int] = []
  /// Shards whose leader is unreachable for the observer (the node that asks), or for all edges.
  private(set) var outOfReach: [Int] = []
  /// How many of those leaders the observer itself cannot reach.
  private(set) var unreachableFromObserver = 0
  /// Shards that have a leader, but too few replicas that can write.
  private var stalled: [Int] = []
  /// Shards that have not proved that they commit, although no reason is known.
  private var unproven: [Int] = []
  /// The voters that the shards in `underReplicated` cannot count on, each with the first reason found.
  private var unhealthyVoters: [NodeID: UnhealthyReason] = [:]
  /// The fewest voters that a shard has.
  private var fewestVoters = Int.max
  /// Shards whose leader is known but has not reported its status to this node.
  private var silentLeaders: [Int: NodeID] = [:]
  /// Brokers that are still voters of a shard.
  private var currentVoters: Set<NodeID> = []

  init(shards: Int, replicas: Int, nodes: [NodeView], reports: [ReplicaView], observer: NodeID?) {
    self.observer = observer
    self.shards = shards
    self.replicas = replicas
    self.nodes = nodes.sorted { ($0.name, $0.id) < ($1.name, $1.id) }
    liveEdges = nodes.filter { !$0.isBroker && $0.state == .alive }
    states = Dictionary(nodes.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
    byShard = Array(repeating: [], count: shards)
    for report in reports where report.shard.index < shards && isResponding(report.node) {
      byShard[report.shard.index].append(report)
    }
    for shard in 0..<shards { assess(shard) }
  }

  private func isLive(_ node: NodeID) -> Bool {
    guard let state = states[node]?.state else { return false }
    return state == .alive || state == .suspect
  }

  private func isResponding(_ node: NodeID) -> Bool { states[node]?.state == .alive }

  private var liveBrokers: Int { nodes.count { $0.isBroker && isLive($0.id) } }

  // MARK: Checking one shard

  private mutating func assess(_ shard: Int) {
    let replicas = byShard[shard]
    guard !replicas.isEmpty else {
      unreported.append(shard)
      refusingPublishes.append(shard)
      return
    }
    // If two brokers claim to be the leader, the one with the newer term is.
    guard let leader = replicas.filter({ $0.leaderStatus != nil }).max(by: { $0.term < $1.term }),
      let status = leader.leaderStatus
    else {
      if let known = unheardLeader(among: replicas) {
        silentLeaders[shard] = known
        if isOutOfReach(known) { refuse(shard, outOfReach: known) }
      } else {
        leaderless.append(shard)
        refusingPublishes.append(shard)
      }
      return
    }
    currentVoters.formUnion(status.voters)
    progress[ShardID(shard)] = (status.committed, status.replicated)
    fewestVoters = min(fewestVoters, status.voters.count)
    if leader.condition != .ok {
      refusingPublishes.append(shard)
    } else if status.voters.count(where: { canWrite($0, status) }) * 2 <= status.voters.count {
      stalled.append(shard)
      refusingPublishes.append(shard)
    } else if isOutOfReach(leader.node) {
      refuse(shard, outOfReach: leader.node)
    }
    if status.isChanging { isChangingMembers = true }
    let unhealthy = status.completed(with: replicas) { isResponding($0) ? states[$0]?.health.disk : nil }
      .unhealthyVoters
    if !unhealthy.isEmpty || status.voters.count < self.replicas { underReplicated.append(shard) }
    for voter in unhealthy where unhealthyVoters[voter.node] == nil { unhealthyVoters[voter.node] = voter.reason }
  }

  /// The running broker that the replicas follow, unless it says itself that it does not serve.
  private func unheardLeader(among replicas: [ReplicaView]) -> NodeID? {
    guard let newest = replicas.filter({ $0.leader != nil }).max(by: { $0.term < $1.term }), let known = newest.leader,
      isLive(known), !replicas.contains(where: { $0.node == known && $0.term >= newest.term })
    else { return nil }
    return known
  }

  mutating func refuse(unproven some: [ShardID]) {
    let known = Set(refusingPublishes)
    unproven = some.map(\.index).filter { $0 < shards && !known.contains($0) }
    refusingPublishes += unproven
  }

  private mutating func refuse(_ shard: Int, outOfReach leader: NodeID) {
    outOfReach.append(shard)
    if isUnreachableFromObserver(leader) { unreachableFromObserver += 1 }
    refusingPublishes.append(shard)
  }

  private func isUnreachableFromObserver(_ leader: NodeID) -> Bool {
    observer.flatMap { states[$0] }?.unreachable.contains(leader) == true
  }

  private func isOutOfReach(_ leader: NodeID) -> Bool {
    if isUnreachableFromObserver(leader) { return true }
    return !liveEdges.isEmpty && liveEdges.allSatisfy { $0.unreachable.contains(leader) }
  }

  /// Whether the voter can store entries. A voter that the observer cannot reach may still be working for its leader.
  private func canWrite(_ voter: NodeID, _ shard: ShardStatus) -> Bool {
    guard isResponding(voter) else { return shard.unhealthyReason(of: voter) == nil }
    return !hangs(voter) && byShard[shard.shard.index].allSatisfy { $0.node != voter || $0.condition == .ok }
  }

  private func hangs(_ node: NodeID) -> Bool { states[node]?.health.disk == .hangs }

  // MARK: Describing the problems

  var reasons: [String] { releaseReasons + brokerReasons + shardReasons }

  private var releaseReasons: [String] {
    Set(nodes.compactMap(\.otherRelease)).sorted().map { release in
      let some = Set(nodes.filter { $0.otherRelease == release }.map(\.id))
      let verb = some.count == 1 ? "runs" : "run"
      return
        "\(names(some)) \(verb) another release, \(release), without a link to this node; run the same release on all nodes"
    }
  }

  private var brokerReasons: [String] {
    let everyLeaderIsHeard = leaderless.isEmpty && unreported.isEmpty && silentLeaders.isEmpty
    var reasons: [String] = []
    for node in nodes where node.isBroker && node.otherRelease == nil {
      // A dead broker is not a problem any longer once others have replaced its replicas.
      let isMissed = !everyLeaderIsHeard || currentVoters.contains(node.id)
      switch node.state {
      case .dead where isMissed: reasons.append("\(node.name) is dead")
      case .stopped where isMissed: reasons.append("\(node.name) is stopped")
      case .suspect where isMissed: reasons.append("\(node.name) does not answer")
      case .alive: reasons += linkReasons(of: node) + [node.slowDiskReason(among: nodes)].compactMap(\.self)
      case .dead, .suspect, .stopped, .left: break
      }
    }
    return reasons
  }

  private func linkReasons(of broker: NodeView) -> [String] {
    let others = nodes.filter { $0.id != broker.id && $0.state == .alive }
    let apart = others.filter { $0.unreachable.contains(broker.id) }
    if !apart.isEmpty, apart.count == others.count { return ["\(broker.name) does not answer"] }
    let unsteady = others.filter { $0.unsteady.contains(broker.id) }
    return [(apart, ""), (unsteady, " reliably")].compactMap { some, manner in
      some.isEmpty
        ? nil : "\(names(Set(some.map(\.id)))) cannot reach \(broker.name)\(manner); check the network between them"
    }
  }

  private var shardReasons: [String] {
    var reasons: [String] = []
    if !unreported.isEmpty { reasons.append("no broker reports the status of \(count(unreported.count))") }
    if let stop = stoppedPublishing { reasons.append(stop) }
    if !stalled.isEmpty {
      reasons.append("\(stopped(stalled)): \(diskCause(of: stalled) ?? "too few of their brokers answer")")
    }
    if !unproven.isEmpty {
      reasons.append(
        "\(stopped(unproven)): no commit was confirmed to this node in the last seconds; see the logs of the brokers")
    }
    if !outOfReach.isEmpty {
      reasons.append(
        shards == 1
          ? "the leader of the shard cannot be reached, so clients are not served"
          : "the leaders of \(count(outOfReach.count)) cannot be reached, so their clients are not served")
    }
    for (leader, led) in Dictionary(grouping: silentLeaders.keys, by: { silentLeaders[$0]! }).sorted(by: {
      $0.key < $1.key
    }) {
      let their = shards == 1 ? "its" : "their"
      reasons.append("\(name(leader)) leads \(count(led.count)) and has not reported \(their) status to this node")
    }
    if !underReplicated.isEmpty {
      let lack = "\(count(underReplicated.count)) \(underReplicated.count == 1 ? "lacks" : "lack") a replica"
      let voters = unhealthyVoters.map { describe($0.key, $0.value) }.sorted().joined(separator: ", ")
      reasons.append(voters.isEmpty ? lack : "\(lack) on \(voters)")
    }
    if fewestVoters < replicas, liveBrokers < replicas {
      reasons.append(
        "\(replicas) replicas need \(replicas) brokers, but the cluster has \(liveBrokers); add \(replicas - liveBrokers)"
      )
    }
    return reasons
  }

  private func describe(_ voter: NodeID, _ reason: UnhealthyReason) -> String {
    guard states[voter]?.wasSeen == true else {
      let broker = states[voter]?.name ?? "broker \(voter)"
      return "\(broker) (not running; if its disk is lost, remove it with 'tidings leave \(name(voter))')"
    }
    return switch reason {
    // Another reason says what has happened to the broker.
    case .absent: name(voter)
    case .failed: "\(name(voter)) (its disk fails)"
    case .full: "\(name(voter)) (its disk is full)"
    case .silent: "\(name(voter)) (it does not answer its leader)"
    case .behind: "\(name(voter)) (it is far behind)"
    case .damaged: "\(name(voter)) (it is damaged)"
    }
  }

  /// Nil while every shard has a leader.
  var stoppedPublishing: String? {
    leaderless.isEmpty ? nil : "\(stopped(leaderless)): \(cause(of: leaderless))"
  }

  private func stopped(_ some: [Int]) -> String {
    some.count == shards ? "publishing is stopped" : "publishing to \(count(some.count)) is stopped"
  }

  /// The disks that keep these shards from storing messages, and what to do.
  private func diskCause(of shards: [Int]) -> String? {
    let full = Set(shards.flatMap { byShard[$0].filter { $0.condition == .full }.map(\.node) })
    let withoutInodes = full.filter { states[$0]?.health.lacksInodes == true }
    if !withoutInodes.isEmpty {
      return "\(names(withoutInodes)) cannot create files for lack of inodes; delete files there"
    }
    if !full.isEmpty {
      return full.count == 1
        ? "the disk of \(names(full)) is full; free some space there"
        : "the disks of \(names(full)) are full; free some space there"
    }
    let failed = Set(shards.flatMap { byShard[$0].filter { $0.condition == .failed }.map(\.node) })
    if !failed.isEmpty { return "\(names(failed)) cannot read or write the data directory; see the log there" }
    let hung = Set(shards.flatMap { byShard[$0].map(\.node).filter(hangs) })
    if hung.isEmpty { return nil }
    return hung.count == 1 ? "the disk of \(names(hung)) hangs" : "the disks of \(names(hung)) hang"
  }

  /// Why these shards have no leader, and what to do.
  private func cause(of shards: [Int]) -> String {
    if let cause = diskCause(of: shards) { return cause }
    let voters = Set(shards.flatMap { byShard[$0].flatMap(\.voters) })
    let brokers = voters.isEmpty ? Set(nodes.filter { $0.isBroker && $0.state != .left }.map(\.id)) : voters
    let silent = brokers.filter { !isResponding($0) }
    let stopped = silent.filter { states[$0]?.otherRelease == nil }
    if stopped.isEmpty, !silent.isEmpty { return "too few brokers run the release of this node" }
    let missing = stopped.map { states[$0]?.name ?? "broker \($0)" }.sorted()
    guard missing.isEmpty else {
      return "too few brokers answer; start \(missing.joined(separator: " or ")); if the data is gone for good, see"
        + " 'If most brokers are lost' in docs/operate/backup.md"
    }
    return "\(shards.count == 1 ? "the shard has" : "the shards have") no leader at the moment"
  }

  private func count(_ number: Int) -> String { shards == 1 ? "the shard" : "\(number) of \(shards) shards" }
  private func name(_ node: NodeID) -> String { states[node]?.name ?? node.description }
  private func names(_ some: Set<NodeID>) -> String {
    let names = some.map(name).sorted()
    guard let last = names.last, names.count > 1 else { return names.first ?? "" }
    return names.dropLast().joined(separator: ", ") + " and " + last
  }
}
