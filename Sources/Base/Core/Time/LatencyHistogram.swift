/// Counts latencies in fixed buckets. All values have the unit of the bounds.
public struct LatencyHistogram: Sendable {
  /// The bounds that nodes use. They are few, because the counts are sent to other nodes every second.
  public static let millisecondBounds: [Int64] = [1, 2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000]

  /// A bucket counts the values below its bound. The last bucket has no bound.
  public let bounds: [Int64]
  public private(set) var counts: [UInt64]
  public private(set) var sum: Int64 = 0
  public private(set) var total: UInt64 = 0

  public init(bounds: [Int64] = millisecondBounds) {
    self.bounds = bounds
    counts = [UInt64](repeating: 0, count: bounds.count + 1)
  }

  /// Creates a histogram from the bucket counts of another node. Counts beyond the known buckets are ignored.
  public init(counts: [UInt32]) {
    self.init()
    for (bucket, count) in counts.prefix(self.counts.count).enumerated() {
      self.counts[bucket] = UInt64(count)
      total += UInt64(count)
    }
  }

  /// Returns what was recorded after `earlier`, an older state of the same histogram.
  public func subtracting(_ earlier: LatencyHistogram) -> LatencyHistogram {
    var difference = self
    for index in counts.indices { difference.counts[index] = counts[index] - min(earlier.counts[index], counts[index]) }
    difference.total = difference.counts.reduce(0, +)
    difference.sum = sum - min(earlier.sum, sum)
    return difference
  }

  public mutating func record(_ latency: Int64, times: Int = 1) {
    let value = max(0, latency)
    let bucket = bounds.lowerBound { $0 <= value }
    counts[bucket] += UInt64(times)
    total += UInt64(times)
    sum += value * Int64(times)
  }

  /// Adds the counts of a histogram with the same bounds.
  public mutating func merge(_ other: LatencyHistogram) {
    for index in counts.indices { counts[index] += other.counts[index] }
    total += other.total
    sum += other.sum
  }

  /// Returns the upper bound of the bucket that contains the percentile, or nil if nothing was recorded.
  public func percentile(_ share: Double) -> Int64? {
    guard total > 0 else { return nil }
    let target = UInt64((Double(total) * share).rounded(.up))
    var seen: UInt64 = 0
    for index in counts.indices {
      seen += counts[index]
      if seen >= target { return bounds[min(index, bounds.count - 1)] }
    }
    return nil
  }
}
