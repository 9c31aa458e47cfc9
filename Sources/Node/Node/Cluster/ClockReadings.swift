internal import Clocks
internal import Core
internal import Wire

/// The clocks of the other brokers, read by round trip (Cristian's method).
///
/// A message can wait in a socket for any time, behind a slow link or for a paused node. If brokers simply sent their
/// times, a node that was paused for a minute would find that all their clocks had gone back by a minute, and follow
/// them. So the node asks. The broker has read its clocks between the ping and the pong: the middle is wrong by at
/// most half the round trip, whatever has delayed it.
///
/// All instants here are by `LinkHost.uptime`. By the monotonic clock, a pong that has waited for a suspended machine
/// would look prompt.
struct ClockReadings {
  /// Two readings of correct clocks then differ by at most half of what still counts as agreement.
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
