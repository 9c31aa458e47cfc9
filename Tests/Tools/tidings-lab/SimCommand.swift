import Configuration
import Core
import Linux
import Synchronization
import Terminal
import Simulator

/// `tidings-lab sim`: runs whole clusters in simulated time, one per seed, injects failures and checks the guarantees.
enum SimCommand {
  private static let description = CommandDescription(
    name: "tidings-lab sim", synopsis: "--seed N | --seeds A..B [OPTION…]",
    summary: "Run whole clusters on simulated networks, disks and clocks, inject failures, and check the guarantees.",
    options: [
      OptionDescription("seed", "N", "run this seed; the same seed always gives the same result"),
      OptionDescription("seeds", "A..B", "run all these seeds"),
      OptionDescription("duration", "TIME", default: "5m", "simulated time before all failures are repaired"),
      OptionDescription("splits", "on|off", "split shards in all seeds or in none, instead of in half of them"),
      OptionDescription("jobs", "COUNT", default: "1", "seeds to run at the same time"),
      OptionDescription(
        switch: "verbose", "with --seed: print the whole log; with --seeds: print each seed before it runs"),
    ],
    examples: [
      "tidings-lab sim --seed 42", "tidings-lab sim --seeds 1..2000 --jobs 2", "tidings-lab sim --seed 42 --verbose",
    ])

