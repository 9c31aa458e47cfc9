internal import Core

/// When each slot of a connection or an audience needs its next visit, in whole seconds. An idle client is left alone
/// until its heartbeat is due, or its credentials expire.
///
/// Finding the due slots reads four bytes for each. A timer for each would take several times that memory, and wake the
/// event loop far more often. TCP's keep-alive would need no visit at all, but proxies and browsers do not see it.
struct VisitSchedule {
  private var seconds: [UInt32] = []

  /// An earlier request remains. Without a time, the slot is visited in the next second.
  mutating func request(_ slot: Int, at time: Instant = .zero) {
    while seconds.count <= slot { seconds.append(.max) }
    seconds[slot] = min(seconds[slot], Self.second(of: time))
  }

  mutating func requestAll() { seconds = seconds.map { _ in 0 } }

  /// A slot can be up to a second early. Each visit must request the next one.
  mutating func removeDue(at now: Instant) -> [Int] {
    let second = Self.second(of: now)
    let due = seconds.indices.filter { seconds[$0] <= second }
    for slot in due { seconds[slot] = .max }
    return due
  }

  private static func second(of time: Instant) -> UInt32 { UInt32(clamping: time.nanoseconds / 1_000_000_000) }
}
