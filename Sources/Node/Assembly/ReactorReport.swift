internal import Core
internal import Edge
internal import Feeds
internal import Gossip
internal import Links
internal import Hosting
internal import Replica

/// The state and counters of one reactor.
struct ReactorReport: Sendable {
  var index: Int
  var edge: EdgeReport
  var shards: [ReplicaStatus]
  var loop: EventLoopCounters
  var rates: Rates
  /// The time from the acceptance of a message by its shard's leader until it is written to subscribers, over the last half minute, by `Transport`.
  var latencies: [LatencyHistogram]
  /// Only in a cluster.
  var routing = RouterCounters()
  /// Only from the reactor that has the cluster port.
  var clusterPort: ClusterPortReport?
}

/// The counters of the cluster port.
struct ClusterPortReport: Sendable {
  var links: LinkCounters
  var linkCount: Int
  var queuedBytes: Int
  var gossip: GossipCounters
  var packets: GossipPort.Counters
  var membersAlive: Int
  var remoteEdges: Int
  /// Brokers that are alive according to gossip, but to which this node has no link.
  var unreachable: [NodeID]
}

struct Rates: Sendable {
  var published = 0.0
  var delivered = 0.0
}

/// A request for the reports of all reactors. One reactor combines them into a page.
struct ReportRequest: Sendable {
  enum Kind: Sendable {
    case status, metrics
    /// The status for its subscribers.
    case statusPush
    /// The report that this node sends to other nodes.
    case nodeReport
    /// The values of the `$SYS` topics for MQTT clients.
    case sysTopics
    /// For requests that wait until a broker can be stopped safely.
    case maintenance
  }

  var number: UInt64
  var kind: Kind
  var page: ResponseTicket
  var reactor: Int
}

/// Requests in progress on one reactor. A request is complete when all reactors have sent their reports.
struct PendingReports {
  struct Page {
    var kind: ReportRequest.Kind
    var reports: [ReactorReport]
  }

  private var pages: [UInt64: Page] = [:]
  private var nextNumber: UInt64 = 1

  mutating func add(_ kind: ReportRequest.Kind, _ page: ResponseTicket, from reactor: Int) -> ReportRequest {
    let request = ReportRequest(number: nextNumber, kind: kind, page: page, reactor: reactor)
    nextNumber += 1
    pages[request.number] = Page(kind: kind, reports: [])
    return request
  }

  /// Adds a report. Returns all reports when the last one has arrived.
  mutating func receive(_ report: ReactorReport, for request: ReportRequest, of reactors: Int) -> Page? {
    guard var page = pages[request.number] else { return nil }
    page.reports.append(report)
    if page.reports.count < reactors {
      pages[request.number] = page
      return nil
    }
    pages[request.number] = nil
    page.reports.sort { $0.index < $1.index }
    return page
  }
}

/// Messages per second, smoothed over a few seconds.
struct RateMeter {
  /// The weight of the newest second.
  private static let weight = 0.5
  private var published = 0
  private var delivered = 0
  private(set) var rates = Rates()

  mutating func sample(published: Int, delivered: Int, over span: TimeSpan) {
    let seconds = Double(span.nanoseconds) / 1e9
    let now = Rates(published: Double(published - self.published) / seconds, delivered: Double(delivered - self.delivered) / seconds)
    rates.published = blend(rates.published, now.published)
    rates.delivered = blend(rates.delivered, now.delivered)
    self.published = published
    self.delivered = delivered
  }

  private func blend(_ old: Double, _ new: Double) -> Double {
    let blended = old + (new - old) * Self.weight
    return blended < 0.05 ? 0 : blended
  }
}
