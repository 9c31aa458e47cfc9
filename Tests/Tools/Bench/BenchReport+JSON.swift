import Core
import JSON

extension BenchReport {
  /// The report as one line of JSON. Units are part of the names.
  public var json: String {
    Bytes.object { json in
      json.member("scenario", plan.scenario.rawValue)
      json.member("server", server)
      json.member("transport", plan.transport.rawValue)
      if plan.transport == .mqtt { json.member("qos", Int(plan.qos.rawValue)) }
      json.member("subscribers", plan.subscribers)
      json.member("topics", plan.topics)
      json.member("publishers", plan.publishers)
      json.member("window", plan.window)
      json.member("pipeline", plan.pipeline)
      json.member("messageBytes", max(plan.messageBytes, Marker.length))
      json.member("rate", rounding: plan.rate)
      json.member("connected", connected)
      json.member("connectSeconds", rounding: connectSeconds)
      json.member("openMicroseconds", opening)
      json.member("published", published)
      json.member("acknowledged", acknowledged)
      json.member("refusedPublishes", refusedPublishes)
      json.member("expected", expected)
      json.member("delivered", delivered)
      json.member("lost", lost)
      json.member("duplicated", duplicated)
      json.member("outOfOrder", outOfOrder)
      json.member("foreign", foreign)
      json.member("disconnects", disconnects)
      json.member("connectFailures", connectFailures)
      json.member("badAnswers", badAnswers)
      json.member("seconds", rounding: seconds)
      json.member("deliveriesPerSecond", rounding: deliveriesPerSecond)
      json.member("publishesPerSecond", rounding: publishesPerSecond)
      json.member("deliveryMicroseconds", delivery)
      json.member("acknowledgementMicroseconds", acknowledgement)
      json.member("serverUserSeconds", rounding: hasServerMetrics ? serverUserSeconds : nil)
      json.member("serverSystemSeconds", rounding: hasServerMetrics ? serverSystemSeconds : nil)
      json.member("serverMicrosecondsPerDelivery", rounding: serverMicrosecondsPerDelivery)
      json.member("serverMicrosecondsPerPublish", rounding: serverMicrosecondsPerPublish)
      json.member("generatorSeconds", rounding: generatorSeconds)
      json.member("generatorMicrosecondsPerDelivery", rounding: generatorMicrosecondsPerDelivery)
      json.member("foreignSeconds", rounding: hasServerMetrics ? foreignSeconds : nil)
      json.member("foreignShare", rounding: foreignShare)
      json.member("isNoisy", isNoisy)
      json.member("wallSeconds", rounding: wallSeconds)
      if hasServerMetrics {
        json.member("residentBytesBefore", residentBytesBefore)
        json.member("residentBytesOpen", residentBytesOpen)
        json.member("residentBytesEnd", residentBytesEnd)
      }
      json.member("bytesPerConnection", rounding: bytesPerConnection)
      if let storm {
        json.object("storm") { json in
          json.member("closeSeconds", rounding: storm.closeSeconds)
          json.member("allOpenSeconds", rounding: storm.allOpenSeconds)
          json.member("allCaughtUpSeconds", rounding: storm.allCaughtUpSeconds)
          json.member("catchUpMicroseconds", storm.catchUp)
        }
      }
      json.array("complaints", of: complaints)
    }.text
  }
}

extension JSONBuilder {
  /// An unknown number is null, not absent.
  fileprivate mutating func member(_ name: StaticString, rounding value: Double?) {
    guard let value else { return null(name) }
    // More than six decimal places, a microsecond, would not be accurate.
    member(name, (value * 1e6).rounded() / 1e6)
  }

  fileprivate mutating func member(_ name: StaticString, _ spread: BenchReport.LatencySummary) {
    object(name) { json in
      json.member("count", spread.count)
      json.member("mean", rounding: spread.mean)
      json.member("p50", rounding: spread.p50)
      json.member("p90", rounding: spread.p90)
      json.member("p99", rounding: spread.p99)
      json.member("p999", rounding: spread.p999)
      json.member("max", rounding: spread.maximum)
    }
  }
}
