import Core

extension BenchReport {
  /// The report as rows of a table.
  public var table: [(name: String, value: String)] {
    var rows: [(name: String, value: String)] = []
    func row(_ name: String, _ value: String) { rows.append((name: name, value: value)) }
    row("scenario", scenarioText)
    row("server", server)
    if plan.subscribers > 0 {
      row(
        "connections",
        "\(connected) of \(plan.subscribers) in \(BenchReport.formatDecimal(connectSeconds, 2)) s, median \(BenchReport.formatTime(opening.p50))"
      )
    }
    if published > 0 {
      row(
        "published",
        "\(published), \(acknowledged) acknowledged, \(refusedPublishes) refused: \(BenchReport.formatCount(publishesPerSecond))/s"
      )
      row("publish latency", BenchReport.latencyText(acknowledgement))
    }
    if expected > 0 {
      row("delivered", "\(delivered): \(BenchReport.formatCount(deliveriesPerSecond))/s")
      row("delivery latency", BenchReport.latencyText(delivery))
      row("lost / duplicated / out of order", "\(lost) / \(duplicated) / \(outOfOrder)")
    }
    if let storm {
      row("all reconnected", storm.allOpenSeconds.map { "\(BenchReport.formatDecimal($0, 2)) s" } ?? "not in time")
      row("all caught up", storm.allCaughtUpSeconds.map { "\(BenchReport.formatDecimal($0, 2)) s" } ?? "not in time")
      row("time to catch up", BenchReport.latencyText(storm.catchUp))
    }
    processorRows(row)
    if disconnects > 0 || connectFailures > 0 || badAnswers > 0 {
      row(
        "errors",
        "\(disconnects) connections lost, \(connectFailures) could not be opened, \(badAnswers) invalid responses")
    }
    return rows
  }

  private func processorRows(_ row: (String, String) -> Void) {
    if hasServerMetrics {
      if let cost = serverMicrosecondsPerDelivery {
        row("server CPU per delivery", "\(BenchReport.formatDecimal(cost, 2)) µs")
      }
      if let cost = serverMicrosecondsPerPublish {
        row("server CPU per publish", "\(BenchReport.formatDecimal(cost, 2)) µs")
      }
      row(
        "server CPU",
        BenchReport.formatShare(serverSeconds, of: wallSeconds)
          + " of one processor, \(BenchReport.formatShare(serverUserSeconds, of: serverSeconds)) of it in user mode")
      if plan.scenario == .idle, let bytes = bytesPerConnection {
        row("memory per connection", "\(BenchReport.formatDecimal(bytes, 0)) B")
      }
      row(
        "server memory",
        "\(ByteSize.rounded(residentBytesBefore)) before, \(ByteSize.rounded(residentBytesOpen)) connected, \(ByteSize.rounded(residentBytesEnd)) at the end"
      )
    }
    var generator = BenchReport.formatShare(generatorSeconds, of: wallSeconds) + " of one processor"
    if let cost = generatorMicrosecondsPerDelivery {
      generator += ", \(BenchReport.formatDecimal(cost, 2)) µs per delivery"
    }
    row("generator CPU", generator)
    if let foreignShare {
      row(
        "other processes",
        BenchReport.formatDecimal(foreignShare * 100, 1) + " % of the machine"
          + (isNoisy ? ": too much, the results are not reliable" : ""))
    }
  }

  private var scenarioText: String {
    var text = plan.scenario.rawValue
    if plan.subscribers > 0 { text += ", \(plan.subscribers) subscribers over \(transportText)" }
    if plan.topics > 1 { text += ", \(plan.topics) topics" }
    if plan.publishers > 0 {
      text += ", \(plan.publishers) publishers, window \(plan.window), \(max(plan.messageBytes, Marker.length)) B"
      if plan.subscribers == 0, plan.transport == .mqtt { text += ", over MQTT with QoS 1" }
    }
    if let rate = plan.rate, plan.publishers > 0 { text += ", \(BenchReport.formatDecimal(rate, rate < 10 ? 1 : 0))/s" }
    return text
  }

  private var transportText: String {
    plan.transport == .mqtt ? "mqtt with QoS \(plan.qos.rawValue)" : plan.transport.rawValue
  }

  private static func latencyText(_ spread: LatencySummary) -> String {
    "p50 \(formatTime(spread.p50)), p99 \(formatTime(spread.p99)), max \(formatTime(spread.maximum))"
  }

  private static func formatTime(_ microseconds: Double) -> String {
    if microseconds >= 999_500 { return "\(formatDecimal(microseconds / 1e6, 2)) s" }
    return microseconds >= 999.5 ? "\(formatDecimal(microseconds / 1e3, 2)) ms" : "\(formatDecimal(microseconds, 0)) µs"
  }

  private static func formatCount(_ value: Double) -> String {
    if value >= 999_500 { return "\(formatDecimal(value / 1e6, 2)) M" }
    return value >= 9_999.5 ? "\(formatDecimal(value / 1e3, 1)) k" : formatDecimal(value, value < 100 ? 1 : 0)
  }

  private static func formatShare(_ part: Double, of whole: Double) -> String {
    whole > 0 ? "\(formatDecimal(part / whole * 100, 0)) %" : "0 %"
  }

  static func formatDecimal(_ value: Double, _ places: Int) -> String {
    guard value.isFinite else { return "–" }
    var scale = 1.0
    for _ in 0..<places { scale *= 10 }
    let scaled = Int((value.magnitude * scale).rounded())
    let sign = value < 0 && scaled > 0 ? "-" : ""
    guard places > 0 else { return "\(sign)\(scaled)" }
    let fraction = String(scaled % Int(scale))
    return "\(sign)\(scaled / Int(scale)).\(String(repeating: "0", count: places - fraction.count))\(fraction)"
  }
}
