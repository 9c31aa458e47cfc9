import CLinux
import Core
import Glibc

/// Runs a benchmark, from the first connection to the report.
public enum BenchRun {
  /// The pause after connecting, before memory is measured and publishing begins.
  private static let settleTime = TimeSpan.milliseconds(300)
  /// If no delivery arrives for this time, in nanoseconds, the window no longer waits for the missing ones.
  private static let stallTimeout: UInt64 = 2_000_000_000
  /// File descriptors that are needed in addition to the connections.
  private static let spareDescriptors = 64

  /// Runs the benchmark and returns the report.
  ///
  /// - Parameters:
  ///   - serverProcess: the process whose CPU time and memory are measured; nil if it is unknown.
  ///   - progress: called with a description of each step.
  public static func run(
    _ plan: BenchPlan, at address: ServerAddress, serverProcess: Int32?, progress: (String) -> Void
  ) throws(BenchError) -> BenchReport {
    try raiseDescriptorLimit(to: plan.subscribers + plan.publishers + spareDescriptors)
    let generator = try LoadGenerator(plan, address: address)
    let probe = ServerProbe(process: serverProcess)
    var report = BenchReport(plan)
    report.server = address.text
    report.hasServerMetrics = serverProcess != nil
    report.processors = max(1, Int(sysconf(Int32(_SC_NPROCESSORS_ONLN))))

    let before = probe.sample()
    report.residentBytesBefore = before.residentBytes
    progress("connecting \(plan.subscribers) subscribers and \(plan.publishers) publishers")
    try connect(generator, &report)
    generator.runLoop(for: settleTime)
    var start = probe.sample()
    report.residentBytesOpen = start.residentBytes

    if plan.publishers > 0, plan.warmup > .zero, plan.scenario != .storm {
      progress("warming up for \(plan.warmup.text)")
      publish(generator, for: plan.warmup)
      generator.writtenOffDeliveries = generator.counters.expected - generator.counters.delivered
      start = probe.sample()
    }
    let warm = generator.counters
    generator.counters.lastDelivery = 0
    generator.isMeasuring = true
    let began = LoadGenerator.now()
    progress("measuring for \(plan.duration.text)")
    switch plan.scenario {
    case .fanout, .publish: publish(generator, for: plan.duration)
    case .idle: generator.runLoop(for: plan.duration)
    case .storm: report.storm = runStorm(generator, progress)
    }
    let end = probe.sample()
    guard !generator.isInterrupted else { throw BenchError("interrupted") }
    fillReport(&report, from: generator, since: warm, began: began, samples: (start, end))
    return report
  }

  private static func connect(_ generator: LoadGenerator, _ report: inout BenchReport) throws(BenchError) {
    let began = LoadGenerator.now()
    generator.queueAllSubscribers()
    generator.openPublishers()
    generator.runLoop(for: BenchPlan.Bounds.connectTimeout) {
      generator.areAllSubscribed && (generator.areAllPublishersReady || !generator.complaints.isEmpty)
    }
    report.connectSeconds = Double(LoadGenerator.now() - began) / 1e9
    report.connected = generator.subscribedCount
    if generator.isInterrupted { throw BenchError("interrupted") }
    if generator.subscribedCount == 0, generator.plan.subscribers > 0 {
      throw BenchError("no subscriber could connect: " + generator.complaints.joined(separator: "; "))
    }
    if !generator.areAllPublishersReady {
      throw BenchError("not every publisher could connect: " + generator.complaints.joined(separator: "; "))
    }
  }

  /// Publishes for `span`, then waits until all messages have arrived or no more arrive.
  private static func publish(_ generator: LoadGenerator, for span: TimeSpan) {
    generator.nextSend = LoadGenerator.now()
    generator.isPublishing = true
    var lastCount = -1
    var lastChange = LoadGenerator.now()
    generator.runLoop(for: span) {
      // Otherwise a lost message would occupy the window forever.
      let now = LoadGenerator.now()
      if generator.counters.delivered != lastCount {
        lastCount = generator.counters.delivered
        lastChange = now
      } else if now - lastChange > stallTimeout, generator.counters.expected > lastCount {
        generator.writtenOffDeliveries = generator.counters.expected - lastCount
        lastChange = now
      }
      return false
    }
    generator.isPublishing = false
    waitForDeliveries(generator)
  }

