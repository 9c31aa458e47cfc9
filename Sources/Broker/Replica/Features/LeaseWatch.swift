internal import Core

/// Schedules the leader's checks for expired topic leases, and measures how long the leader has accepted messages
/// without interruption.
///
/// Only that time counts against a lease, because an election, a full disk, a paused process or an unreachable leader
/// is not the producer's fault. An interruption of up to 3 s (`longestBreak`) goes unnoticed, and so does count.
struct LeaseWatch {
  static let checkInterval = TimeSpan.milliseconds(250)
  /// After a longer time without a check, all leases start again.
  static let longestBreak = TimeSpan.seconds(3)
  /// How many leases one tick examines. The following ticks examine the rest. The limit is a count instead of a time,
  /// because the expired leases are closed in one batch that every replica must apply.
  static let leasesPerTick = 2500

  /// How long no topic is closed after the link of an edge has ended. Its producers move to another edge in this time,
  /// or the shard to a leader that the edge can reach.
  static let edgeGrace = TimeSpan.seconds(4)

  private var checks: (first: Instant, last: Instant)?
  private var graceEndsAt: Instant?
  /// The check has not reached the leases below this index.
  private var remaining = 0

  /// The grace is not extended, so that an edge which keeps failing cannot keep topics open.
  mutating func edgeLost(at now: Instant) { graceEndsAt = graceEndsAt ?? now + LeaseWatch.edgeGrace }

  func isDue(at now: Instant) -> Bool {
    remaining > 0 || checks.map { now - $0.last >= LeaseWatch.checkInterval } ?? true
  }

  /// The indices of the leases to examine now.
  mutating func nextPart(of count: Int) -> Range<Int> {
    let end = remaining > 0 ? min(remaining, count) : count
    remaining = max(0, end - LeaseWatch.leasesPerTick)
    return remaining..<end
  }

  /// Returns how long the checks have run without interruption. Returns nil right after an interruption, and during
  /// `edgeGrace`.
  mutating func beginCheck(at now: Instant) -> TimeSpan? {
    guard let (first, last) = checks, now - last <= LeaseWatch.longestBreak else {
      checks = (now, now)
      return nil
    }
    checks = (first, now)
    if let graceEndsAt, now < graceEndsAt { return nil }
    graceEndsAt = nil
    return now - first
  }
}
