internal import Core
internal import EdgeKit

/// One `$SYS/…` topic and its value.
struct SysTopic: Equatable {
  var name: Bytes
  var value: Bytes
}

extension SysTopicValues {
  /// All topics with their values. Those under `$SYS/broker` use the names and formats of Mosquitto, so that existing
  /// dashboards work.
  var topics: [SysTopic] {
    let report = report
    let traffic = report.traffic
    let load = report.load
    var list = SysTopicList()
    list.root = "$SYS/broker/"
    list.add("version", "tidings version \(version)")
    list.add("node", node)
    list.add("uptime", "\(summary.uptime.nanoseconds / 1_000_000_000) seconds")
    list.add("clients/total", clients)
    list.add("clients/connected", clients)
    // The former name of `clients/connected`, which some dashboards still use.
    list.add("clients/active", clients)
    list.add("clients/maximum", maximumClients)
    list.add("subscriptions/count", report.subscriptions)
    list.add("retained messages/count", summary.currentValues)
    list.add("heap/current", summary.residentBytes)
    list.add("messages/received", traffic.packetsReceived)
    list.add("messages/sent", traffic.packetsSent)
    list.add("publish/messages/received", traffic.publishesReceived)
    list.add("publish/messages/sent", traffic.publishesSent)
    list.add("publish/messages/dropped", traffic.publishesDropped)
    list.add("publish/bytes/received", traffic.payloadBytesReceived)
    list.add("publish/bytes/sent", traffic.payloadBytesSent)
    list.add("bytes/received", traffic.bytesReceived)
    list.add("bytes/sent", traffic.bytesSent)
    for meter in MQTTLoad.Meter.allCases {
      for span in MQTTLoad.Span.allCases {
        list.add("load/\(meter.name)/\(span.name)", SysTopicList.twoDecimals(load[meter, span]))
      }
    }
    addCluster(&list)
    return list.topics
  }

  private func addCluster(_ list: inout SysTopicList) {
    list.root = "$SYS/cluster/"
    list.add("state", summary.state)
    for (name, count) in [("nodes", summary.nodes), ("brokers", summary.brokers), ("edges", summary.edges)] {
      list.add("\(name)/total", count.total)
      list.add("\(name)/alive", count.alive)
    }
    list.add("shards/count", summary.shards)
    list.add("shards/leaderless", summary.leaderlessShards)
    list.add("shards/short", summary.underReplicatedShards)
    list.add("clients/connected", summary.totals[MQTTReport.clientsName] ?? 0)
    list.add("connections", summary.connections)
    list.add("versions", summary.versions.joined(separator: ", "))
  }
}

private struct SysTopicList {
  var root = ""
  var topics: [SysTopic] = []

  mutating func add(_ name: String, _ value: String) {
    topics.append(SysTopic(name: Bytes(root + name), value: Bytes(value)))
  }
  mutating func add(_ name: String, _ value: Int) { add(name, "\(value)") }

  /// Formats a load. Loads are never negative, and far below the range of an integer.
  static func twoDecimals(_ value: Double) -> String {
    let hundredths = Int(min(max(0, value) * 100, 1e15).rounded())
    let rest = hundredths % 100
    return "\(hundredths / 100).\(rest < 10 ? "0" : "")\(rest)"
  }
}