  private static func waitForDeliveries(_ generator: LoadGenerator) {
    let timeout = UInt64(generator.plan.deliveryTimeout.nanoseconds)
    var lastCount = -1
    var lastChange = LoadGenerator.now()
    // This ends: in each round, either a message arrives or the timeout comes closer.
    generator.runLoop(for: BenchPlan.Bounds.connectTimeout) {
      if generator.hasEverythingArrived { return true }
      let count = generator.counters.delivered + generator.counters.acknowledged
      let now = LoadGenerator.now()
      if count != lastCount {
        lastCount = count
        lastChange = now
      }
      return now - lastChange > timeout
    }
  }

  private static func runStorm(_ generator: LoadGenerator, _ progress: (String) -> Void) -> BenchReport.Storm {
    generator.nextSend = LoadGenerator.now()
    generator.isPublishing = true
    generator.runLoop(for: generator.plan.stormAfter)
    progress("disconnecting all subscribers")
    generator.startStorm()
    let closed = LoadGenerator.now()
    let isOver = generator.runLoop(for: generator.plan.duration) {
      generator.caughtUpCount >= generator.subscribers.count
    }
    let ended = LoadGenerator.now()
    let used = TimeSpan(nanoseconds: Int64(ended - generator.stormStart))
    generator.runLoop(
      for: max(.milliseconds(200), TimeSpan(nanoseconds: generator.plan.duration.nanoseconds - used.nanoseconds)))
    generator.isPublishing = false
    waitForDeliveries(generator)
    func seconds(_ time: UInt64) -> Double { Double(time - generator.stormStart) / 1e9 }
    return BenchReport.Storm(
      closeSeconds: seconds(closed), allOpenSeconds: generator.allOpenAt > 0 ? seconds(generator.allOpenAt) : nil,
      allCaughtUpSeconds: isOver ? seconds(ended) : nil, catchUp: BenchReport.LatencySummary(generator.counters.catchUp)
    )
  }

  private static func fillReport(
    _ report: inout BenchReport, from generator: LoadGenerator, since warm: BenchCounters, began: UInt64,
    samples: (start: SystemSample, end: SystemSample)
  ) {
    let counters = generator.counters
    report.opening = BenchReport.LatencySummary(counters.opening)
    report.published = counters.published - warm.published
    report.acknowledged = counters.acknowledged - warm.acknowledged
    report.refusedPublishes = counters.refusedPublishes
    report.expected = counters.expected - warm.expected
    report.delivered = counters.delivered - warm.delivered
    // Errors during the warm-up count too.
    report.lost = max(0, counters.expected - counters.delivered)
    report.duplicated = counters.duplicates
    report.outOfOrder = counters.late
    report.foreign = counters.foreign
    report.disconnects = counters.disconnects
    report.connectFailures = counters.connectFailures
    report.badAnswers = counters.badAnswers
    report.delivery = BenchReport.LatencySummary(counters.delivery)
    report.acknowledgement = BenchReport.LatencySummary(counters.acknowledgement)
    let last = counters.lastDelivery > began ? counters.lastDelivery : samples.end.time
    report.seconds = Double(last - began) / 1e9
    report.serverUserSeconds = samples.end.serverUser - samples.start.serverUser
    report.serverSystemSeconds = samples.end.serverSystem - samples.start.serverSystem
    report.generatorSeconds = samples.end.generator - samples.start.generator
    report.wallSeconds = Double(samples.end.time - samples.start.time) / 1e9
    report.foreignSeconds =
      samples.end.busySeconds - samples.start.busySeconds - report.generatorSeconds - report.serverSeconds
    report.residentBytesEnd = samples.end.residentBytes
    report.complaints = generator.complaints
  }

  private static func raiseDescriptorLimit(to wanted: Int) throws(BenchError) {
    var limit = rlimit()
    getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
    limit.rlim_cur = limit.rlim_max
    setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
    guard limit.rlim_cur >= UInt(wanted) else {
      throw BenchError(
        "\(wanted) open files are needed, but the limit is \(limit.rlim_cur); use fewer subscribers or raise the limit (ulimit -n)"
      )
    }
  }
}
