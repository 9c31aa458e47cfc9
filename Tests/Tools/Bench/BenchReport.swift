import Core

/// The results of a benchmark.
public struct BenchReport: Sendable {
  /// The distribution of a time, in microseconds.
  public struct LatencySummary: Sendable {
    public let count: UInt64
    public let mean: Double
    public let p50: Double
    public let p90: Double
    public let p99: Double
    public let p999: Double
    public let maximum: Double

    init(_ histogram: LatencyHistogram) {
      func percentile(_ share: Double) -> Double { Double(histogram.percentile(share) ?? 0) }
      count = histogram.total
      mean = Double(histogram.sum) / Double(max(1, count))
      p50 = percentile(0.5)
      p90 = percentile(0.9)
      p99 = percentile(0.99)
      p999 = percentile(0.999)
      maximum = percentile(1)
    }
  }

  /// The results of a reconnect storm. A time is nil if the storm had not ended when the benchmark did.
  public struct Storm: Sendable {
    public var closeSeconds = 0.0
    public var allOpenSeconds: Double?
    public var allCaughtUpSeconds: Double?
    public var catchUp: LatencySummary
  }

  public let plan: BenchPlan
  public var server = ""
  public var connected = 0
  public var connectSeconds = 0.0
  public var opening = LatencySummary(.microseconds)

  public var published = 0
  public var acknowledged = 0
  public var refusedPublishes = 0
  public var expected = 0
  public var delivered = 0
  public var lost = 0
  public var duplicated = 0
  public var outOfOrder = 0
  public var foreign = 0
  public var disconnects = 0
  public var connectFailures = 0
  public var badAnswers = 0
  public var delivery = LatencySummary(.microseconds)
  public var acknowledgement = LatencySummary(.microseconds)
  /// The time from the start of the measurement to the last delivery or, without deliveries, to its end.
  public var seconds = 0.0

  /// Whether the server's process was measured. Otherwise its CPU time and memory are unknown.
  public var hasServerMetrics = false
  public var serverUserSeconds = 0.0
  public var serverSystemSeconds = 0.0
  public var generatorSeconds = 0.0
  /// CPU time used by neither the server nor the generator.
  public var foreignSeconds = 0.0
  public var wallSeconds = 0.0
  public var processors = 1
  public var residentBytesBefore = 0
  public var residentBytesOpen = 0
  public var residentBytesEnd = 0
  public var storm: Storm?
  public var complaints: [String] = []

  init(_ plan: BenchPlan) { self.plan = plan }

  public var deliveriesPerSecond: Double { seconds > 0 ? Double(delivered) / seconds : 0 }
  public var publishesPerSecond: Double { seconds > 0 ? Double(acknowledged) / seconds : 0 }
  public var serverSeconds: Double { serverUserSeconds + serverSystemSeconds }
  public var serverMicrosecondsPerDelivery: Double? {
    microsecondsPer(delivered, serverSeconds, known: hasServerMetrics)
  }
  public var serverMicrosecondsPerPublish: Double? {
    microsecondsPer(published, serverSeconds, known: hasServerMetrics)
  }
  public var generatorMicrosecondsPerDelivery: Double? { microsecondsPer(delivered, generatorSeconds, known: true) }
  public var bytesPerConnection: Double? {
    hasServerMetrics && connected > 0 ? Double(residentBytesOpen - residentBytesBefore) / Double(connected) : nil
  }

  /// If other processes use more than this share of the machine, the results are not reliable.
  public static let noisyShare = 0.03
  /// The share of the machine that other processes used; nil if the server was not measured, because it would count as
  /// one of them.
  public var foreignShare: Double? {
    hasServerMetrics && wallSeconds > 0 ? max(0, foreignSeconds) / wallSeconds / Double(processors) : nil
  }
  public var isNoisy: Bool { (foreignShare ?? 0) > BenchReport.noisyShare }

  /// Whether all subscribers connected, every message arrived once and in order, and no publish was refused.
  public var isSuccessful: Bool {
    lost == 0 && duplicated == 0 && outOfOrder == 0 && refusedPublishes == 0 && badAnswers == 0
      && (connected == plan.subscribers) && (storm.map { $0.allCaughtUpSeconds != nil } ?? true)
  }

  private func microsecondsPer(_ count: Int, _ seconds: Double, known: Bool) -> Double? {
    known && count > 0 ? seconds * 1e6 / Double(count) : nil
  }
}
