public import Core

/// The wall-clock time of one node: monotonic time plus an offset that a majority of the brokers' system clocks
/// confirms.
///
/// A time that is too late does permanent damage. If a leader's system clock jumped a day ahead for one second, the
/// leader would delete a day of messages, end sessions, and write timestamps that its shard can never go back from. A
/// time that is too early only makes new messages look older than they are. So no single clock can move the time, a
/// jump must last for 60 s before it is adopted, and the earliest clock wins while there is no majority.
///
/// ```
///   monotonic time ──────────────▶ + offset ─▶ time
///   this node's system clock ──┐      ▲
///   the other brokers' clocks ─┴─▶ majority? ─ small difference: adjust slowly ─ jump: wait, then adopt it
/// ```
///
/// The system clock is never used directly, so nothing changes when it jumps. This state machine reads no clock itself:
/// call `compare` about once a second.
public struct NodeClock: Sendable {
  /// Clocks that differ by at most this many milliseconds agree.
  public static let tolerance: Int64 = 5_000
  /// How long a majority must have jumped before its time is adopted. A standalone node is its own majority.
  /// Machines can share a host or an NTP server, so a majority can be wrong too, but rarely for this long.
  public static let jumpDelay = TimeSpan.seconds(60)
  /// For how long after a suspension `doubtedSince` is set. The shards may have to elect their leaders first.
  static let doubtAfterSuspension = TimeSpan.seconds(10)
  /// A small difference is corrected by at most one twentieth of the elapsed time.
  static let slewDivisor: Int64 = 20
  /// Differences up to this many milliseconds are ignored, because they come from the network latency between nodes.
  static let ignoredDifference: Int64 = 20

  /// The clocks of another broker, in milliseconds ahead of this node's monotonic time.
  public struct Peer: Sendable {
    public var name: String
    /// The system clock of the broker.
    public var clock: Int64
    /// The time of the broker's `NodeClock`, or nil while that clock is not settled.
    public var time: Int64?

    public init(name: String, clock: Int64, time: Int64? = nil) {
      self.name = name
      self.clock = clock
      self.time = time
    }
  }

  /// Which clock is wrong, if any.
  public enum Finding: Equatable, Sendable {
    case agrees
    /// The system clock of this node is ahead by this many milliseconds. It is ignored.
    case isOff(by: Int64)
    /// No majority agrees. The clock of this broker differs most from this node's clock, and is ahead by this much.
    case differs(from: String, ahead: Int64)
    /// A majority has jumped ahead by this many milliseconds. Its time is not adopted yet.
    case jumped(by: Int64)
  }

  /// The milliseconds by which the time is ahead of monotonic time.
  public private(set) var offset: Int64
  /// Whether the initial time is determined. Until then, the earliest known clock counts.
  public private(set) var isSettled = false
  /// Whether this time may be used to timestamp entries. It can be ahead until the clocks of half the brokers are
  /// known: if a majority is correct, one of the known clocks is correct too, and the earliest clock wins. If too few
  /// brokers can be reached for 60 s, the time is used anyway.
  public private(set) var isUsable = false
  public private(set) var finding = Finding.agrees
  /// Timestamps from this time on may be far too early, because the machine may have been suspended, or because the
  /// brokers' clocks disagree at the start. Nil if there is no such suspicion.
  public private(set) var doubtedSince: WallTime?
  private var resumedAt: Instant?
  /// Whether a majority has confirmed the time at least once.
  private var isConfirmed = false
  private var hasHeardPeer = false
  /// The time since which enough brokers can be reached but do not agree.
  private var disagreeSince: Instant?
  private var pendingJump: (offset: Int64, since: Instant)?
  private let startedAt: Instant
  private var adjustedAt: Instant
  private var suspendedTime: TimeSpan

  /// Creates a clock that starts with the system clock of this node.
  ///
  /// `suspendedTime` is the total time for which the machine was suspended since it was started. Monotonic time does not
  /// include it.
  public init(system: WallTime, at now: Instant, suspendedTime: TimeSpan = .zero) {
    offset = NodeClock.offset(of: system, at: now)
    self.suspendedTime = suspendedTime
    startedAt = now
    adjustedAt = now
  }

