internal import Clocks
public import Core
internal import Feeds
internal import HTTP
public import MQTT
internal import WebSocket
internal import Reading

/// The counters and gauges of one edge reactor.
public struct EdgeReport: Sendable {
  /// Open connections by `Transport`.
  public var connections = [Int](repeating: 0, count: Transport.allCases.count)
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
  /// Readers that are catching up.
  public var behind = 0
  public var queuedBytes = 0
  public var streamBytes = 0
  public var cacheBytes = 0
  public var filters = 0
  /// Only of connected MQTT clients.
  public var mqttSubscriptions = 0
  public var mqtt = MQTTTraffic()
  /// Protocol violations and rejected requests of MQTT clients.
  public var mqttProtocol = MQTTChannelCounters()
  public var mqttLoad = MQTTLoad()

  public init() {}

  public var publishedTotal: Int { counters.published }
  public var deliveredTotal: Int { delivered.reduce(0, +) }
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
    report.counters.protocolErrors += mqtt.output.counters.violations
    for key in connections.keys {
      guard let connection = connections[key] else { continue }
      report.connections[connection.client.transport.rawValue] += 1
      if let reader = connection.reader, !reader.isParked {
        report.behind += 1
        report.queuedBytes += reader.heldBytes
      }
      report.queuedBytes += connection.output.pendingBytes
    }
    report.delivered = fanout.counters.deliveries
    report.latencies = latencies
    report.mqtt = mqtt.totals
    report.mqttSubscriptions = mqtt.subscriptionCount
    report.mqttProtocol = mqtt.output.counters
    report.mqttLoad = mqtt.systemTopics.publisher.load
    for transport in Transport.allCases { report.delivered[transport.rawValue] += counters.catchUpEvents[transport.rawValue] }
    report.bytesSent = fanout.counters.bytes
    report.writes = fanout.counters.writes
    report.renderings = fanout.renderings
    for case let audience? in fanout.audiences {
      report.audiences += 1
      report.streamBytes += audience.stream.byteCount
    }
    for feed in fanout.feeds {
      report.cacheBytes += feed.cache.byteCount
      report.filters += feed.heldFilters
    }
    return report
  }

  public var connectionCount: Int { connections.count }
}
