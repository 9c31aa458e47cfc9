internal import Core

/// The working state of the planner: brokers and shards by index instead of identity, and the target brokers of each
/// shard.
struct PlanningState {
  struct Broker {
    let id: NodeID
    let rack: String
    let isAlive: Bool
    let isDraining: Bool
    let isLeaving: Bool
    /// Dead for longer than `replaceAfter`, or unknown. Its replicas do not count.
    let isLost: Bool
    /// Alive, or dead for such a short time that its learners are kept.
    let keepsLearners: Bool
    var freeBytes = UInt64.max

    /// Whether the broker may get new replicas.
    var acceptsReplicas: Bool { isAlive && !isDraining && !isLeaving }
    /// Whether the broker may lead shards.
    var canLead: Bool { acceptsReplicas }
  }

  struct Shard {
    let id: ShardID
    let voters: [Int]
    let learners: [Int]
    let caughtUp: [Int]
    /// The members that protect no new message. A learner that is still copying is not among them.
    let unhealthy: [Int]
    /// The voters that should not lead, which includes the unhealthy ones.
    let poorLeaders: [Int]
    /// Members on running brokers that are replaced.
    let lost: [Int]
    let leader: Int?
    let isChanging: Bool
    let load: UInt64
  }

  let policy: PlacementPolicy
  /// Sorted by identity, so that the order of the input makes no difference.
  private(set) var brokers: [Broker] = []
  private(set) var shards: [Shard] = []
  /// The target brokers of each shard.
  var targets: [[Int]] = []
  /// For each broker, the number of replicas that it should hold and their total load.
  private(set) var replicaCounts: [Int] = []
  private(set) var loads: [UInt64] = []
  /// The part of each load that is not on the broker's disk yet.
  private var incoming: [UInt64] = []

  init(
    brokers brokerStatuses: [BrokerStatus], shards shardStatuses: [ShardStatus], policy: PlacementPolicy,
    at now: Instant
  ) {
    self.policy = policy
    var indexByID: [NodeID: Int] = [:]
    for broker in brokerStatuses.sorted(by: { $0.id < $1.id }) where indexByID[broker.id] == nil {
      indexByID[broker.id] = brokers.count
      let dead = broker.deadSince.map { now - $0 }
      brokers.append(
        Broker(
          id: broker.id, rack: broker.rack, isAlive: broker.deadSince == nil, isDraining: broker.isDraining,
          isLeaving: broker.isLeaving, isLost: dead.map { $0 >= policy.replaceAfter } ?? false,
          keepsLearners: dead.map { $0 < policy.learnerGrace } ?? true, freeBytes: broker.freeBytes))
    }
    for shard in shardStatuses.sorted(by: { $0.shard < $1.shard }) {
      let voters = shard.voters.map { index(of: $0, &indexByID) }
      let learners = shard.learners.map { index(of: $0.id, &indexByID) }
      let caughtUp = zip(learners, shard.learners).filter { $0.1.isCaughtUp }.map(\.0)
      let stuckLearners = shard.learners.map(\.id).filter { [.full, .failed].contains(shard.unhealthyReason(of: $0)) }
      let unhealthy = (shard.unhealthyVoters.map(\.node) + stuckLearners).compactMap { indexByID[$0] }
      let slow = shard.slowVoters.compactMap { indexByID[$0] }
      let lost = (shard.lostVoters + stuckLearners).compactMap { indexByID[$0] }
      shards.append(
        Shard(
          id: shard.shard, voters: voters, learners: learners, caughtUp: caughtUp, unhealthy: unhealthy,
          poorLeaders: unhealthy + slow, lost: lost,
          leader: shard.leader.map { index(of: $0, &indexByID) }, isChanging: shard.isChanging, load: shard.load))
    }
    targets = Array(repeating: [], count: shards.count)
    replicaCounts = Array(repeating: 0, count: brokers.count)
    loads = Array(repeating: 0, count: brokers.count)
    incoming = loads
  }

  /// The index of a broker. A broker that is not in the input is treated as lost.
  private mutating func index(of id: NodeID, _ indexByID: inout [NodeID: Int]) -> Int {
    if let index = indexByID[id] { return index }
    indexByID[id] = brokers.count
    brokers.append(
      Broker(id: id, rack: "", isAlive: false, isDraining: false, isLeaving: false, isLost: true, keepsLearners: false))
    return brokers.count - 1
  }

  mutating func assign(_ shard: Int, to broker: Int) {
    targets[shard].append(broker)
    replicaCounts[broker] += 1
    loads[broker] &+= shards[shard].load
    incoming[broker] &+= bytesToCopy(of: shard, to: broker)
  }

  mutating func unassign(_ shard: Int, from broker: Int) {
    targets[shard].removeAll { $0 == broker }
    replicaCounts[broker] -= 1
    loads[broker] &-= shards[shard].load
    incoming[broker] &-= bytesToCopy(of: shard, to: broker)
  }

  private func bytesToCopy(of shard: Int, to broker: Int) -> UInt64 {
    shards[shard].voters.contains(broker) || shards[shard].caughtUp.contains(broker) ? 0 : shards[shard].load
  }

  /// The number of other replicas of the shard in the same rack. Brokers without a rack share none.
  func rackConflicts(_ shard: Int, _ broker: Int, without excluded: Int? = nil) -> Int {
    let rack = brokers[broker].rack
    guard !rack.isEmpty else { return 0 }
    return targets[shard].count { $0 != broker && $0 != excluded && brokers[$0].rack == rack }
  }

  func isLive(_ broker: Int) -> Bool { brokers[broker].isAlive }

  func isHealthy(_ broker: Int, for shard: Int) -> Bool { isLive(broker) && !shards[shard].unhealthy.contains(broker) }

  /// Whether the broker can get a replica of this shard. A third of its room must stay free: a copy that only just fits
  /// would take the place of a good replica, and then be full.
  func canReceive(_ broker: Int, _ shard: Int) -> Bool {
    brokers[broker].acceptsReplicas && brokers[broker].freeBytes / 3 * 2 > incoming[broker] &+ shards[shard].load
      && !targets[shard].contains(broker) && !shards[shard].lost.contains(broker)
  }

  /// Whether the shard has exactly its target voters, and no change is in progress.
  func isSettled(_ shard: Int) -> Bool {
    let now = shards[shard]
    return now.learners.isEmpty && !now.isChanging && now.voters.count == targets[shard].count
      && now.voters.allSatisfy { targets[shard].contains($0) }
  }
}
