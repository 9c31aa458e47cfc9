internal import Clocks
public import Core
public import EdgeKit
internal import Reading
internal import ShardAPI

/// The counters and gauges of one edge event loop.
public struct EdgeReport: Sendable {
  public var clients: ClientGauges
  public var counters = EdgeCounters()
  public var transports: [TransportReport]
  public var plugins = PluginReport()
  public var refusedAccounts = RefusedAccounts()
  public var bytesSent = 0
  public var writes = 0
  public var renderings = 0
  public var audiences = 0
  public var cacheBytes = 0
  public var filters = 0
  /// The longest `FeedClient.catchUpTime`.
  public var catchUpTime = TimeSpan.zero

  public var deliveredTotal: Int { transports.reduce(0) { $0 + $1.delivered } }
}

public struct TransportReport: Sendable {
  public let name: String
  /// Whether its clients wait for messages, instead of only sending requests.
  public let hasSubscribers: Bool
  public let connections: Int
  /// Messages delivered to subscribers.
  public let delivered: Int
  /// The time from the acceptance of a message by its shard's leader until it was written to subscribers.
  public let latency: LatencyHistogram
}

/// What waits for the clients that do not keep up.
public struct ClientGauges: Equatable, Sendable {
  /// With more clients, a report does not visit them. It contains the result of the last visits, which is up to two
  /// seconds old.
  static let maximumClientsPerReport = 1024

  /// Readers that are catching up.
  public var behind = 0
  public var queuedBytes = 0
  public var streamBytes = 0
}

extension EdgeLoop {
  /// The totals from which message rates are computed. Cheap enough to call every second.
  public var totals: (published: Int, delivered: Int) {
    (counters.published, registry.transports.reduce(0) { $0 + $1.deliveries })
  }

  /// `TransportReport.latency` of all transports.
  public var latencies: [LatencyHistogram] { registry.transports.map(\.latency) }

  public func report() -> EdgeReport {
    if usedSlotCount <= ClientGauges.maximumClientsPerReport {
      lastGauges = allSlots.reduce(into: ClientGauges()) { _ = measure($1, into: &$0) }
    }
    let transports = registry.transports.map { transport in
      TransportReport(
        name: transport.name, hasSubscribers: registry.formats.contains { $0.transport === transport },
        connections: transport.connections, delivered: transport.deliveries, latency: transport.latency)
    }
    var report = EdgeReport(clients: lastGauges, transports: transports)
    for reason in RefusalReason.allCases {
      report.plugins.count(
        "tidings_refusals_total", "Refusals to clients of all protocols, by reason.", refusals.total(of: reason),
        label: ("reason", reason.name))
    }
    pressure.add(to: &report.plugins)
    addressShares.add(to: &report.plugins)
    access.addLimitNotice(to: &report.plugins)
    if let notice = namelessServer?.notice(at: now) { report.plugins.notices.append(notice) }
    for add in registry.reports { add(&report.plugins) }
    report.counters = counters
    report.refusedAccounts = refusals.accounts
    report.bytesSent = fanout.counters.bytes
    report.writes = fanout.counters.writes
    report.renderings = fanout.renderings
    report.audiences = fanout.audienceCount
    for feed in fanout.feeds {
      report.cacheBytes += feed.cache.byteCount
      report.filters += feed.heldFilters
      report.catchUpTime = max(report.catchUpTime, feed.catchUpTime(at: now))
    }
    return report
  }

  /// Returns whether anything waits in this slot.
  func measure(_ slot: Int, into gauges: inout ClientGauges) -> Bool {
    let before = gauges
    if slot < connections.slotCount, let connection = connections[slot: slot] {
      if let reader = connection.reader, !reader.isParked {
        gauges.behind += 1
        gauges.queuedBytes += reader.heldBytes
      }
      gauges.queuedBytes += connection.output.pendingBytes
    }
    if slot < fanout.audiences.count { gauges.streamBytes += fanout.audiences[slot]?.stream.byteCount ?? 0 }
    return gauges != before
  }

  public var connectionCount: Int { connections.count }
}
