internal import Core

extension LatencyHistogram {
  private static var longestMilliseconds: Int64 { 24 * 3600 * 1000 }

  /// Records the latency of a message's deliveries. The timestamp may come from another node's clock, so the latency is
  /// capped at one day to keep the sum from overflowing.
  mutating func record(from stamp: WallTime, to now: WallTime, times: Int) {
    record(min(now.milliseconds - stamp.milliseconds, Self.longestMilliseconds), times: times)
  }
}
