internal import Core

extension LatencyHistogram {
  private static var longestMilliseconds: Int64 { 24 * 3600 * 1000 }

  /// Counts deliveries of a message. Another node can have stamped it, so it counts as at most a day old, or the sum
  /// could overflow.
  mutating func record(from stamp: WallTime, to now: WallTime, times: Int) {
    record(min(now.milliseconds - stamp.milliseconds, Self.longestMilliseconds), times: times)
  }
}
