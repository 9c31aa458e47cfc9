public import Core

/// A broker, as one node sees it now. `BrokerStatus` also contains since when the broker does not respond.
public struct BrokerObservation: Sendable, Hashable {
  public var id: NodeID
  public var rack: String
  public var isAlive: Bool
  public var isDraining: Bool
  public var isLeaving: Bool
  /// Another broker uses its address or has succeeded it under its name, so its disk is lost permanently.
  public var isReplaced: Bool
  public var health = BrokerHealth()
  /// The room for new replicas on its disk.
  public var freeBytes = UInt64.max

  /// Whether the broker is alive and its disk works. Replicas on a failing disk protect no new message, so they are
  /// replaced like those of a dead broker.
  var works: Bool { isAlive && health.disk == .works }

  public init(
    id: NodeID, rack: String = "", isAlive: Bool = true, isDraining: Bool = false, isLeaving: Bool = false,
    isReplaced: Bool = false
  ) {
    self.id = id
    self.rack = rack
    self.isAlive = isAlive
    self.isDraining = isDraining
    self.isLeaving = isLeaving
    self.isReplaced = isReplaced
  }
}

/// Controls the placement of shards. It runs on the leader of shard 0, combines the reports of all nodes, and creates
/// orders for the shards' leaders. Its view may be outdated, because each shard's Raft group checks every order before
/// it is applied.
public struct PlacementController: Sendable {
  private struct Replica: Hashable {
    let shard: ShardID
    let node: NodeID
  }

  public var policy: PlacementPolicy
  /// Since when a broker is not alive, as this controller has seen it.
  private var deadSince: [NodeID: Instant] = [:]
  /// Since when a voter on a running broker has stored nothing.
  private var stoppedSince: [Replica: Instant] = [:]
  /// When a broker whose disk filled up during a copy may get its next replica. Removing the copy frees the space, so
  /// without a delay the same copy would start again at once.
  private var overfilled: [NodeID: RetrySchedule] = [:]
  /// Since when a leaving broker holds no replicas.
  private var emptySince: [NodeID: Instant] = [:]
  /// How long a leaving broker must hold no replicas. After this time, the reports include all earlier orders.
  public static let emptyConfirmationTime = TimeSpan.seconds(4)

  public init(policy: PlacementPolicy) { self.policy = policy }

  /// Returns the orders that are due, each with the node that must receive it.
  public mutating func nextOrders(
    brokers: [BrokerObservation], reports: [ReplicaView], transfers: inout TransferWatch, at now: Instant
  ) -> [(to: NodeID, shard: ShardID, order: PlacementOrder)] {
    let leaders = Self.newestLeaders(reports)
    var shards = assess(leaders.values.compactMap(\.leaderStatus), brokers: brokers, reports: reports)
    findLostVoters(in: &shards, at: now)
    findOverfilledBrokers(in: shards, at: now)
    let brokerStatuses = statuses(of: brokers, holding: shards, at: now)
    var orders: [(to: NodeID, shard: ShardID, order: PlacementOrder)] = []
    for step in PlacementPlanner.steps(brokers: brokerStatuses, shards: shards, policy: policy, at: now) {
      guard let leader = leaders[step.shard] else { continue }
      if case .transferLeadership(_, let node) = step, mayKeepLeading(leader, among: brokers) {
        guard let target = brokers.first(where: { $0.id == node }),
          transfers.admitTransfer(from: leader, to: target, at: now)
        else { continue }
      }
      orders.append((leader.node, step.shard, .step(step)))
    }
    for report in reports where report.leaderStatus == nil {
      guard let leader = leaders[report.shard], let shard = leader.leaderStatus, !shard.isChanging,
        leader.term >= report.term, !shard.voters.contains(report.node),
        !shard.learners.contains(where: { $0.id == report.node })
      else { continue }
      orders.append((leader.node, report.shard, .dismiss(report.node)))
    }
    return orders
  }

  /// Whether a transfer would only serve the balance. A drain, or the removal of a voter, must not wait.
  private func mayKeepLeading(_ leader: ReplicaView, among brokers: [BrokerObservation]) -> Bool {
    guard let shard = leader.leaderStatus, shard.voters.count <= policy.replicas else { return false }
    return brokers.contains { $0.id == leader.node && !$0.isDraining && !$0.isLeaving }
  }

