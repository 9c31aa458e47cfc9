public import Core

/// What a broker reports about its ability to lead shards.
public struct BrokerFitness: Hashable, Sendable {
  public enum Disk: UInt8, CaseIterable, Sendable {
    case works
    /// Reads or writes end with errors.
    case fails
    /// Reads or writes do not end.
    case hangs
  }

  /// What the last few syncs have taken.
  public struct SyncTimes: Hashable, Sendable {
    public var shortest: TimeSpan
    public var longest: TimeSpan

    public init(shortest: TimeSpan, longest: TimeSpan) {
      self.shortest = shortest
      self.longest = longest
    }
  }

  public var disk = Disk.works
  /// If the disk counts as full, this is why.
  public var lacksInodes = false
  /// Nil until enough syncs were measured.
  public var syncTimes: SyncTimes?
  /// The present handicap, or a larger one that has recently cost the broker its shards.
  public var handicap = Handicap()

  public init() {}
}

/// How badly a broker would lead. A leader hands over only to a smaller handicap, so equally bad brokers keep their
/// shards.
public struct Handicap: Hashable, Comparable, Sendable {
  public var hasBadDisk = false
  /// The number of nodes that cannot reach the broker reliably, without those that are at fault themselves.
  public var unreachedBy = 0
  /// The disk is far slower than that of another broker.
  public var hasSlowDisk = false
  /// See `PauseWatch`. This keeps shards away, but causes no hand-over: elections take the shards from a broker whose
  /// pauses matter.
  public var keepsPausing = false
  /// The disk has recently failed for a replica. If it only cannot create files, for example, the probe passes and the
  /// replica opens again. Balancing would then return the shard to it, and each new segment would cost an election.
  /// This too only keeps shards away.
  public var hasFailedLately = false

  public init() {}

  public static func < (a: Handicap, b: Handicap) -> Bool { a.rank < b.rank }

  /// The worst comes first: a bad disk cannot even save a vote, and a slow one still serves everybody.
  private var rank: (Int, Int, Int, Int) {
    (hasBadDisk ? 1 : 0, unreachedBy, hasSlowDisk ? 1 : 0, keepsPausing || hasFailedLately ? 1 : 0)
  }
}

extension Handicap {
  /// The present handicap of `broker`. `nodes` includes it.
  init(of broker: NodeView, among nodes: [NodeView]) {
    let alive = nodes.filter { $0.state == .alive }
    let brokers = alive.count(where: \.isBroker)
    hasBadDisk = broker.fitness.disk != .works
    func accusers(of node: NodeView) -> [NodeView] { alive.filter { $0.blames(node.id, brokers: brokers) } }
    // A broker with narrow links misses whichever leader sends it most. If that counted, it would drive the shards from
    // one healthy broker to the next. So between two brokers, the fault is with the one that more nodes blame.
    let all = accusers(of: broker)
    unreachedBy = all.count { !$0.isBroker || accusers(of: $0).count <= all.count }
    hasSlowDisk = broker.slowDiskReason(among: alive) != nil
  }
}

extension NodeView {
  /// Faster syncs are never a problem, whatever the others take.
  public static let slowSync = TimeSpan.milliseconds(50)
  private static let slowFactor: Int64 = 8

  /// Whether this node's trouble in reaching `broker` counts against that broker.
  ///
  /// A node that misses most brokers probably has a bad network itself. If it counted, all shards would move to the few
  /// brokers that it reaches. For a broker to which it has no link at all, only missing links are counted: the node is
  /// better off with a leader on an unsteady path than with one that it cannot reach.
  fileprivate func blames(_ broker: NodeID, brokers: Int) -> Bool {
    if unreachable.contains(broker) { return 2 * unreachable.count <= brokers }
    return unsteady.contains(broker) && 2 * (unreachable.count + unsteady.count) <= brokers
  }

