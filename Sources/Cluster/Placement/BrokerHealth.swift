public import Core

/// A broker's report on its own health, which decides whether it should lead shards.
public struct BrokerHealth: Hashable, Sendable {
  public enum Disk: UInt8, CaseIterable, Sendable {
    case works
    /// Reads or writes end with errors.
    case fails
    /// Reads or writes never complete.
    case hangs
  }

  /// The shortest and the longest duration of the last few syncs.
  public struct SyncTimes: Hashable, Sendable {
    public var shortest: TimeSpan
    public var longest: TimeSpan

    public init(shortest: TimeSpan, longest: TimeSpan) {
      self.shortest = shortest
      self.longest = longest
    }
  }

  public var disk = Disk.works
  /// Whether the file system is out of inodes, which makes the disk count as full.
  public var lacksInodes = false
  /// Nil until enough syncs were measured.
  public var syncTimes: SyncTimes?
  /// The current impairment, or a larger recent one that is still reported as a penalty. See `HandOverPolicy.firstPenalty`.
  public var impairment = Impairment()

  public init() {}
}

/// The problems that make a broker a worse leader, ordered by severity. A leader transfers its shards only to a broker
/// with a smaller impairment, so equally affected brokers keep their shards.
public struct Impairment: Hashable, Comparable, Sendable {
  public var hasBadDisk = false
  /// The number of nodes that cannot reach the broker reliably, without those that are at fault themselves.
  public var unreachedBy = 0
  /// The disk is far slower than that of another broker.
  public var hasSlowDisk = false
  /// See `PauseWatch`. This keeps balancing from giving the broker leaderships, but triggers no transfer: if the pauses
  /// are long enough to matter, elections move the shards away.
  public var keepsPausing = false
  /// Whether a replica has recently had a disk error, or gets no space. If the disk only fails to create files, for
  /// example, the probe passes. Balancing would then give the broker shards, and each new segment would cause an
  /// election. Like `keepsPausing`, this triggers no transfer.
  public var hasFailedLately = false

  public init() {}

  public static func < (a: Impairment, b: Impairment) -> Bool { a.rank < b.rank }

  /// The sort key, most severe problem first: a failing disk cannot even save a vote, while a slow disk still serves
  /// all clients.
  private var rank: (Int, Int, Int, Int) {
    (hasBadDisk ? 1 : 0, unreachedBy, hasSlowDisk ? 1 : 0, keepsPausing || hasFailedLately ? 1 : 0)
  }
}

extension Impairment {
  /// The present impairment of `broker`. `nodes` includes it.
  init(of broker: NodeView, among nodes: [NodeView]) {
    let alive = nodes.filter { $0.state == .alive }
    let brokers = alive.count(where: \.isBroker)
    hasBadDisk = broker.health.disk != .works
    func accusers(of node: NodeView) -> [NodeView] { alive.filter { $0.blames(node.id, brokers: brokers) } }
    // A broker with little bandwidth loses contact with whichever leader sends it the most. If its complaint counted,
    // it would chase the shards from one healthy broker to the next. So between two brokers, the fault lies with the
    // one that more nodes blame.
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
  /// A node that cannot reach most brokers probably has a bad network itself. If its complaints counted, all shards
  /// would move to the few brokers that it does reach. When the link to `broker` is down completely, only other missing
  /// links count towards that majority: the node is better off with a leader on an unsteady path than with an
  /// unreachable leader.
  fileprivate func blames(_ broker: NodeID, brokers: Int) -> Bool {
    if unreachable.contains(broker) { return 2 * unreachable.count <= brokers }
    return unsteady.contains(broker) && 2 * (unreachable.count + unsteady.count) <= brokers
  }

  /// Returns a message if this broker's disk is at least 8 times slower than another broker's, and otherwise nil. This
  /// broker's fastest sync is compared with the other's slowest. So a single slow sync does not count, and neither does
  /// the moment when all disks become slow.
  public func slowDiskReason(among nodes: [NodeView]) -> String? {
    guard let own = health.syncTimes?.shortest, own >= Self.slowSync else { return nil }
    let working = nodes.filter { $0.state == .alive && $0.health.disk == .works }
    guard let best = working.compactMap(\.health.syncTimes?.longest).min(),
      own.nanoseconds / Self.slowFactor >= best.nanoseconds
    else { return nil }
    return
      "the disk of \(name) is far slower than the others: a sync takes \(own.milliseconds) ms; check what else uses or throttles it"
  }
}

/// Decides whether a broker should transfer its leaderships, and to which brokers.
///
/// Each broker decides for itself, from the reports of all nodes, because a central decision might not reach a broker
/// that is partly cut off.
public struct HandOverPolicy: Sendable {
  /// How long another broker must be healthier before this one transfers its leaderships. In this time, links can
  /// reconnect, and other brokers with the same problem can report it.
  public static let confirmationTime = TimeSpan.milliseconds(1250)
  /// How long a broker keeps reporting an impairment that made it give up shards, after the problem has ended. The penalty
  /// doubles each time the problem returns, so a flapping disk or link causes fewer and fewer elections. It is reset
  /// after `longestPenalty` without an impairment.
  static let firstPenalty = TimeSpan.seconds(10)
  static let longestPenalty = TimeSpan.seconds(640)

