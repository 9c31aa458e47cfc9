public import Core

/// One node of the gossip protocol, which detects the members of a cluster and their failures: SWIM with Lifeguard. The
/// README lists the terms and the differences from the papers.
///
/// Use it from one event loop. Call `tick` when `nextTick` is reached. Its time stops during a pause, so it
/// suspects no member whose answer waits in this node's own socket.
public struct GossipNode: Sendable {
  public let id: NodeID
  public let settings: GossipSettings
  public internal(set) var counters = GossipCounters()

  // What this node announces about itself.
  public internal(set) var incarnation: UInt64
  public internal(set) var address: GossipAddress
  public internal(set) var profile: MemberProfile
  var profileBytes: Bytes
  var leaveAnnouncement: LeaveAnnouncement?

  /// Set by an edge that has no link to any broker. It knows this long before its probes do: when no member answers,
  /// Lifeguard makes each probe last 9 s and each suspicion 24 s.
  public var hasLostBrokers = false

  var table = MemberTable()
  var queue = GossipQueue()
  var health: LocalHealth
  var random: SeededGenerator

  // Probing.
  var probeOrder: [NodeID] = []
  var probePosition = 0
  var probe: Probe?
  var relays: [PingRelay] = []
  var nextSequence: UInt32
  var nextProbeAt: RunningInstant

  // Streams and state exchanges.
  var streams: [OpenStream] = []
  var nextExchangeAt: RunningInstant
  var nextSeedsAt: RunningInstant
  var nextCleanupAt: RunningInstant

  /// The decoded messages of the last frame. The array is kept to avoid an allocation per packet.
  var messages: [GossipMessage] = []

  /// Creates a node that starts at `now`. The incarnation need not be stored: if other members remember a later one,
  /// the node raises its own above it.
  public init(
    id: NodeID, address: GossipAddress, profile: MemberProfile, incarnation: UInt64 = 1,
    settings: GossipSettings = GossipSettings(), seed: UInt64, at now: RunningInstant
  ) {
    self.id = id
    self.address = address
    self.profile = profile
    self.incarnation = incarnation
    self.settings = settings
    profileBytes = profile.encodedWithinLimits()
    health = LocalHealth(isEnabled: settings.usesLifeguard)
    random = SeededGenerator(seed: seed)
    nextSequence = UInt32(truncatingIfNeeded: random.next())
    // Random delays, so that nodes that start together do not probe or exchange states at the same time.
    nextProbeAt = now + random.span(below: settings.period)
    nextExchangeAt = now + random.span(below: settings.exchangePeriod)
    nextSeedsAt = now
    nextCleanupAt = now + settings.exchangePeriod
  }

  /// All other known members, including dead ones.
  public var members: [Member] { table.entries.map(\.member) }

  public func member(_ id: NodeID) -> Member? { table[id]?.member }

  /// The number of other members that are alive or suspect.
  public var liveCount: Int { table.liveCount }

  /// When `tick` must be called next.
  public var nextTick: RunningInstant {
    var next = nextCleanupAt
    if let leaveAnnouncement {
      if !leaveAnnouncement.isComplete { next = min(next, leaveAnnouncement.nextSendAt) }
    } else {
      next = min(next, probe?.nextActionAt ?? nextProbeAt, nextExchangeAt)
      if isIsolated { next = min(next, nextSeedsAt) }
      if table.suspectCount > 0 { next = min(next, earliestSuspicionDeadline) }
    }
    for relay in relays { next = min(next, relay.nextActionAt) }
    for stream in streams { next = min(next, stream.deadline) }
    return next
  }

  /// Does all work that is due at `now`.
  public mutating func tick(at now: RunningInstant, into output: inout GossipOutput) {
    tickRelays(at: now, into: &output)
    removeExpiredStreams(at: now)
    if leaveAnnouncement == nil {
      declareDeadMembers(at: now, into: &output)
      repeatOwnSuspicions()
      tickProbe(at: now, into: &output)
      tickStateExchange(at: now, into: &output)
      tickSeeds(at: now, into: &output)
    } else {
      announceLeave(at: now, into: &output)
    }
    removeExpiredMembers(at: now, into: &output)
  }

  /// Announces a new profile or address of this node to all members.
  public mutating func update(profile: MemberProfile, address: GossipAddress? = nil) {
    self.profile = profile
    self.address = address ?? self.address
    profileBytes = profile.encodedWithinLimits()
    incarnation = nextIncarnation(after: incarnation)
    if leaveAnnouncement == nil { announceSelf() }
  }

  /// How often each update is sent.
  var retransmitLimit: Int {
    // log10(n + 1), rounded up. This is the number of digits, which can be computed without rounding errors.
    var digits = 1
    var power = 10
    while power < table.liveCount + 2 {
      digits += 1
      power *= 10
    }
    return settings.retransmitMultiplier * digits
  }
}

extension SeededGenerator {
  mutating func span(below limit: TimeSpan) -> TimeSpan {
    TimeSpan(nanoseconds: Int64(below(max(1, Int(limit.nanoseconds)))))
  }
}