  /// Says that this broker's disk is far slower than another one, or nil. Its best sync is compared with the other's
  /// worst. So neither one slow sync counts, nor the moment in which all disks become slow.
  public func slowDiskReason(among nodes: [NodeView]) -> String? {
    guard let own = fitness.syncTimes?.shortest, own >= Self.slowSync else { return nil }
    let working = nodes.filter { $0.state == .alive && $0.fitness.disk == .works }
    guard let best = working.compactMap(\.fitness.syncTimes?.longest).min(),
      own.nanoseconds / Self.slowFactor >= best.nanoseconds
    else { return nil }
    return
      "the disk of \(name) is far slower than the others: a sync takes \(own.milliseconds) ms; check what else uses or throttles it"
  }
}

/// Decides for one broker which others should take its shards.
///
/// Each broker decides for itself, from the reports of all nodes. A central decision could not reach a broker that is
/// half cut off.
public struct FitnessJudge: Sendable {
  /// How long others must be fitter before the broker hands over. Links reopen in this time, and brokers that suffer
  /// alike have all noticed it.
  public static let confirmationTime = TimeSpan.milliseconds(1250)
  /// How long a handicap that has cost shards is still reported after its end. It doubles if the handicap returns, so a
  /// flapping disk or link causes fewer and fewer elections. It is forgotten after `longestPenalty` without a handicap.
  static let firstPenalty = TimeSpan.seconds(10)
  static let longestPenalty = TimeSpan.seconds(640)

  /// A broker that has recovered still reports its old handicap as a penalty. If the leader's disk fails meanwhile, it
  /// may find no fitter broker, although one works. So after this time with a bad disk or with nodes that cannot reach
  /// it, it compares itself with the present state of the others.
  static let longestSuffering = TimeSpan.seconds(4)
  /// A broker that still leads after it has suffered for this time has found no successor.
  static let longestHandOver = TimeSpan(nanoseconds: longestSuffering.nanoseconds + 2 * confirmationTime.nanoseconds)

  /// What the broker reports.
  public private(set) var handicap = Handicap()
  /// The brokers to hand over to, the best first. Those in one list are equally good.
  public private(set) var fitterBrokers: [[NodeID]] = []
  /// When the next `update` can confirm a hand-over.
  public private(set) var confirmsAt: Instant?
  /// False while nodes cannot reach the broker and it may be about to hand over. Its shards then do not count silent
  /// edges as lost: their clients are still there, and the next leader will hear them.
  public private(set) var isReachable = true
  private var suffersSince: Instant?
  private var held: (handicap: Handicap, until: Instant)?
  private var penalty = FitnessJudge.firstPenalty
  private var releasedAt = Instant.zero

  public init() {}

  /// `nodes` includes `own`. `successors` are the brokers that may take shards at all.
  public mutating func update(
    own: NodeView, nodes: [NodeView], successors: [NodeView], leadsShards: Bool, at now: Instant
  ) {
    let present = Handicap(of: own, among: nodes)
    suffersSince = present.hasBadDisk || present.unreachedBy > 0 ? suffersSince ?? now : nil
    let suffering = now - (suffersSince ?? now)
    isReachable = present.unreachedBy == 0 || suffering >= Self.longestHandOver
    let ignoresPenalties = suffering >= Self.longestSuffering
    let fitter = successors.filter { other in
      other.state == .alive
        && (other.fitness.handicap < present || (ignoresPenalties && Handicap(of: other, among: nodes) < present))
    }
    confirmsAt = fitter.isEmpty ? nil : confirmsAt ?? now + Self.confirmationTime
    let confirmed = confirmsAt.map { now >= $0 } == true ? fitter : []
    fitterBrokers = Dictionary(grouping: confirmed, by: \.fitness.handicap).sorted { $0.key < $1.key }.map {
      $0.value.map(\.id).sorted()
    }
    updatePenalty(present, isHandingOver: leadsShards && !confirmed.isEmpty, at: now)
    handicap = max(present, held?.handicap ?? present)
  }

  private mutating func updatePenalty(_ present: Handicap, isHandingOver: Bool, at now: Instant) {
    guard let (handicap, until) = held else {
      if now - releasedAt >= Self.longestPenalty { penalty = Self.firstPenalty }
      if isHandingOver { held = (present, now + penalty) }
      return
    }
    if present >= handicap {
      held = (present, now + penalty)
    } else if now >= until {
      held = nil
      releasedAt = now
      penalty = min(TimeSpan(nanoseconds: 2 * penalty.nanoseconds), Self.longestPenalty)
    }
  }
}
