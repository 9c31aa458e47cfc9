internal import Core
internal import EdgeKit

/// Samples of the status over the last hour, as this node has seen it.
struct StatusHistory: Sendable {
  static let maximumSamples = 360

  private var samples: [(at: Instant, json: Bytes)] = []

  /// JSON objects, oldest first.
  var items: [Bytes] { samples.map(\.json) }

  func isDue(at now: Instant) -> Bool { samples.last.map { now - $0.at >= NodeSummary.historyInterval } ?? true }

  mutating func add(_ json: Bytes, at now: Instant) {
    if samples.count == Self.maximumSamples { samples.removeFirst() }
    samples.append((now, json))
  }
}
