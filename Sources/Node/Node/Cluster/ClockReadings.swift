internal import Clocks
internal import Core

/// What this node believes about the clocks of the other brokers.
///
/// A message can wait for a long time in a socket, behind a slow link or for a paused node. Its broker then seems to
/// have gone back in time. But a delay moves the broker's system clock and its time together, and a real jump moves one
/// after the other.
struct ClockReadings {
  /// A smaller delay, in milliseconds, cannot look like a jump.
  private static let harmlessDelay = NodeClock.tolerance / 2

  /// The offset of this node's time. Until that is settled, it is nil, and every reading is believed.
  var ownOffset: Int64?
  private var believed: [NodeID: NodeClock.Peer] = [:]
  private var lateSince: [NodeID: Instant] = [:]
  private var updatedAt = Instant.zero
  private var suspendedTime = TimeSpan.zero

  /// Monotonic time stands still while the machine is suspended, so all earlier readings are late afterwards.
  mutating func note(suspendedTime total: TimeSpan) {
    let missed = Int64(total.milliseconds - suspendedTime.milliseconds)
    suspendedTime = total
    guard missed > Self.harmlessDelay else { return }
    believed = [:]
    ownOffset? += missed
  }

  /// `isPrompt` means that the reading cannot have waited for long.
  mutating func linked(to broker: NodeID, reading: NodeClock.Peer, isPrompt: Bool) {
    if isPrompt || !looksLate(reading, from: broker) { believed[broker] = reading }
  }

  mutating func keep(only brokers: Set<NodeID>) { believed = believed.filter { brokers.contains($0.key) } }

  /// Returns the clocks of the brokers that have reported or are linked.
  ///
  /// A report that looks late counts only if a broker is known to use an earlier time, or after `NodeClock.jumpDelay`.
  mutating func update(with reported: [NodeID: NodeClock.Peer], linked: Set<NodeID>, at now: Instant)
    -> [NodeClock.Peer]
  {
    let late = reported.filter { looksLate($0.value, from: $0.key) }
    for (broker, reading) in reported where late[broker] == nil { believed[broker] = reading }
    let brokers = linked.union(reported.keys).sorted()
    let earliest = ownOffset.map { $0 - NodeClock.tolerance } ?? .min
    let isConfirmed = readings(of: brokers).contains { $0.timeOrClock < earliest }
    // A pause of this node is no time in which a broker has stayed behind.
    let wasPaused = (now - updatedAt).milliseconds >= NodeClock.tolerance
    updatedAt = now
    lateSince = lateSince.filter { late[$0.key] != nil && !wasPaused }
    for (broker, reading) in late {
      let since = lateSince[broker] ?? now
      lateSince[broker] = since
      if isConfirmed || now - since >= NodeClock.jumpDelay { believed[broker] = reading }
    }
    return readings(of: brokers)
  }

  private func readings(of brokers: [NodeID]) -> [NodeClock.Peer] { brokers.compactMap { believed[$0] } }

  private func looksLate(_ new: NodeClock.Peer, from broker: NodeID) -> Bool {
    guard let ownOffset, new.timeOrClock < ownOffset - Self.harmlessDelay else { return false }
    return abs(new.clockError - (believed[broker]?.clockError ?? 0)) <= Self.harmlessDelay
  }
}

extension NodeClock.Peer {
  fileprivate var timeOrClock: Int64 { time ?? clock }
  /// No delay changes this.
  fileprivate var clockError: Int64 { clock - timeOrClock }
}