  private static let shownLogLines = 60

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    let duration = try arguments.duration("duration", in: .seconds(10)...TimeSpan.seconds(24 * 3600)) ?? .seconds(300)
    let jobs = try arguments.number("jobs", in: 1...64) ?? 1
    let splits = arguments.text("splits")
    if let splits, !["on", "off"].contains(splits) {
      throw UsageError("--splits cannot be '\(splits)'", hint: "write on or off")
    }
    @Sendable func plan(of seed: UInt64) -> SimulationPlan {
      var plan = SimulationPlan(seed: seed, duration: duration)
      if let splits { plan.splits = splits == "on" }
      return plan
    }
    switch (arguments.text("seed"), arguments.text("seeds")) {
    case (let text?, nil):
      guard let seed = UInt64(text) else {
        throw UsageError("--seed cannot be '\(text)'", hint: "write a whole number, such as --seed 42")
      }
      return runOne(plan(of: seed), everything: arguments.has("verbose"))
    case (nil, let text?):
      return try runAll(try range(text), plan: plan, jobs: jobs, isVerbose: arguments.has("verbose"))
    default: throw UsageError("use either --seed or --seeds", hint: "write, for example, --seed 42 or --seeds 1..200")
    }
  }

  private static func range(_ text: String) throws -> ClosedRange<UInt64> {
    let parts = text.split(separator: ".", omittingEmptySubsequences: true)
    guard parts.count == 2, text.contains(".."), let first = UInt64(parts[0]), let last = UInt64(parts[1]),
      first <= last
    else {
      throw UsageError("--seeds cannot be '\(text)'", hint: "write the first and the last seed, such as --seeds 1..200")
    }
    return first...last
  }

  /// Runs one seed. Prints the whole log if `everything` is true, otherwise only its end, and only after a violation.
  private static func runOne(_ plan: SimulationPlan, everything: Bool) -> Int32 {
    var last: [String] = []
    let simulation = SimulatedCluster(plan) { line in
      if everything { Console.print(line + "\n") } else { last.append(line) }
      if last.count > 2 * shownLogLines { last.removeFirst(shownLogLines) }
    }
    Console.print(
      "seed \(plan.seed): \(simulation.plan.brokers) brokers, \(simulation.plan.replicas) replicas, \(simulation.plan.edges) edges\n"
    )
    do throws(Violation) {
      try simulation.run()
    } catch {
      for line in last.suffix(shownLogLines) { Console.print(line + "\n") }
      Console.print("VIOLATION \(error)\n")
      return ExitCode.failed
    }
    Console.print(summary(simulation.report, seeds: 1, violations: [], wall: nil))
    Console.print("trace \(hexadecimal(simulation.traceHash))\n")
    return ExitCode.ok
  }

  private struct Progress {
    var next: UInt64
    var done = 0
    var report = SimulationReport()
    var violations: [(seed: UInt64, text: String)] = []
  }

  private static func runAll(
    _ seeds: ClosedRange<UInt64>, plan: @escaping @Sendable (UInt64) -> SimulationPlan, jobs: Int, isVerbose: Bool
  ) throws
    -> Int32
  {
    let progress = Mutex(Progress(next: seeds.lowerBound))
    let start = ContinuousClock.now
    let work: @Sendable () -> Void = {
      while true {
        let seed: UInt64? = progress.withLock { progress in
          guard progress.next <= seeds.upperBound, progress.next >= seeds.lowerBound else { return nil }
          defer { progress.next += 1 }
          return progress.next
        }
        guard let seed else { return }
        if isVerbose { Console.printNotice("seed \(seed)") }
        let simulation = SimulatedCluster(plan(seed))
        var violation: Violation?
        do throws(Violation) { try simulation.run() } catch { violation = error }
        progress.withLock { progress in
          progress.done += 1
          progress.report.add(simulation.report)
          if let violation {
            progress.violations.append((seed, violation.description))
            Console.print("seed \(seed): VIOLATION \(violation)\n")
          }
          if progress.done.isMultiple(of: 50) {
            let hours = Double(progress.report.simulatedTime.milliseconds) / 3_600_000
            Console.printNotice(
              "\(progress.done) of \(seeds.count) seeds, \(formatTenths(hours)) simulated hours, \(progress.report.faultCount) faults, "
                + "\(progress.report.acknowledged) messages acknowledged, \(progress.violations.count) violations")
          }
        }
      }
    }
    let threads = try (1...jobs).map { try POSIXThread.start(named: "sim-\($0)", work) }
    for thread in threads { thread.join() }
    let elapsed = ContinuousClock.now - start
    let (report, violations) = progress.withLock { ($0.report, $0.violations) }
    let wall = Double(elapsed.components.seconds) + Double(elapsed.components.attoseconds) / 1e18
    Console.print(summary(report, seeds: seeds.count, violations: violations.map(\.seed), wall: wall))
    return violations.isEmpty ? ExitCode.ok : ExitCode.failed
  }

  private static func summary(_ report: SimulationReport, seeds: Int, violations: [UInt64], wall: Double?) -> String {
    let seconds = Double(report.simulatedTime.milliseconds) / 1000
    var lines = [
      "seeds             \(seeds)",
      "simulated hours   \(formatTenths(seconds / 3600))"
        + (wall.map { " (\(Int(seconds / max($0, 0.001))) times faster than real time)" } ?? ""),
      "faults            \(report.faultCount)",
    ]
    for kind in FaultKind.allCases {
      if let count = report.faults[kind] { lines.append("  \(count) × \(kind.rawValue)") }
    }
    lines.append("faults that stay  with the longest time until all clients were served")
    for kind in LastingFault.allCases {
      guard let (count, pause) = report.lastingFaults[kind] else { continue }
      lines.append("  \(count) × \(kind.rawValue): \(formatTenths(Double(pause.milliseconds) / 1000)) s")
    }
    lines += [
      "starts            \(report.interruptedStarts) interrupted at an operation of the disk",
      "acknowledged      \(report.acknowledged)",
      "delivered         \(report.deliveries), all checked; \(report.gaps) gap notices",
      "MQTT              \(report.mqttAcknowledged) acknowledged, \(report.mqttDeliveries) delivered, all checked; \(report.wills) wills",
      "Redis             \(report.redisAcknowledged) acknowledged, \(report.redisDeliveries) delivered, all checked",
      "streams           \(report.streamsCreated) created, \(report.streamsClosed) closed, \(report.streamsDeleted) deleted, "
        + "\(report.streamsExpired) expired; \(report.streamReads) reads, all checked; "
        + "\(report.erasedBytes / 1024) KiB of deleted messages removed from the disks",
      "HTTP workers      \(report.workerDeliveries) messages, all checked",
      "later attempts    \(report.laterAttempts), of which \(report.exactLaterAttempts) had only one correct number",
      "webhooks          \(report.webhookDeliveries) posts, all checked; \(report.webhookOvertakings) overtook another topic",
      "failures          \(report.webhookFailures) of webhooks; \(report.resentFailures) of workers, all sent again",
      "forks             \(report.forks) of streams with pipelining producers, all checked",
      "unstored          \(report.unstoredDeliveries) messages delivered, all checked",
      "access            \(report.revocations) revocations; \(report.guestDeliveries) messages to that user, all checked; "
        + "\(report.outcasts) outcasts; \(report.roomsLost) rooms lost",
      "other clients     \(report.http2Connections) connections with HTTP/2, \(report.hostileRequests) hostile requests",
      "operator          restarted \(report.restarts) brokers, replaced \(report.replacements), removed and added \(report.removals); "
        + "restored \(report.restores) backups",
      "splits            \(report.splits), with \(report.faultsInSplits) faults aimed at their steps; \(report.ruleChanges) changes of the retention rules",
      "damage            found \(report.damageFound) times, repaired \(report.repaired) times; "
        + "\(report.stoppedShards) shards stopped because a majority of replicas was damaged",
      "recovered         within \(formatTenths(Double(report.recoveryTime.milliseconds) / 1000)) s",
      "violations        \(violations.count)"
        + (violations.isEmpty ? "" : ": seeds \(violations.sorted().map(String.init).joined(separator: " "))"),
    ]
    return lines.joined(separator: "\n") + "\n"
  }

  private static func formatTenths(_ value: Double) -> String {
    let tenths = Int((value * 10).rounded())
    return "\(tenths / 10).\(tenths % 10)"
  }

  private static func hexadecimal(_ value: UInt64) -> String {
    let text = String(value, radix: 16)
    return String(repeating: "0", count: 16 - text.count) + text
  }
}
