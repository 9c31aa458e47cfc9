internal import Core

/// The suspicion that a member has failed. The member is declared dead at `deadline` unless it refutes the suspicion.
/// Each confirmation by another member brings the deadline closer (SWIM with Lifeguard).
struct Suspicion: Sendable {
  let since: RunningInstant
  /// The members that have reported the suspicion. All but the first are confirmations.
  private(set) var reporters: [NodeID]
  private let minimumTimeout: Double
  private let maximumTimeout: Double
  /// With this many confirmations, the timeout is at its minimum.
  private let wantedConfirmations: Int

  /// Starts a suspicion. `members` is the number of live members, including this node and the suspect.
  init(since: RunningInstant, reporter: NodeID, members: Int, settings: GossipSettings) {
    self.since = since
    reporters = [reporter]
    let scale = max(1, Logarithm.base10(Double(max(members, 1))))
    minimumTimeout = Double(settings.suspicionMultiplier) * scale * Double(settings.period.nanoseconds)
    // In a small cluster there may be fewer members than the wanted confirmations.
    wantedConfirmations = settings.usesLifeguard ? max(0, min(settings.suspicionConfirmations, members - 2)) : 0
    maximumTimeout =
      wantedConfirmations > 0 ? minimumTimeout * Double(settings.suspicionMaximumMultiplier) : minimumTimeout
  }

  var deadline: RunningInstant { since + timeout }

  /// Lifeguard's equation for c of k wanted confirmations: max(min, max − (max − min) · log(c + 1) / log(k + 1)).
  private var timeout: TimeSpan {
    guard wantedConfirmations > 0 else { return TimeSpan(nanoseconds: Int64(minimumTimeout.rounded())) }
    let confirmed = Double(reporters.count - 1)
    let share = Logarithm.natural(confirmed + 1) / Logarithm.natural(Double(wantedConfirmations) + 1)
    return TimeSpan(
      nanoseconds: Int64(max(minimumTimeout, maximumTimeout - (maximumTimeout - minimumTimeout) * share).rounded()))
  }

  /// Adds a confirmation. Returns true if it shortens the timeout and should be forwarded to other members.
  mutating func confirm(by reporter: NodeID) -> Bool {
    guard reporters.count <= wantedConfirmations, !reporters.contains(reporter) else { return false }
    reporters.append(reporter)
    return true
  }
}
