internal import Core
internal import Gossip
internal import Placement

/// The latest reports of all nodes, for the status. Each node sends a report once a second.
struct PeerReports {
  /// Older reports are ignored.
  static let maximumAge = TimeSpan.seconds(5)
  static let maximumCount = GossipLimits.members
  /// An edge fetches the reports of about this many other edges per second. If every edge fetched every report, the
  /// traffic would grow with the square of the number of edges.
  static let edgesPerRequest = 16
  /// The maximum size of a page of reports, unless a single report is larger.
  static let pageBytes = 1 << 20
  /// Nodes report every second, and edges receive the reports up to a second later.
  static let recentAge = TimeSpan.milliseconds(2500)

  private struct Entry {
    var report: NodeReport
    var receivedAt: Instant
  }

  private var entries: [NodeID: Entry] = [:]
  /// On an edge: the other live edges, whose reports arrive in turns.
  var otherEdges: Set<NodeID> = []

  /// How many requests it takes to get the reports of all other edges, 16 at a time.
  var turns: Int { max(1, (otherEdges.count + Self.edgesPerRequest - 1) / Self.edgesPerRequest) }

  /// Whether a report is recent enough to use. The reports of other edges are fetched in rotation, so they may be
  /// older, and may miss one round.
  private func isFresh(_ entry: Entry, at now: Instant) -> Bool {
    now.before(.seconds(otherEdges.contains(entry.report.node) ? 2 * (turns - 1) : 0)) - entry.receivedAt
      < Self.maximumAge
  }

  /// The reports that are fresh enough to use, sorted by node identifier.
  func fresh(at now: Instant) -> [NodeReport] {
    entries.values.filter { isFresh($0, at: now) }.map(\.report).sorted { $0.node < $1.node }
  }

  /// Whether there is a recent report of the node, received directly or through another node.
  func isRecent(_ node: NodeID, at now: Instant) -> Bool {
    entries[node].map { now - $0.receivedAt < PeerReports.recentAge } ?? false
  }

  /// The brokers to which the node had no steady link in its last report.
  func hardToReach(from node: NodeID) -> [NodeID] { entries[node]?.report.hardToReach ?? [] }

  /// When the node wrote the last report that has arrived here.
  func lastHeard(from node: NodeID) -> Instant? { entries[node]?.receivedAt }

  /// Whether the node has written a recent report after this time.
  func isRecent(_ node: NodeID, after time: Instant, at now: Instant) -> Bool {
    isRecent(node, at: now) && entries[node].map { $0.receivedAt > time } == true
  }

  /// Stores the report of this node.
  mutating func store(_ report: NodeReport, at now: Instant) {
    guard makeRoom(for: report.node, at: now) else { return }
    entries[report.node] = Entry(report: report, receivedAt: now)
  }

  /// Stores a sequence of encoded reports, each with its age, because nodes forward them. Returns true if one of them
  /// differs from the node's previous report in more than numbers.
  @discardableResult
  mutating func store(_ bytes: Bytes, at now: Instant) -> Bool {
    var reader = NodeReportDecoder(bytes)
    var isNews = false
    while let (report, age) = reader.next() {
      let at = now.before(age)
      if let known = entries[report.node], known.receivedAt > at { continue }
      guard makeRoom(for: report.node, at: now) else { continue }
      isNews = isNews || entries[report.node].map { !report.hasSameStatus(as: $0.report) } ?? true
      entries[report.node] = Entry(report: report, receivedAt: at)
    }
    return isNews
  }

  /// Returns whether a report of `node` can be stored. Nodes that no longer report must not keep out new ones.
  private mutating func makeRoom(for node: NodeID, at now: Instant) -> Bool {
    guard entries[node] == nil, entries.count >= PeerReports.maximumCount else { return true }
    entries = entries.filter { isFresh($0.value, at: now) }
    return entries.count < PeerReports.maximumCount
  }

  /// Encodes the fresh reports of these nodes for another node. Each page has whole reports, and is one message.
  func pages(at now: Instant, of isWanted: (NodeID) -> Bool = { _ in true }) -> [Bytes] {
    var pages: [Bytes] = []
    var buffer = ByteBuffer()
    var ends: [Int] = []
    let wanted = entries.keys.filter(isWanted).sorted().compactMap { entries[$0] }
    for heard in wanted where isFresh(heard, at: now) {
      heard.report.encode(age: now - heard.receivedAt, into: &buffer)
      ends.append(buffer.count)
    }
    let all = buffer.freeze()
    var start = 0
    for (index, end) in ends.enumerated()
    where index + 1 == ends.count || ends[index + 1] - start > PeerReports.pageBytes {
      pages.append(all.slice(start..<end))
      start = end
    }
    return pages
  }
}

extension Instant {
  fileprivate func before(_ span: TimeSpan) -> Instant { Instant(nanoseconds: nanoseconds - span.nanoseconds) }
}
