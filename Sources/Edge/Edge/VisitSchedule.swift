internal import Core

/// Records, to the second, when each connection or audience must next be checked (*visited*). An idle client costs
/// nothing until its heartbeat is due or its credentials expire.
///
/// Finding the due slots scans four bytes per slot. A timer per slot would need several times that memory, and wake the
/// event loop far more often. TCP keep-alive would need no visits at all, but proxies and browsers do not see it.
struct VisitSchedule {
  private var seconds: [UInt32] = []

  /// Schedules a visit, unless an earlier one is scheduled. Without a time, the slot is visited within a second.
  mutating func request(_ slot: Int, at time: Instant = .zero) {
    while seconds.count <= slot { seconds.append(.max) }
    seconds[slot] = min(seconds[slot], Self.second(of: time))
  }

  mutating func requestAll() { seconds = seconds.map { _ in 0 } }

  /// Returns the slots that are due, up to a second early, and clears their times. Each visit must request the next.
  mutating func removeDue(at now: Instant) -> [Int] {
    let second = Self.second(of: now)
    let due = seconds.indices.filter { seconds[$0] <= second }
    for slot in due { seconds[slot] = .max }
    return due
  }

  private static func second(of time: Instant) -> UInt32 { UInt32(clamping: time.nanoseconds / 1_000_000_000) }
}
