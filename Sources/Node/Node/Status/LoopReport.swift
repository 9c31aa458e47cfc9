internal import Core
internal import Edge
internal import Gossip
internal import Hosting
internal import Links
internal import Replica
internal import Routing
internal import ShardAPI

/// The state and counters of one event loop.
struct LoopReport: Sendable {
  var index: Int
  var edge: EdgeReport
  var shards: [ReplicaStatus]
  var loop: EventLoopCounters
  var rates: Rates
  /// The time from the acceptance of a message by its shard's leader until it is written to subscribers, over the last
  /// half minute, for each transport.
  var latencies: [LatencyHistogram]
  /// Only in a cluster.
  var routing = RouterCounters()
  /// See `ShardRouter.readerWait`.
  var readerWait = TimeSpan.zero
  /// Only from the event loop that has the cluster port.
  var clusterPort: ClusterPortReport?
  /// Only from an event loop that has links.
  var links: LinksReport?
  /// Unstored messages for which a link had no room, or whose event loop was stalled.
  var unstoredDropped = 0
  /// Nil in the first seconds.
  var load: LoopLoad?
  /// The version of the newest shard map that this event loop's clients can use.
  var mapVersion = 0
  var publishing = PublishingEvidence.Report()
  var turnTimes = LatencyHistogram()
}

/// The counters of the cluster port.
struct ClusterPortReport: Sendable {
  var gossip: GossipCounters
  var packets: GossipPort.Counters
  var membersAlive: Int
  /// Brokers that are alive according to gossip, but to which this node has no link.
  var unreachable: [NodeID]
  /// See `NodeView.unsteady`.
  var unsteady: [NodeID]
}

/// The links of one event loop.
struct LinksReport: Sendable {
  var counters: LinkCounters
  var linkCount: Int
  var queuedBytes: Int
  /// The event loops of other nodes that have sent requests.
  var remoteLoops: Int
  /// The nodes whose live messages wait too long in their links.
  var lateNodes: [String]
}

struct Rates: Sendable {
  var published = 0.0
  var delivered = 0.0
}

/// Identifies a request that waits on one event loop for an answer of the node.
struct ResponseTicket: Sendable {
  var loopIndex: Int
  var number: UInt64
}

/// The requests of one event loop that wait for an answer, by number.
struct Waiting<Entry> {
  private var entries: [UInt64: Entry] = [:]
  private var lastNumber: UInt64 = 0

  mutating func add(_ entry: Entry, on loopIndex: Int) -> ResponseTicket {
    lastNumber += 1
    entries[lastNumber] = entry
    return ResponseTicket(loopIndex: loopIndex, number: lastNumber)
  }

  subscript(ticket: ResponseTicket) -> Entry? {
    get { entries[ticket.number] }
    _modify { yield &entries[ticket.number] }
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
    let now = Rates(
      published: Double(published - self.published) / seconds, delivered: Double(delivered - self.delivered) / seconds)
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
