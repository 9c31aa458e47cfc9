internal import Core
internal import JSON

/// The time from the acceptance of a message by its shard's leader until it is written to a socket, for one node or all
/// nodes.
struct LatencyTable: Sendable {
  /// Only the transports that have delivered something.
  private(set) var byTransport: [(name: String, histogram: LatencyHistogram)] = []

  init(_ histograms: [(name: String, histogram: LatencyHistogram)] = []) {
    for (name, histogram) in histograms where histogram.total > 0 {
      if let index = byTransport.firstIndex(where: { $0.name == name }) {
        byTransport[index].histogram.merge(histogram)
      } else {
        byTransport.append((name, histogram))
      }
    }
  }

  /// Writes the member `latency` in milliseconds.
  func write(_ json: inout JSONBuilder) {
    json.object("latency") { json in
      for (name, histogram) in byTransport {
        guard let half = histogram.percentile(0.5), let most = histogram.percentile(0.99) else { continue }
        json.member(named: name) { json in
          json.object { json in
            json.member("p50", Int(half))
            json.member("p99", Int(most))
          }
        }
      }
    }
  }
}
