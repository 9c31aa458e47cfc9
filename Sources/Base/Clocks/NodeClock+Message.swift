internal import Core

extension NodeClock.Finding {
  /// Returns a message for the log and the cluster status, or nil if all clocks agree.
  ///
  /// It contains which clock is wrong, what this means for users and what to do.
  public func message(on node: String, isAlone: Bool) -> String? {
    switch self {
    case .agrees: nil
    case .isOff(let ahead):
      """
      The clock of \(node) is \(text(ahead)) \(ahead > 0 ? "ahead of" : "behind") the brokers' clocks. \
      The cluster ignores this clock, so nothing expires early or late. Correct the clock, preferably with NTP.
      """
    case .differs(let other, let ahead):
      """
      The clock of \(node) is \(text(ahead)) \(ahead > 0 ? "behind" : "ahead of") the clock of \(other), and no majority of the brokers agrees. \
      Tidings uses the earlier time, so nothing expires early. Correct the clocks, preferably with NTP.
      """
    case .jumped(let ahead) where isAlone:
      """
      The clock of \(node) has jumped \(text(ahead)) \(ahead > 0 ? "ahead" : "back"). \
      If this lasts for \(jumpDelaySeconds) s, \(node) adopts the new time, and everything that is due by then expires. \
      If the clock is wrong, correct it before that, preferably with NTP.
      """
    case .jumped(let ahead):
      """
      As seen from \(node), the clocks of most brokers have jumped \(text(ahead)) \(ahead > 0 ? "ahead" : "back"). \
      If this lasts for \(jumpDelaySeconds) s, the cluster adopts the new time, and everything that is due by then expires. \
      If the clocks are wrong, correct them before that, preferably with NTP.
      """
    }
  }

  private var jumpDelaySeconds: Int { NodeClock.jumpDelay.milliseconds / 1000 }

  private func text(_ milliseconds: Int64) -> String {
    let seconds = (abs(milliseconds) + 500) / 1000
    return seconds < 120
      ? "\(seconds) s"
      : seconds < 7200 ? "\(seconds / 60) min" : seconds < 172_800 ? "\(seconds / 3600) h" : "\(seconds / 86400) days"
  }
}
