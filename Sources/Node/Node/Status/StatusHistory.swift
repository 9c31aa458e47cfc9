internal import Core
internal import EdgeKit

/// Samples of the status over the last hour, as this node has seen it.
struct StatusHistory: Sendable {
  static let maximumSamples = 360
  /// Logs grow in large steps, so a shorter time says little about a disk.
  static let shortestTrend = TimeSpan.seconds(60)

  private var samples: [(at: Instant, json: Bytes, freeBytes: Int?)] = []

  /// JSON objects, oldest first.
  var items: [Bytes] { samples.map(\.json) }

  func isDue(at now: Instant) -> Bool { samples.last.map { now - $0.at >= NodeSummary.historyInterval } ?? true }

  /// `freeBytes` is nil on a node without a disk.
  mutating func add(_ json: Bytes, freeBytes: Int?, at now: Instant) {
    if samples.count == Self.maximumSamples { samples.removeFirst() }
    samples.append((now, json, freeBytes))
  }

  /// When the disk will be full if it keeps filling as it has since the oldest sample. Nil if it does not fill.
  func secondsUntilFull(freeBytes: Int, at now: Instant) -> Int? {
    guard let oldest = samples.first, let before = oldest.freeBytes, before > freeBytes,
      now - oldest.at >= Self.shortestTrend
    else { return nil }
    let seconds = Double((now - oldest.at).milliseconds) / 1000 * Double(freeBytes) / Double(before - freeBytes)
    return Int(min(seconds, Double(Int32.max)))
  }
}
