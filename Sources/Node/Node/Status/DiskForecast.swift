internal import Core

/// Predicts when a broker's disk will be full, from samples of the last hour.
///
/// Two things fill a disk. Each log grows until its retention deletes as much as is written. Everything else, such as
/// current values and the files of other programs, is assumed to grow without end.
///
/// Growth counts only if it lasts. A period is cut into three parts, and its rate counts up to twice that of the slowest
/// part. So one large write, which falls into one or two parts, has the rate 0. A short period notices a flood within two
/// minutes, and a long one notices a program that writes every 15 minutes.
struct DiskForecast: Sendable {
  struct Sample: Sendable {
    let at: Instant
    /// Includes the space that the logs have taken in advance.
    let freeBytes: Int
    let logBytes: [ShardID: Int]
  }

  /// The most that the retention lets one shard keep.
  struct Limit {
    let bytes: Int
    let ageMilliseconds: Int64
  }

  /// How many samples a part spans, for each period. With a sample every 10 s, the periods are 2, 6, 18 and 60 minutes.
  private static let partLengths = [4, 12, 36, 120]
  private static let maximumSamples = 3 * 120 + 1
  /// A log takes up to 12.5 % more than its messages: it has indexes, and expired messages leave in whole segments.
  private static let overhead = 1.125
  /// An hour says nothing about a later time.
  private static let horizonSeconds = 7.0 * 86_400

  private var samples: [Sample] = []
  /// Nil if the disk will not be full within a week.
  private(set) var secondsUntilFull: Int?

  mutating func add(_ sample: Sample, limits: [ShardID: Limit]) {
    if samples.count == Self.maximumSamples { samples.removeFirst() }
    samples.append(sample)
    let seconds = forecast(from: sample, limits)
    secondsUntilFull = seconds <= Self.horizonSeconds ? Int(seconds) : nil
  }

  private func forecast(from now: Sample, _ limits: [ShardID: Limit]) -> Double {
    let otherRate = lastingRate { before, after in
      let ofLogs = Double(after.logBytes.values.reduce(0, +) - before.logBytes.values.reduce(0, +))
      return Double(before.freeBytes - after.freeBytes) - max(ofLogs, ofLogs * Self.overhead)
    }
    // The rate of each growing log, and for how many seconds it can go on.
    var logs: [(rate: Double, seconds: Double)] = []
    for (shard, limit) in limits {
      let rate = lastingRate { before, after in
        Double(after.logBytes[shard, default: 0] - before.logBytes[shard, default: 0])
      }
      guard rate > 0 else { continue }
      let finalBytes = min(Double(limit.bytes), rate * Double(limit.ageMilliseconds) / 1000) * Self.overhead
      logs.append((rate, max(0, finalBytes - Double(now.logBytes[shard, default: 0])) / rate))
    }
    var (free, elapsed) = (Double(now.freeBytes), 0.0)
    var logRate: Double = logs.reduce(0) { $0 + $1.rate }
    for log in logs.sorted(by: { $0.seconds < $1.seconds }) {
      let rate = otherRate + max(logRate, log.rate)
      let taken = rate * (log.seconds - elapsed)
      if taken > free { return elapsed + free / rate }
      (free, elapsed, logRate) = (free - taken, log.seconds, logRate - log.rate)
    }
    return otherRate > 0 ? elapsed + free / otherRate : .infinity
  }

  /// The highest rate of any period, in bytes a second, and at least 0. `growth` compares two samples.
  private func lastingRate(_ growth: (Sample, Sample) -> Double) -> Double {
    var highest = 0.0
    for length in Self.partLengths where 3 * length < samples.count {
      var (slowest, sum) = (Double.infinity, 0.0)
      for part in 0..<3 {
        let end = samples.count - 1 - part * length
        let (before, after) = (samples[end - length], samples[end])
        let seconds = Double(max(1, (after.at - before.at).milliseconds)) / 1000
        let rate = growth(before, after) / seconds
        (slowest, sum) = (min(slowest, rate), sum + rate)
      }
      highest = max(highest, min(sum / 3, 2 * slowest))
    }
    return highest
  }
}
