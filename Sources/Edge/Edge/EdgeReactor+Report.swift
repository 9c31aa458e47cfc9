internal import Clocks
public import Core
internal import Feeds
public import MQTT
internal import Reading

/// The counters and gauges of one edge reactor.
public struct EdgeReport: Sendable {
  public var clients = ClientGauges()
  public var counters = EdgeCounters()
  /// Messages delivered to subscribers, by `Transport`.
  public var delivered = [Int](repeating: 0, count: Transport.allCases.count)
  /// The time from the acceptance of a message by its shard's leader until it was written to subscribers, by
  /// `Transport`.
  public var latencies = [LatencyHistogram](repeating: LatencyHistogram(), count: Transport.allCases.count)
  public var bytesSent = 0
  public var writes = 0
  public var renderings = 0
  public var audiences = 0
  public var cacheBytes = 0
  public var filters = 0
  public var mqtt = MQTTTraffic()
  /// Protocol violations and rejected requests of MQTT clients.
  public var mqttProtocol = MQTTChannelCounters()
  public var mqttLoad = MQTTLoad()

  public init() {}

  public var publishedTotal: Int { counters.published }
  public var deliveredTotal: Int { delivered.reduce(0, +) }
}

/// The values for which all connections or audiences must be visited.
public struct ClientGauges: Sendable {
  /// With more clients, a report does not visit them. It contains the result of the last `Sweep`, which is up to two seconds old.
  static let maximumClientsPerReport = 1024

  /// Open connections by `Transport`.
  public var connections = [Int](repeating: 0, count: Transport.allCases.count)
  /// Readers that are catching up.
  public var behind = 0
  public var queuedBytes = 0
  public var streamBytes = 0
  /// Only of connected MQTT clients.
  public var mqttSubscriptions = 0

  public init() {}
}

/// What one edge reactor has counted since it started.
public struct EdgeCounters: Sendable {
  public var accepted = 0
  public var refused = 0
  /// Clients with a wrong password, or a token that is not valid.
  public var signInsRefused = 0
  /// Requests that no rule allows.
  public var requestsRefused = 0
  public var requests = 0
  public var published = 0
  public var publishErrors = 0
  public var pushes = 0
  public var gaps = 0
  public var fellBehind = 0
  /// Clients that were disconnected because they received nothing for `writeTimeout`.
  public var writeTimeouts = 0
  public var reads = 0
  public var cacheReads = 0
  /// Reads that were answered by an identical read of another subscriber.
  public var sharedReads = 0
  public var protocolErrors = 0
  /// Messages that were written to a single connection, by `Transport`.
  public var catchUpEvents = [Int](repeating: 0, count: Transport.allCases.count)

  public init() {}
}

extension EdgeReactor {
  /// The totals from which message rates are computed. Cheap enough to call every second.
  public var totals: (published: Int, delivered: Int) {
    (counters.published, fanout.counters.deliveries.reduce(0, +) + counters.catchUpEvents.reduce(0, +))
  }

  /// The time from the acceptance of messages until they were written to subscribers, by `Transport`, since the start.
  public var latencies: [LatencyHistogram] { fanout.latencies }

  public func report() -> EdgeReport {
    var report = EdgeReport()
    report.counters = counters
    if usedSlotCount <= ClientGauges.maximumClientsPerReport {
      lastGauges = ClientGauges()
      measure(allSlots, into: &lastGauges)
    }
    report.clients = lastGauges
    report.delivered = fanout.counters.deliveries
    report.latencies = latencies
    for add in registry.reports { add(&report) }
    for transport in Transport.allCases { report.delivered[transport.rawValue] += counters.catchUpEvents[transport.rawValue] }
    report.bytesSent = fanout.counters.bytes
    report.writes = fanout.counters.writes
    report.renderings = fanout.renderings
    report.audiences = fanout.audienceCount
    for feed in fanout.feeds {
      report.cacheBytes += feed.cache.byteCount
      report.filters += feed.heldFilters
    }
    return report
  }

  func measure(_ slots: Range<Int>, into gauges: inout ClientGauges) {
    for slot in slots.clamped(to: 0..<connections.slotCount) {
      guard let connection = connections[slot: slot] else { continue }
      let transport = connection.client.transport
      gauges.connections[transport.rawValue] += 1
      if let reader = connection.reader, !reader.isParked {
        gauges.behind += 1
        gauges.queuedBytes += reader.heldBytes
      }
      gauges.queuedBytes += connection.output.pendingBytes
      for add in registry.gauges { add(connection, &gauges) }
    }
    for slot in slots.clamped(to: fanout.audiences.indices) { gauges.streamBytes += fanout.audiences[slot]?.stream.byteCount ?? 0 }
  }

  public var connectionCount: Int { connections.count }
}
