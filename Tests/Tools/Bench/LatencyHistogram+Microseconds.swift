internal import Core

extension LatencyHistogram {
  /// An empty histogram of microseconds, up to an hour. A percentile is too high by at most 1/64, or by one
  /// microsecond.
  static let microseconds = LatencyHistogram(
    bounds: Array(sequence(first: 1) { $0 < 3_600_000_000 ? $0 + max(1, $0 / 64) : nil }))

  mutating func record(nanoseconds: UInt64) { record(Int64(nanoseconds / 1000)) }
}
