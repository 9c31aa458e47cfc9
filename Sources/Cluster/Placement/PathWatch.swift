public import Core

/// Detects an unreliable network path from this node to one broker, from the answers to pings.
///
/// On a path that flaps or loses most packets, the link is open nearly all the time. So failures must accumulate, as in
/// route flap damping. A single failure counts only while it lasts.
public struct PathWatch: Sendable {
  /// A path fails if it has had no answer for this time. A link pings every second.
  static let longestSilence = TimeSpan.milliseconds(2500)
  /// An answer that takes this long indicates a retransmission, for which TCP waits at least 200 ms.
  static let longestDelay = TimeSpan.milliseconds(1200)
  /// If a path fails again within this time, it stays unsteady until it has worked for this time.
  static let probation = TimeSpan.seconds(20)
  static let tickInterval = TimeSpan.milliseconds(50)

  private var now: RunningInstant
  private var silentSince: RunningInstant
  /// The longest delay of this node's own ticks since the last answer. The running clock counts the first 250 ms of a
  /// pause, which would otherwise look like a lost packet on every path.
  private var ownDelay = TimeSpan.zero
  private var probationEndsAt = RunningInstant.zero
  private var hasFailedAgain = false
  private var lossyUntil = RunningInstant.zero

  public init(at now: RunningInstant) {
    self.now = now
    silentSince = now
  }

  public var isUnsteady: Bool { isFailing || (hasFailedAgain && now < probationEndsAt) }

  /// Whether the path has recently lost packets, which need not have made it fail.
  public var isLossy: Bool { now < lossyUntil }

  private var isFailing: Bool { now - silentSince >= Self.longestSilence }

  /// Call this every `tickInterval`. `answeredAt` is nil without a link.
  public mutating func tick(at time: RunningInstant, answeredAt: RunningInstant?) {
    let wasFailing = isFailing
    ownDelay = max(ownDelay, time - (now + Self.tickInterval))
    now = time
    if let answeredAt, answeredAt > silentSince { (silentSince, ownDelay) = (answeredAt, .zero) }
    if isFailing, !wasFailing { hasFailedAgain = now < probationEndsAt }
    if isFailing { probationEndsAt = now + Self.probation }
    if answeredAt != nil, now >= silentSince + Self.longestDelay + ownDelay { lossyUntil = now + Self.probation }
  }

  /// Returns the brokers to report as unsteady. If this node's own network loses packets, one path fails first by
  /// chance. So if most paths lose packets, all brokers are reported, and that first broker is not blamed and keeps its
  /// shards.
  public static func unsteady(among paths: [(broker: NodeID, watch: PathWatch)]) -> [NodeID] {
    let unsteady = paths.filter(\.watch.isUnsteady)
    let isOwnFault = !unsteady.isEmpty && 2 * paths.count { $0.watch.isLossy || $0.watch.isUnsteady } > paths.count
    return (isOwnFault ? paths : unsteady).map(\.broker)
  }
}