  /// Returns how far a clock that shows `time` is ahead of monotonic time. Times outside 1970 to 9999 are clamped.
  public static func offset(of time: WallTime, at now: Instant) -> Int64 {
    min(max(time.milliseconds, 0), 253_402_300_799_999) - now.nanoseconds / 1_000_000
  }

  public func time(at now: Instant) -> WallTime { WallTime(milliseconds: now.nanoseconds / 1_000_000 &+ offset) }

  /// Compares the current system clocks and updates the time.
  ///
  /// `brokers` is the number of brokers in the cluster, including this node if it is one, or 0 while it is unknown.
  /// Only the clocks of brokers count.
  public mutating func compare(
    system: WallTime, at now: Instant, slept: TimeSpan = .zero, peers: [Peer], brokers: Int, isBroker: Bool
  ) {
    let own = NodeClock.offset(of: system, at: now)
    let before = time(at: now)
    addSuspendedTime(slept, at: now)
    if isSettled {
      // An edge that reaches no majority of the brokers would drift, so it follows the brokers that it does reach.
      let middle =
        !isBroker && peers.count * 2 <= brokers
        ? majority(of: peers.compactMap(\.time), among: peers.count)
        : majority(of: peers.map(\.clock) + (isBroker ? [own] : []), among: brokers)
      // A broker that restarts after the clocks have jumped back uses the earlier time at once. Follow it without the
      // usual delay, or this node would treat that broker's new messages as expired.
      if let middle, middle < offset - NodeClock.tolerance,
        peers.contains(where: { abs(($0.time ?? $0.clock) - middle) <= NodeClock.tolerance })
      {
        offset = middle
      }
      adjust(toward: middle, at: now)
    } else {
      settle(own, peers, among: brokers, isBroker, at: now)
      let known = peers.map(\.clock) + (isBroker ? [own] : [])
      // If the first clock that a broker learns of is a day behind, the broker's messages would look a day old to all
      // other nodes. So wait briefly: a link to a broker that breaks the tie usually opens soon.
      let timeForLinks = TimeSpan.seconds(5)
      let awaitsOthers = now - startedAt < timeForLinks && known.contains { $0 - offset > NodeClock.tolerance }
      let knowsEnough = brokers > 0 && known.count * 2 >= brokers && !awaitsOthers
      isUsable = isUsable || isSettled || knowsEnough || now - startedAt >= NodeClock.jumpDelay
    }
    finding = currentFinding(own, peers)
    updateDoubt(about: before, at: now)
  }

  /// Updates `doubtedSince`. A suspended virtual machine shows only as a forward jump of its clock. NTP makes that jump
  /// some time after the machine resumes, so the suspect period starts 60 s earlier.
  ///
  /// Two brokers that disagree at their start use the earlier clock. If that one is a day behind, the third broker will
  /// move the time ahead by a day, and all messages until then would look a day old.
  private mutating func updateDoubt(about before: WallTime, at now: Instant) {
    let hasResumed = resumedAt.map { now - $0 < NodeClock.doubtAfterSuspension } == true
    let isGuess = !isSettled && finding != .agrees
    guard hasResumed || isGuess || pendingJump.map({ $0.offset > offset }) == true else { return doubtedSince = nil }
    let start = min(before, time(at: now)).milliseconds - Int64(NodeClock.jumpDelay.milliseconds)
    doubtedSince = doubtedSince ?? WallTime(milliseconds: start)
  }

  /// Adds the time for which the machine was suspended. This time has passed everywhere, so it needs no majority.
  private mutating func addSuspendedTime(_ slept: TimeSpan, at now: Instant) {
    let missed = (slept.nanoseconds - self.suspendedTime.nanoseconds) / 1_000_000
    guard missed >= 1000 else { return }
    self.suspendedTime = slept
    offset += missed
    resumedAt = now
  }

  // MARK: - Initial time

