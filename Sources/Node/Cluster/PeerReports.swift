internal import Clocks
internal import Core
internal import Placement

/// The latest reports of all nodes, for the status. Each node sends a report once a second.
struct PeerReports {
  /// Older reports are ignored.
  static let maximumAge = TimeSpan.seconds(5)
  static let maximumCount = 1024
  /// Nodes report every second, and edges receive the reports up to a second later.
  static let recentAge = TimeSpan.milliseconds(2500)

  private struct Entry {
    var report: NodeReport
    var receivedAt: Instant
    /// The node's clocks, in milliseconds ahead of this node's monotonic time; nil if it did not report them.
    var clock: (system: Int64, time: Int64?)?
  }

  private var entries: [NodeID: Entry] = [:]

  /// The reports that are fresh enough to use, sorted by node identifier.
  func fresh(at now: Instant) -> [NodeReport] {
    entries.values.filter { now - $0.receivedAt < PeerReports.maximumAge }.map(\.report).sorted { $0.node < $1.node }
  }

  /// Whether there is a recent report of the node, received directly or through another node.
  func isRecent(_ node: NodeID, at now: Instant) -> Bool { entries[node].map { now - $0.receivedAt < PeerReports.recentAge } ?? false }

  /// Whether the node has written a recent report after this time.
  func isRecent(_ node: NodeID, after time: Instant, at now: Instant) -> Bool {
    isRecent(node, at: now) && entries[node].map { $0.receivedAt > time } == true
  }

  /// The clocks of all nodes with a fresh report, in milliseconds ahead of this node's monotonic time.
  func clocks(at now: Instant) -> [NodeID: (system: Int64, time: Int64?)] {
    entries.values.reduce(into: [:]) { clocks, heard in
      if now - heard.receivedAt < PeerReports.maximumAge, let clock = heard.clock { clocks[heard.report.node] = clock }
    }
  }

  /// Stores the report of this node.
  mutating func store(_ report: NodeReport, at now: Instant) {
    guard entries[report.node] != nil || entries.count < PeerReports.maximumCount else { return }
    entries[report.node] = Entry(report: report, receivedAt: now)
  }

  /// Stores a sequence of encoded reports, each with its age, because nodes forward them. Returns true if one of them differs
  /// from the node's previous report in more than numbers.
  @discardableResult
  mutating func store(_ bytes: Bytes, at now: Instant) -> Bool {
    var reader = NodeReportDecoder(bytes)
    var isNews = false
    while let (report, age) = reader.next() {
      let at = now.before(age)
      if let known = entries[report.node], known.receivedAt > at { continue }
      guard entries[report.node] != nil || entries.count < PeerReports.maximumCount else { continue }
      isNews = isNews || entries[report.node].map { !report.hasSameStatus(as: $0.report) } ?? true
      let clock = report.systemTime.map { (NodeClock.offset(of: $0, at: at), report.clusterTime.map { NodeClock.offset(of: $0, at: at) }) }
      entries[report.node] = Entry(report: report, receivedAt: at, clock: clock)
    }
    return isNews
  }

  /// Encodes all fresh reports for another node.
  func encoded(at now: Instant) -> Bytes {
    var buffer = ByteBuffer()
    for heard in entries.values.sorted(by: { $0.report.node < $1.report.node }) where now - heard.receivedAt < PeerReports.maximumAge {
      heard.report.encode(age: now - heard.receivedAt, into: &buffer)
    }
    return buffer.freeze()
  }
}

extension Instant {
  fileprivate func before(_ span: TimeSpan) -> Instant { Instant(nanoseconds: nanoseconds - span.nanoseconds) }
}
