import Core
import JSON

extension BenchReport {
  /// The report as one line of JSON. Units are part of the names.
  public var json: String {
    var buffer = ByteBuffer(capacity: 2048)
    var writer = JSONWriter()
    writer.beginObject(into: &buffer)
    writer.member("scenario", plan.scenario.rawValue, into: &buffer)
    writer.member("server", server, into: &buffer)
    writer.member("transport", plan.transport.rawValue, into: &buffer)
    if plan.transport == .mqtt { writer.member("qos", Int(plan.qos.rawValue), into: &buffer) }
    writer.member("subscribers", plan.subscribers, into: &buffer)
    writer.member("topics", plan.topics, into: &buffer)
    writer.member("publishers", plan.publishers, into: &buffer)
    writer.member("window", plan.window, into: &buffer)
    writer.member("pipeline", plan.pipeline, into: &buffer)
    writer.member("messageBytes", max(plan.messageBytes, Marker.length), into: &buffer)
    writeNumber("rate", plan.rate, &writer, &buffer)
    writer.member("connected", connected, into: &buffer)
    writeNumber("connectSeconds", connectSeconds, &writer, &buffer)
    writeLatency("openMicroseconds", opening, &writer, &buffer)
    writer.member("published", published, into: &buffer)
    writer.member("acknowledged", acknowledged, into: &buffer)
    writer.member("refusedPublishes", refusedPublishes, into: &buffer)
    writer.member("expected", expected, into: &buffer)
    writer.member("delivered", delivered, into: &buffer)
    writer.member("lost", lost, into: &buffer)
    writer.member("duplicated", duplicated, into: &buffer)
    writer.member("outOfOrder", outOfOrder, into: &buffer)
    writer.member("foreign", foreign, into: &buffer)
    writer.member("disconnects", disconnects, into: &buffer)
    writer.member("connectFailures", connectFailures, into: &buffer)
    writer.member("badAnswers", badAnswers, into: &buffer)
    writeNumber("seconds", seconds, &writer, &buffer)
    writeNumber("deliveriesPerSecond", deliveriesPerSecond, &writer, &buffer)
    writeNumber("publishesPerSecond", publishesPerSecond, &writer, &buffer)
    writeLatency("deliveryMicroseconds", delivery, &writer, &buffer)
    writeLatency("acknowledgementMicroseconds", acknowledgement, &writer, &buffer)
    writeNumber("serverUserSeconds", hasServerMetrics ? serverUserSeconds : nil, &writer, &buffer)
    writeNumber("serverSystemSeconds", hasServerMetrics ? serverSystemSeconds : nil, &writer, &buffer)
    writeNumber("serverMicrosecondsPerDelivery", serverMicrosecondsPerDelivery, &writer, &buffer)
    writeNumber("serverMicrosecondsPerPublish", serverMicrosecondsPerPublish, &writer, &buffer)
    writeNumber("generatorSeconds", generatorSeconds, &writer, &buffer)
    writeNumber("generatorMicrosecondsPerDelivery", generatorMicrosecondsPerDelivery, &writer, &buffer)
    writeNumber("foreignSeconds", hasServerMetrics ? foreignSeconds : nil, &writer, &buffer)
    writeNumber("foreignShare", foreignShare, &writer, &buffer)
    writer.member("isNoisy", isNoisy, into: &buffer)
    writeNumber("wallSeconds", wallSeconds, &writer, &buffer)
    if hasServerMetrics {
      writer.member("residentBytesBefore", residentBytesBefore, into: &buffer)
      writer.member("residentBytesOpen", residentBytesOpen, into: &buffer)
      writer.member("residentBytesEnd", residentBytesEnd, into: &buffer)
    }
    writeNumber("bytesPerConnection", bytesPerConnection, &writer, &buffer)
    if let storm {
      writer.name("storm", into: &buffer)
      writer.beginObject(into: &buffer)
      writeNumber("closeSeconds", storm.closeSeconds, &writer, &buffer)
      writeNumber("allOpenSeconds", storm.allOpenSeconds, &writer, &buffer)
      writeNumber("allCaughtUpSeconds", storm.allCaughtUpSeconds, &writer, &buffer)
      writeLatency("catchUpMicroseconds", storm.catchUp, &writer, &buffer)
      writer.endObject(into: &buffer)
    }
    writer.name("complaints", into: &buffer)
    writer.beginArray(into: &buffer)
    for complaint in complaints { writer.string(complaint, into: &buffer) }
    writer.endArray(into: &buffer)
    writer.endObject(into: &buffer)
    return buffer.freeze().text
  }

  /// Appends a number. An unknown number is null, not absent.
  private func writeNumber(
    _ name: StaticString, _ value: Double?, _ writer: inout JSONWriter, _ buffer: inout ByteBuffer
  ) {
    writer.name(name, into: &buffer)
    if let value, value.isFinite {
      // More than six decimal places, a microsecond, would not be accurate.
      writer.double((value * 1e6).rounded() / 1e6, into: &buffer)
    } else {
      writer.null(into: &buffer)
    }
  }

  private func writeLatency(
    _ name: StaticString, _ spread: LatencySummary, _ writer: inout JSONWriter, _ buffer: inout ByteBuffer
  ) {
    writer.name(name, into: &buffer)
    writer.beginObject(into: &buffer)
    writer.member("count", spread.count, into: &buffer)
    writeNumber("mean", spread.mean, &writer, &buffer)
    writeNumber("p50", spread.p50, &writer, &buffer)
    writeNumber("p90", spread.p90, &writer, &buffer)
    writeNumber("p99", spread.p99, &writer, &buffer)
    writeNumber("p999", spread.p999, &writer, &buffer)
    writeNumber("max", spread.maximum, &writer, &buffer)
    writer.endObject(into: &buffer)
  }
}