  /// Determines the initial time from brokers that already have one, or from a majority.
  ///
  /// Until one of them is available, the earliest clock counts, so that nothing expires early.
  private mutating func settle(_ own: Int64, _ peers: [Peer], among brokers: Int, _ isBroker: Bool, at now: Instant) {
    if isBroker, brokers == 1 {
      // No other broker can confirm the time. Keep the time of the start, because the system clock may have jumped
      // since.
      isSettled = true
      return adjust(toward: own, at: now)
    }
    // Ignore a broker's time if it is ahead of all known system clocks: that broker is about to drop it, and other
    // brokers may already have written entries with the earlier time.
    let latest = (peers.map(\.clock) + (isBroker ? [own] : [])).max() ?? own
    let times = peers.map { peer in peer.time.flatMap { $0 <= latest + NodeClock.tolerance ? $0 : nil } }
    let clocks = zip(times, peers).map { $0 ?? $1.clock } + (isBroker ? [own] : [])
    guard let earliest = clocks.min() else { return }
    let settled = times.compactMap(\.self).sorted()
    if let middle = settled.isEmpty ? majority(of: clocks, among: brokers) : settled[(settled.count - 1) / 2] {
      offset = middle
      isSettled = true
      isConfirmed = true
      adjustedAt = now
      return
    }
    // The clock of an edge does not count once the clock of a broker is known.
    offset = hasHeardPeer || isBroker ? min(offset, earliest) : earliest
    hasHeardPeer = true
    guard brokers > 0, clocks.count * 2 > brokers else {
      disagreeSince = nil
      return
    }
    let since = disagreeSince ?? now
    disagreeSince = since
    guard now - since >= NodeClock.jumpDelay else { return }
    isSettled = true
    adjustedAt = now
  }

  // MARK: - Adjustments

  private mutating func adjust(toward middle: Int64?, at now: Instant) {
    guard let middle else {
      pendingJump = nil
      return
    }
    let difference = middle - offset
    if abs(difference) <= NodeClock.tolerance {
      pendingJump = nil
      isConfirmed = true
      let most = (now - adjustedAt).nanoseconds / 1_000_000 / NodeClock.slewDivisor
      guard most > 0 else { return }
      adjustedAt = now
      if abs(difference) > NodeClock.ignoredDifference { offset += max(-most, min(most, difference)) }
      return
    }
    guard let known = pendingJump, abs(known.offset - middle) <= NodeClock.tolerance else {
      pendingJump = (middle, now)
      return
    }
    guard now - known.since >= NodeClock.jumpDelay else { return }
    offset = middle
    isConfirmed = true
    adjustedAt = now
    pendingJump = nil
  }

  /// Returns the middle of the clocks that agree with each other, if they are a majority of the brokers.
  ///
  /// If there are two such groups, the larger one counts, or the nearer one if both have the same size.
  private func majority(of clocks: [Int64], among brokers: Int) -> Int64? {
    guard brokers > 0 else { return nil }
    let sorted = clocks.sorted()
    var best: (count: Int, middle: Int64)?
    for start in sorted.indices {
      let group = sorted[start...].prefix { $0 - sorted[start] <= NodeClock.tolerance }
      guard group.count * 2 > brokers else { continue }
      let middle = group[group.startIndex + (group.count - 1) / 2]
      if let best {
        guard
          group.count > best.count || (group.count == best.count && abs(middle - offset) < abs(best.middle - offset))
        else { continue }
      }
      best = (group.count, middle)
    }
    return best?.middle
  }

  private func currentFinding(_ own: Int64, _ peers: [Peer]) -> Finding {
    if let pendingJump { return .jumped(by: pendingJump.offset - offset) }
    if isConfirmed { return abs(own - offset) > NodeClock.tolerance ? .isOff(by: own - offset) : .agrees }
    guard isSettled || disagreeSince != nil,
      let furthest = peers.max(by: { abs($0.clock - own) < abs($1.clock - own) }),
      abs(furthest.clock - own) > NodeClock.tolerance
    else { return .agrees }
    return .differs(from: furthest.name, ahead: furthest.clock - own)
  }
}
