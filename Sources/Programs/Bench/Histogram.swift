internal import Core

/// Counts values in buckets of exponential width, so that microseconds and minutes fit into one histogram.
///
/// Each power of two is divided into `2^precision` buckets of equal width. A value that is read from the histogram is off
/// by at most one part in `2^precision`. Recording takes a shift, a count of leading zeros and an increment. A histogram
/// has one owner. Several histograms are merged when a result is needed.
struct Histogram: Sendable {
  /// The number of bits below the highest one that select the bucket.
  let precision: Int
  private(set) var count: UInt64 = 0
  private(set) var sum: UInt64 = 0
  private(set) var maximum: UInt64 = 0
  var buckets: [UInt64]

  /// The supported values of `precision`. A histogram with precision 6 takes 30 KiB.
  static let validPrecisions = 0...6

  init(precision: Int = 2) {
    precondition(Histogram.validPrecisions.contains(precision), "a histogram's precision is 0 to 6")
    self.precision = precision
    buckets = [UInt64](repeating: 0, count: (65 - precision) << precision)
  }

  var isEmpty: Bool { count == 0 }

  /// The mean of all recorded values, or 0 if there are none.
  var mean: Double { count == 0 ? 0 : Double(sum) / Double(count) }

  mutating func record(_ value: UInt64) {
    buckets[bucket(of: value)] &+= 1
    count &+= 1
    sum &+= value
    if value > maximum { maximum = value }
  }

  /// Records a duration in nanoseconds. A negative duration, which only an adjusted clock produces, counts as 0.
  mutating func record(_ span: TimeSpan) {
    record(UInt64(max(0, span.nanoseconds)))
  }

  mutating func merge(_ other: Histogram) {
    precondition(other.precision == precision, "only histograms of one precision merge")
    for index in buckets.indices { buckets[index] &+= other.buckets[index] }
    count &+= other.count
    sum &+= other.sum
    maximum = max(maximum, other.maximum)
  }

  mutating func removeAll() {
    for index in buckets.indices { buckets[index] = 0 }
    count = 0
    sum = 0
    maximum = 0
  }

  /// Returns the value that `fraction` of all recorded values do not exceed, as the middle of its bucket. Returns 0 if
  /// nothing was recorded.
  func percentile(_ fraction: Double) -> Double {
    guard count > 0 else { return 0 }
    let target = max(1, UInt64((fraction * Double(count)).rounded(.up)))
    guard target < count else { return Double(maximum) }
    var seen: UInt64 = 0
    for index in buckets.indices where buckets[index] > 0 {
      seen += buckets[index]
      guard seen >= target else { continue }
      let range = valueRange(ofBucket: index)
      let middle = (Double(range.lowerBound) + Double(range.upperBound)) / 2
      return min(middle, Double(maximum))
    }
    return Double(maximum)
  }

  /// Returns the bucket of `value`. Buckets include their upper bound, as in Prometheus, hence the subtraction of one.
  @inline(__always) private func bucket(of value: UInt64) -> Int {
    let below = value == 0 ? 0 : value - 1
    let width = UInt64.bitWidth - below.leadingZeroBitCount
    guard width > precision else { return Int(below) }
    let shift = width - precision - 1
    return (shift + 1) << precision + Int(truncatingIfNeeded: below >> UInt64(shift)) - 1 << precision
  }

  /// Returns the smallest and the largest value that a bucket counts.
  private func valueRange(ofBucket index: Int) -> ClosedRange<UInt64> {
    let step = UInt64(index & (1 << precision - 1))
    let octave = index >> precision
    if octave == 0 { return step == 0 ? 0...1 : (step + 1)...(step + 1) }
    let shift = UInt64(octave - 1)
    let start = (1 << UInt64(precision) + step) << shift
    let width: UInt64 = 1 << shift
    let end = start.addingReportingOverflow(width)
    return (start + 1)...(end.overflow ? UInt64.max : end.partialValue)
  }
}
