/// Lifeguard's local health score. A node that is slow itself gives other members more time before it suspects them,
/// because a missing answer is then probably its own fault.
struct LocalHealth: Sendable {
  /// The maximum score. Periods and timeouts are multiplied by at most this plus 1.
  static let maximumScore = 8

  let isEnabled: Bool
  private(set) var score = 0

  init(isEnabled: Bool) { self.isEnabled = isEnabled }

  mutating func probeSucceeded() { change(by: -1) }

  /// Records a failed probe. If helpers sent no `nack`, the problem is probably on this node. If all of them did, only
  /// the target is at fault.
  mutating func probeFailed(nacksMissed: Int, nacksExpected: Int) {
    change(by: nacksExpected > 0 ? nacksMissed : 1)
  }

  /// Records that other members considered this node dead.
  mutating func refuted() { change(by: 1) }

  /// The factor for all timeouts.
  var multiplier: Int { score + 1 }

  private mutating func change(by amount: Int) {
    guard isEnabled else { return }
    score = min(max(score + amount, 0), Self.maximumScore)
  }
}
