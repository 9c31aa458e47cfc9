internal import Clocks
internal import Core
internal import Wire

/// Reads the clocks of the other brokers by round trip (Cristian's algorithm).
///
/// A message can wait in a socket for any length of time, behind a slow link or while a node is paused. If brokers
/// simply sent their times, a node that was paused for a minute would conclude that all their clocks had gone back by a
/// minute, and follow them. So the node asks instead. The broker reads its clocks between the ping and the pong, so the
/// midpoint is off by at most half the round trip, whatever caused the delay.
///
/// All instants here come from `LinkHost.uptime`, which includes suspended time. By the monotonic clock, a pong that
/// waited for a suspended machine would look prompt.
struct ClockReadings {
  /// Slower answers are ignored, so that two readings of correct clocks differ by at most half of
  /// `NodeClock.tolerance`.
  static let longestRoundTrip = TimeSpan.milliseconds(Int(NodeClock.tolerance) / 2)
  /// A link pings every second. A reading outlasts a few slow answers, or a link that is opened again.
  static let maximumAge = TimeSpan.seconds(5)

  private var readings: [NodeID: (name: String, clocks: PeerClocks, at: Instant)] = [:]

  /// Returns false, and ignores the answer, if it has taken too long.
  mutating func record(_ clocks: PeerClocks, of broker: NodeID, named name: String, roundTrip: Range<Instant>) -> Bool {
    let duration = roundTrip.upperBound - roundTrip.lowerBound
    guard duration <= Self.longestRoundTrip else { return false }
    readings[broker] = (name, clocks, roundTrip.lowerBound + TimeSpan(nanoseconds: duration.nanoseconds / 2))
    return true
  }

  /// Forgets old readings, and returns the others relative to the monotonic clock, which lacks the suspended time.
  mutating func current(at uptime: Instant, suspendedTime: TimeSpan) -> [NodeClock.Peer] {
    readings = readings.filter { uptime - $0.value.at < Self.maximumAge }
    return readings.sorted { $0.key < $1.key }.map { _, reading in
      let readAt = Instant(nanoseconds: reading.at.nanoseconds - suspendedTime.nanoseconds)
      return NodeClock.Peer(
        name: reading.name, clock: NodeClock.offset(of: reading.clocks.system, at: readAt),
        time: reading.clocks.agreed.map { NodeClock.offset(of: $0, at: readAt) })
    }
  }
}