  /// After this long with a bad disk or with nodes that cannot reach it, a broker ignores the penalties of the others
  /// and compares their current state. Otherwise a leader whose disk fails might find no successor, because a broker
  /// that has recovered still reports its old impairment.
  static let longestImpairment = TimeSpan.seconds(4)
  /// If a broker still leads after it has had its problem for this long, it has found no successor.
  static let longestHandOver = TimeSpan(nanoseconds: longestImpairment.nanoseconds + 2 * confirmationTime.nanoseconds)

  /// The impairment that the broker reports, including any penalty.
  public private(set) var impairment = Impairment()
  /// The brokers to transfer leaderships to, grouped by impairment, the smallest first.
  public private(set) var healthierBrokers: [[NodeID]] = []
  /// When the next `update` can confirm a hand-over.
  public private(set) var confirmsAt: Instant?
  /// False while some nodes cannot reach the broker and it may be about to transfer its shards. The shards then do not
  /// declare silent edges lost: the edges' clients are still there, and the next leader will hear from them.
  public private(set) var isReachable = true
  private var impairedSince: Instant?
  private var held: (impairment: Impairment, until: Instant)?
  private var penalty = HandOverPolicy.firstPenalty
  private var releasedAt = Instant.zero

  public init() {}

  /// `nodes` includes `own`. `successors` are the brokers that may take shards at all.
  public mutating func update(
    own: NodeView, nodes: [NodeView], successors: [NodeView], leadsShards: Bool, at now: Instant
  ) {
    let present = Impairment(of: own, among: nodes)
    impairedSince = present.hasBadDisk || present.unreachedBy > 0 ? impairedSince ?? now : nil
    let impairedFor = now - (impairedSince ?? now)
    isReachable = present.unreachedBy == 0 || impairedFor >= Self.longestHandOver
    let ignoresPenalties = impairedFor >= Self.longestImpairment
    let healthier = successors.filter { other in
      other.state == .alive
        && (other.health.impairment < present || (ignoresPenalties && Impairment(of: other, among: nodes) < present))
    }
    confirmsAt = healthier.isEmpty ? nil : confirmsAt ?? now + Self.confirmationTime
    let confirmed = confirmsAt.map { now >= $0 } == true ? healthier : []
    healthierBrokers = Dictionary(grouping: confirmed, by: \.health.impairment).sorted { $0.key < $1.key }.map {
      $0.value.map(\.id).sorted()
    }
    updatePenalty(present, isHandingOver: leadsShards && !confirmed.isEmpty, at: now)
    impairment = max(present, held?.impairment ?? present)
  }

  private mutating func updatePenalty(_ present: Impairment, isHandingOver: Bool, at now: Instant) {
    guard let (impairment, until) = held else {
      if now - releasedAt >= Self.longestPenalty { penalty = Self.firstPenalty }
      if isHandingOver { held = (present, now + penalty) }
      return
    }
    if present >= impairment {
      held = (present, now + penalty)
    } else if now >= until {
      held = nil
      releasedAt = now
      penalty = min(TimeSpan(nanoseconds: 2 * penalty.nanoseconds), Self.longestPenalty)
    }
  }
}
