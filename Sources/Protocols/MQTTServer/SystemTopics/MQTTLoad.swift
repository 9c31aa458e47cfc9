internal import Core

/// Rates per minute, averaged over 1, 5 and 15 minutes in the same way as Mosquitto: an exponential moving average.
struct MQTTLoad: Sendable {
  enum Meter: Int, CaseIterable, Sendable {
    case packetsReceived, packetsSent, publishesDropped, publishesReceived, publishesSent, bytesReceived, bytesSent,
      sockets, connects

    var name: String {
      switch self {
      case .packetsReceived: "messages/received"
      case .packetsSent: "messages/sent"
      case .publishesDropped: "publish/dropped"
      case .publishesReceived: "publish/received"
      case .publishesSent: "publish/sent"
      case .bytesReceived: "bytes/received"
      case .bytesSent: "bytes/sent"
      case .sockets: "sockets"
      case .connects: "connections"
      }
    }

    func count(_ traffic: MQTTTraffic) -> Int {
      switch self {
      case .packetsReceived: traffic.packetsReceived
      case .packetsSent: traffic.packetsSent
      case .publishesDropped: traffic.publishesDropped
      case .publishesReceived: traffic.publishesReceived
      case .publishesSent: traffic.publishesSent
      case .bytesReceived: traffic.bytesReceived
      case .bytesSent: traffic.bytesSent
      case .sockets: traffic.sockets
      case .connects: traffic.connects
      }
    }
  }

  enum Span: Int, CaseIterable, Sendable {
    case one = 1
    case five = 5
    case fifteen = 15

    var name: String { "\(rawValue)min" }

    /// The part of an average that remains after one second: e^(-1 / seconds of the span).
    var keptPerSecond: Double {
      switch self {
      case .one: 0.9834714538216175
      case .five: 0.996672216054523
      case .fifteen: 0.9988895059442793
      }
    }
  }

  private var averages = [Double](repeating: 0, count: Meter.allCases.count * Span.allCases.count)

  subscript(meter: Meter, span: Span) -> Double { averages[MQTTLoad.index(meter, span)] }

  /// Adds the traffic between two samples.
  mutating func sample(_ before: MQTTTraffic, _ after: MQTTTraffic, over elapsed: TimeSpan) {
    let seconds = Double(elapsed.nanoseconds) / 1e9
    guard seconds > 0 else { return }
    for span in Span.allCases {
      let kept = (0..<max(1, Int(seconds.rounded()))).reduce(1.0) { kept, _ in kept * span.keptPerSecond }
      for meter in Meter.allCases {
        let perMinute = Double(meter.count(after) - meter.count(before)) * 60 / seconds
        averages[MQTTLoad.index(meter, span)] = perMinute + kept * (averages[MQTTLoad.index(meter, span)] - perMinute)
      }
    }
  }

  static func += (sum: inout MQTTLoad, more: MQTTLoad) {
    for index in sum.averages.indices { sum.averages[index] += more.averages[index] }
  }

  private static func index(_ meter: Meter, _ span: Span) -> Int {
    let spanIndex =
      switch span {
      case .one: 0
      case .five: 1
      case .fifteen: 2
      }
    return meter.rawValue * Span.allCases.count + spanIndex
  }
}
