public import Core

/// Judges the path from this node to one broker by the answers to its pings.
///
/// A path that flaps or loses most packets has an open link nearly all the time, so its failures must add up, as in
/// route flap damping. A single failure counts only while it lasts.
public struct PathWatch: Sendable {
  /// A path fails if it has had no answer for this time. A link pings every second.
  static let longestSilence = TimeSpan.milliseconds(2500)
  /// An answer after this time has needed a second attempt, for which TCP waits at least 200 ms.
  static let longestDelay = TimeSpan.milliseconds(1200)
  /// If a path fails again within this time, it stays unsteady until it has worked for this time.
  static let probation = TimeSpan.seconds(20)
  static let tickInterval = TimeSpan.milliseconds(50)

  private var now: RunningInstant
  private var silentSince: RunningInstant
  /// By how much a tick was late during this silence, at most. The running clock counts the first 250 ms of a pause,
  /// which would look like a lost packet on every path.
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

  /// The brokers that a node reports as unsteady. If its own network loses packets, one of its paths fails first by
  /// chance. The node then names all of them, so that this broker is not blamed and keeps its shards.
  public static func unsteady(among paths: [(broker: NodeID, watch: PathWatch)]) -> [NodeID] {
    let unsteady = paths.filter(\.watch.isUnsteady)
    let isOwnFault = !unsteady.isEmpty && 2 * paths.count { $0.watch.isLossy || $0.watch.isUnsteady } > paths.count
    return (isOwnFault ? paths : unsteady).map(\.broker)
  }
}
