internal import Clocks
internal import Core
internal import Placement

/// The latest reports of all nodes, for the status. Each node sends a report once a second.
struct PeerReports {
  /// Older reports are ignored.
  static let maximumAge = TimeSpan.seconds(5)
  static let maximumCount = 1024
  /// The next report begins a new page if a page would get larger than this.
  static let pageBytes = 1 << 20
  /// Nodes report every second, and edges receive the reports up to a second later.
  static let recentAge = TimeSpan.milliseconds(2500)

  private struct Entry {
    var report: NodeReport
    var receivedAt: Instant
    /// The node's clocks, in milliseconds ahead of this node's monotonic time; nil for this node itself.
    var clock: (system: Int64, time: Int64?)?
  }

  private var entries: [NodeID: Entry] = [:]

  /// The reports that are fresh enough to use, sorted by node identifier.
  func fresh(at now: Instant) -> [NodeReport] {
    entries.values.filter { now - $0.receivedAt < PeerReports.maximumAge }.map(\.report).sorted { $0.node < $1.node }
  }

  /// Whether there is a recent report of the node, received directly or through another node.
  func isRecent(_ node: NodeID, at now: Instant) -> Bool { entries[node].map { now - $0.receivedAt < PeerReports.recentAge } ?? false }

  /// When the node wrote the last report that has arrived here.
  func lastHeard(from node: NodeID) -> Instant? { entries[node]?.receivedAt }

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
    guard makeRoom(for: report.node, at: now) else { return }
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
      guard makeRoom(for: report.node, at: now) else { continue }
      isNews = isNews || entries[report.node].map { !report.hasSameStatus(as: $0.report) } ?? true
      let clock = (NodeClock.offset(of: report.systemTime, at: at), report.clusterTime.map { NodeClock.offset(of: $0, at: at) })
      entries[report.node] = Entry(report: report, receivedAt: at, clock: clock)
    }
    return isNews
  }

  /// Returns whether a report of `node` can be stored. Nodes that no longer report must not keep out new ones.
  private mutating func makeRoom(for node: NodeID, at now: Instant) -> Bool {
    guard entries[node] == nil, entries.count >= PeerReports.maximumCount else { return true }
    entries = entries.filter { now - $0.value.receivedAt < PeerReports.maximumAge }
    return entries.count < PeerReports.maximumCount
  }

  /// Encodes all fresh reports for another node. Each page has whole reports, and is one message.
  func pages(at now: Instant) -> [Bytes] {
    var pages: [Bytes] = []
    var buffer = ByteBuffer()
    var ends: [Int] = []
    for heard in entries.values.sorted(by: { $0.report.node < $1.report.node }) where now - heard.receivedAt < PeerReports.maximumAge {
      heard.report.encode(age: now - heard.receivedAt, into: &buffer)
      ends.append(buffer.count)
    }
    let all = buffer.freeze()
    var start = 0
    for (index, end) in ends.enumerated() where index + 1 == ends.count || ends[index + 1] - start > PeerReports.pageBytes {
      pages.append(all.slice(start..<end))
      start = end
    }
    return pages
  }
}

extension Instant {
  fileprivate func before(_ span: TimeSpan) -> Instant { Instant(nanoseconds: nanoseconds - span.nanoseconds) }
}