  private func assess(_ shards: [ShardStatus], brokers: [BrokerObservation], reports: [ReplicaView]) -> [ShardStatus] {
    let disks = Dictionary(brokers.filter(\.isAlive).map { ($0.id, $0.health.disk) }) { first, _ in first }
    let replicas = Dictionary(grouping: reports, by: \.shard)
    // A broker with a larger impairment than another hands its shards over. If balancing gave them back, they would move
    // back and forth, and publishers would wait each time.
    let least = brokers.filter(\.works).map(\.health.impairment).min() ?? Impairment()
    let impaired = Set(brokers.filter { $0.health.impairment > least }.map(\.id))
    return shards.sorted { $0.shard < $1.shard }.map { reported in
      var shard = reported.completed(with: replicas[reported.shard] ?? []) { disks[$0] }
      shard.slowVoters += shard.voters.filter(impaired.contains)
      return shard
    }
  }

  /// Finds the voters that have been failed, full or silent for `replaceAfter`, so that they are replaced. A replica
  /// that is only behind or damaged is on its way back, and a new copy would take longer.
  private mutating func findLostVoters(in shards: inout [ShardStatus], at now: Instant) {
    let before = exchange(&stoppedSince, with: [:])
    for index in shards.indices {
      for voter in shards[index].unhealthyVoters where [.failed, .full, .silent].contains(voter.reason) {
        let replica = Replica(shard: shards[index].shard, node: voter.node)
        let since = before[replica] ?? now
        stoppedSince[replica] = since
        if now - since >= policy.replaceAfter { shards[index].lostVoters.append(voter.node) }
      }
    }
  }

  private mutating func findOverfilledBrokers(in shards: [ShardStatus], at now: Instant) {
    let longestPause = TimeSpan.seconds(600)
    overfilled = overfilled.filter { now < ($0.value.dueAt ?? now) + longestPause }
    for shard in shards {
      for learner in shard.learners.map(\.id) where shard.unhealthyReason(of: learner) == .full {
        var retry = overfilled[learner] ?? RetrySchedule(first: .seconds(5), longest: longestPause)
        if retry.isDue(at: now) { retry.failed(at: now) }
        overfilled[learner] = retry
      }
    }
  }

  /// Returns the leaving brokers that have held no replica for a while, according to the leaders of all shards.
  public mutating func brokersWithoutReplicas(
    among leaving: [NodeID], reports: [ReplicaView], shards: Int, at now: Instant
  ) -> [NodeID] {
    let shardStatuses = leaving.isEmpty ? [] : Self.newestLeaders(reports).values.compactMap(\.leaderStatus)
    var empty: [NodeID: Instant] = [:]
    if shardStatuses.count == shards, !shardStatuses.contains(where: \.isChanging) {
      var holders = Set(reports.map(\.node))
      for status in shardStatuses { holders.formUnion(status.voters + status.learners.map(\.id)) }
      for node in leaving where !holders.contains(node) { empty[node] = emptySince[node] ?? now }
    }
    emptySince = empty
    return leaving.filter { node in empty[node].map { now - $0 >= Self.emptyConfirmationTime } ?? false }
  }

  /// If two brokers claim to lead a shard, the one with the newer term counts.
  static func newestLeaders(_ reports: [ReplicaView]) -> [ShardID: ReplicaView] {
    var leaders: [ShardID: ReplicaView] = [:]
    for report in reports where report.leaderStatus != nil {
      if let known = leaders[report.shard], known.term >= report.term { continue }
      leaders[report.shard] = report
    }
    return leaders
  }

  private mutating func statuses(
    of brokers: [BrokerObservation], holding shards: [ShardStatus], at now: Instant
  ) -> [BrokerStatus] {
    var statuses: [BrokerStatus] = []
    var dead: [NodeID: Instant] = [:]
    func since(_ id: NodeID) -> Instant {
      let since = deadSince[id] ?? now
      dead[id] = since
      return since
    }
    for broker in brokers {
      // The data of a replaced broker cannot return, so do not wait for it.
      let deadSince: Instant? =
        broker.works
        ? nil
        : broker.isReplaced ? Instant(nanoseconds: now.nanoseconds - policy.replaceAfter.nanoseconds) : since(broker.id)
      var status = BrokerStatus(
        id: broker.id, rack: broker.rack, deadSince: deadSince, isDraining: broker.isDraining,
        isLeaving: broker.isLeaving)
      status.freeBytes = overfilled[broker.id]?.isDue(at: now) == false ? 0 : broker.freeBytes
      statuses.append(status)
    }
    var known = Set(brokers.map(\.id))
    for shard in shards {
      for holder in shard.voters + shard.learners.map(\.id) where known.insert(holder).inserted {
        statuses.append(BrokerStatus(id: holder, deadSince: since(holder)))
      }
    }
    deadSince = dead
    return statuses
  }
}
