internal import Core
internal import EdgeKit

/// What the MQTT clients of one event loop contribute to `$SYS/…`.
struct MQTTReport: Sendable {
  /// The name of the connected clients in `PluginReport.totals`.
  static let clientsName = "mqtt-clients"

  var subscriptions = 0
  var traffic = MQTTTraffic()
  var load = MQTTLoad()
}

/// The values that a node publishes on `$SYS/…`, as numbers. `topics` converts them to messages.
struct SysTopicValues {
  var version: String
  var node: String
  var clients: Int
  var maximumClients: Int
  var summary = NodeSummary()

  /// Of all event loops together.
  var report: MQTTReport {
    summary.reports.flatMap(\.values).compactMap { $0 as? MQTTReport }.reduce(into: MQTTReport()) { sum, report in
      sum.subscriptions += report.subscriptions
      sum.traffic += report.traffic
      sum.load += report.load
    }
  }
}
