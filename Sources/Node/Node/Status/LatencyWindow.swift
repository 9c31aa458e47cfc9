internal import Core

/// The delivery latency of the last half minute. Histograms only grow, so this type subtracts an older copy from the
/// current one.
struct LatencyWindow {
  /// The time between two copies.
  static let sampleInterval = TimeSpan.seconds(5)
  static let maximumSamples = 6

  /// By transport, oldest copy first.
  private var samples: [[LatencyHistogram]]
  private var lastSampledAt: Instant

  /// Starts the window. Nothing has been recorded yet.
  init(at now: Instant, transports: Int) {
    samples = [[LatencyHistogram](repeating: LatencyHistogram(), count: transports)]
    lastSampledAt = now
  }

  /// Call this at least once a second, with everything that was recorded since the start.
  mutating func sample(_ latencies: @autoclosure () -> [LatencyHistogram], at now: Instant) {
    guard now - lastSampledAt >= Self.sampleInterval else { return }
    lastSampledAt = now
    samples.append(latencies())
    if samples.count > Self.maximumSamples { samples.removeFirst() }
  }

  /// The part of `latencies` that was recorded within the window. `latencies` contains everything since the start.
  func recent(of latencies: [LatencyHistogram]) -> [LatencyHistogram] {
    zip(latencies, samples[0]).map { $0.subtracting($1) }
  }
}
