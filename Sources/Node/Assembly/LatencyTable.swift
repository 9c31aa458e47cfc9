internal import Core
internal import Edge
internal import JSON

/// The time from the acceptance of a message by its shard's leader until it is written to a socket, by transport, for one node or all nodes.
struct LatencyTable: Sendable {
  private(set) var byTransport = [LatencyHistogram](repeating: LatencyHistogram(), count: Transport.allCases.count)

  init() {}

  /// Merges the histograms of several reactors.
  init(_ tables: [[LatencyHistogram]]) {
    for table in tables {
      for (index, histogram) in table.enumerated() { byTransport[index].merge(histogram) }
    }
  }

  mutating func merge(_ other: LatencyTable) {
    for index in byTransport.indices { byTransport[index].merge(other.byTransport[index]) }
  }

  /// Writes the member `latency` in milliseconds, for each transport that has delivered something.
  func write(_ json: inout JSONWriter, _ buffer: inout ByteBuffer) {
    json.name("latency", into: &buffer)
    json.beginObject(into: &buffer)
    for transport in Transport.allCases {
      let histogram = byTransport[transport.rawValue]
      guard let half = histogram.percentile(0.5), let most = histogram.percentile(0.99) else { continue }
      json.name(transport.name, into: &buffer)
      json.beginObject(into: &buffer)
      json.member("p50", Int(half), into: &buffer)
      json.member("p99", Int(most), into: &buffer)
      json.endObject(into: &buffer)
    }
    json.endObject(into: &buffer)
  }

  // MARK: Between nodes

  /// Ignores a transport that this version does not know.
  mutating func merge(_ counts: [UInt32], ofTransport transport: Int) {
    guard transport < byTransport.count else { return }
    byTransport[transport].merge(LatencyHistogram(counts: counts))
  }
}
