import Bench
import OutgoingHTTP
import Configuration
import Core
import Glibc
import Terminal

/// `tidings-lab bench`: measures a node as its clients see it.
enum BenchCommand {
  private static let url = OptionDescription(
    "url", "URL",
    "the node to measure; with --transport mqtt, any MQTT server: mqtt://HOST:PORT. Without --url, a new node is started on this machine"
  )
  private static let common = [
    url,
    OptionDescription("server-pid", "PID", "with --url: also measure the CPU time and memory of this process"),
    OptionDescription(switch: "yes", "allow measuring a node on another machine"),
    OptionDescription(
      "durability", "KIND", default: "fsync", "durability of the node that is started: 'fsync' or 'memory'"),
    OptionDescription("event-loops", "COUNT", "event loops of the node that is started"),
    OptionDescription(
      switch: "pin", "run the node that is started on the first processor and the load generator on the second"),
    OptionDescription(switch: "json", "print one line of JSON instead of a table"),
  ]

  private static func command(_ scenario: BenchScenario) -> CommandDescription {
    let plan = BenchPlan(scenario, seed: 0)
    var options: [OptionDescription] = []
    if scenario != .publish {
      options += [
        OptionDescription("subs", "COUNT", default: "\(plan.subscribers)", "subscribers"),
        OptionDescription("transport", "KIND", default: plan.transport.rawValue, transportHelp(scenario)),
      ]
      if scenario != .storm {
        options.append(
          OptionDescription(
            "qos", "NUMBER", default: "\(plan.qos.rawValue)", "with --transport mqtt: the subscribers' QoS, 0 or 1"))
      }
    } else {
      options.append(
        OptionDescription(
          "transport", "KIND", default: "http", "the publishers' transport: 'http', or 'mqtt' with QoS 1"))
    }
    options.append(
      OptionDescription("topics", "COUNT", default: "\(plan.topics)", "topics; the subscribers are divided among them"))
    if scenario != .idle {
      if scenario != .storm {
        options.append(OptionDescription("pubs", "COUNT", default: "\(plan.publishers)", "publishing connections"))
      }
      options += [
        OptionDescription(
          "window", "COUNT", default: "\(plan.window)",
          scenario == .fanout
            ? "messages not yet delivered to all subscribers, all publishers together; with --rate, requests in flight per publisher"
            : "requests in flight per publisher"),
        OptionDescription(
          "rate", "NUMBER", default: plan.rate.map { "\($0)" } ?? "no limit",
          "messages per second, all publishers together"),
        OptionDescription("size", "SIZE", default: "\(plan.messageBytes)", "bytes per message"),
      ]
      if scenario == .fanout {
        options.append(
          OptionDescription(
            "pipeline", "COUNT", default: "\(plan.pipeline)", "without --rate: requests in flight per publisher"))
      }
      if scenario != .storm {
        options.append(
          OptionDescription("warmup", "TIME", default: plan.warmup.text, "time to publish before measuring"))
      }
    }
    if scenario == .storm {
      options.append(
        OptionDescription("after", "TIME", default: plan.stormAfter.text, "time until all subscribers disconnect"))
    }
    options.append(OptionDescription("duration", "TIME", default: plan.duration.text, "time to measure"))
    if scenario != .publish {
      options.append(
        OptionDescription("burst", "COUNT", default: "\(plan.burst)", "connections opened at the same time"))
    }
    return CommandDescription(
      name: "tidings-lab bench \(scenario.rawValue)", synopsis: "[OPTION…]", summary: summary(scenario),
      options: options + common,
      notes: ["The exit code is 1 if a message was lost, duplicated, out of order or refused."],
      examples: [
        "tidings-lab bench \(scenario.rawValue) --pin",
        "tidings-lab bench \(scenario.rawValue) --url http://127.0.0.1:8080 --server-pid $(pidof tidings) --json",
      ])
  }

  private static func transportHelp(_ scenario: BenchScenario) -> String {
    switch scenario {
    case .fanout:
      "the subscribers' transport: 'sse', 'ws', 'longpoll' or 'mqtt'; with 'mqtt', publishers use MQTT too, with QoS 1"
    case .idle: "the subscribers' transport: 'sse', 'ws', 'longpoll' or 'mqtt'"
    case .publish, .storm: "the subscribers' transport: 'sse', 'ws' or 'longpoll'"
    }
  }

  /// Returns the values that `--transport` accepts in a scenario.
  private static func transports(_ scenario: BenchScenario) -> [String] {
    switch scenario {
    case .fanout, .idle: BenchTransport.allCases.map(\.rawValue)
    case .publish: ["http", BenchTransport.mqtt.rawValue]
    // The generator's MQTT sessions are clean, so a subscriber that reconnects cannot resume. Its missed messages would
    // count as lost.
    case .storm: BenchTransport.allCases.filter { $0 != .mqtt }.map(\.rawValue)
    }
  }

  private static func summary(_ scenario: BenchScenario) -> String {
    switch scenario {
    case .fanout: "Measure delivery from publishers to subscribers, at full speed or at a fixed rate."
    case .publish: "Measure publishing without subscribers."
    case .idle: "Measure the memory that an idle subscriber needs."
    case .storm:
      "Measure a reconnect storm: all subscribers disconnect at the same time and resume with their cursors, while publishing continues."
    }
  }

  private static let overview = CommandDescription(
    name: "tidings-lab bench", synopsis: "SCENARIO [OPTION…]", summary: "Measure the performance of a node.",
    options: [], operands: 0...1,
    notes: BenchScenario.allCases.map { "\($0.rawValue): \(summary($0))" } + [
      "'tidings-lab bench SCENARIO --help' shows the options of a scenario."
    ])

  static func run(_ words: [String]) throws -> Int32 {
    guard let first = words.first, !["--help", "-h"].contains(first) else {
      Console.print(overview.helpText)
      return words.isEmpty ? ExitCode.usage : ExitCode.ok
    }
    guard let scenario = BenchScenario(rawValue: first) else {
      let names = BenchScenario.allCases.map(\.rawValue)
      let near = NearestName.of(first, among: names)
      throw UsageError(
        "unknown scenario '\(first)'",
        hint: near.map { "did you mean '\($0)'?" } ?? "choose one of \(names.joined(separator: ", "))")
    }
    let description = command(scenario)
    let arguments = try Arguments(reading: Array(words.dropFirst()), for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    return try measure(try plan(scenario, arguments), arguments)
  }

  private static func plan(_ scenario: BenchScenario, _ arguments: Arguments) throws(UsageError) -> BenchPlan {
    var seeds = SystemRandomNumberGenerator()
    var plan = BenchPlan(scenario, seed: seeds.next())
    if let value = try arguments.number("subs", in: BenchPlan.Bounds.subscribers) { plan.subscribers = value }
    if let value = try arguments.choice("transport", of: transports(scenario)) {
      plan.transport = BenchTransport(rawValue: value) ?? plan.transport
    }
    if let value = try arguments.choice("qos", of: BenchQoS.allCases.map { "\($0.rawValue)" }) {
      guard plan.transport == .mqtt else { throw UsageError("--qos needs --transport mqtt") }
      plan.qos = value == "1" ? .atLeastOnce : .atMostOnce
    }
    if let value = try arguments.number("topics", in: BenchPlan.Bounds.topics) { plan.topics = value }
    if let value = try arguments.number("pubs", in: BenchPlan.Bounds.publishers) { plan.publishers = value }
    if let value = try arguments.number("window", in: BenchPlan.Bounds.window) { plan.window = value }
    if let value = try arguments.number("pipeline", in: BenchPlan.Bounds.window) { plan.pipeline = value }
    if let value = try arguments.decimal("rate", in: BenchPlan.Bounds.rate) { plan.rate = value }
    if let value = try arguments.size("size", in: BenchPlan.Bounds.messageBytes) { plan.messageBytes = value }
    if let value = try arguments.duration("warmup", in: BenchPlan.Bounds.warmup) { plan.warmup = value }
    if let value = try arguments.duration("duration", in: BenchPlan.Bounds.duration) { plan.duration = value }
    if let value = try arguments.duration("after", in: BenchPlan.Bounds.warmup) { plan.stormAfter = value }
    if let value = try arguments.number("burst", in: BenchPlan.Bounds.burst) { plan.burst = value }
    if plan.topics > plan.subscribers, plan.subscribers > 0 {
      throw UsageError(
        "--topics \(plan.topics) is more than the number of subscribers",
        hint: "every topic needs one: use --subs \(plan.topics) or more"
      )
    }
    return plan
  }

  private static func measure(_ plan: BenchPlan, _ arguments: Arguments) throws -> Int32 {
    let wantsJSON = arguments.has("json")
    let progress: (String) -> Void = { if isatty(2) == 1 { Console.printNotice($0) } }
    let report: BenchReport
    if let url = arguments.text("url") {
      for name in ["durability", "event-loops", "pin"] where arguments.text(name) != nil {
        throw UsageError(
          "--\(name) and --url cannot be used together",
          hint: "--\(name) configures the node that is started without --url")
      }
      let address: ServerAddress
      do { address = try ServerAddress(url: url) } catch { throw UsageError("--url: \(error)") }
      let kind = kind(plan)
      guard address.kind == kind else {
        throw UsageError(
          "--url \(url) does not match --transport \(arguments.text("transport") ?? "sse")",
          hint: "write \(kind.rawValue)://\(address.text)")
      }
      guard address.isLoopback || arguments.has("yes") else {
        throw UsageError(
          "\(url) is on another machine, and a measurement puts it under heavy load",
          hint: "add --yes if you operate that node")
      }
      let process = try arguments.number("server-pid", in: 1...Int(Int32.max)).map { Int32($0) }
      report = try BenchRun.run(plan, at: address, serverProcess: process, progress: progress)
    } else {
      if arguments.text("server-pid") != nil {
        throw UsageError("--server-pid needs --url", hint: "without --url, the node that is started is always measured")
      }
      var options = ["--durability", try arguments.choice("durability", of: ["fsync", "memory"]) ?? "fsync"]
      if let loopCount = try arguments.number("event-loops", in: 1...256) {
        options += ["--event-loops", "\(loopCount)"]
      }
      progress("starting a node")
      let child = try ServerProcess.start(kind(plan), options: options, isPinned: arguments.has("pin"))
      defer { child.stop() }
      report = try BenchRun.run(plan, at: child.address, serverProcess: child.processID, progress: progress)
    }
    if wantsJSON { Console.print(report.json + "\n") } else { Console.print(table(report)) }
    for complaint in report.complaints { Console.printNotice("  \(complaint)") }
    return report.isSuccessful ? ExitCode.ok : ExitCode.failed
  }

  private static func kind(_ plan: BenchPlan) -> ServerAddress.Kind { plan.transport == .mqtt ? .mqtt : .http }

  private static func table(_ report: BenchReport) -> TerminalText {
    let width = report.table.map(\.name.count).max() ?? 0
    let lines = report.table.map { row in
      let padding = String(repeating: " ", count: width - row.name.count)
      return TerminalText(row.name, .dim) + TerminalText(lines: "\(padding)  \(row.value)\n")
    }
    return TerminalText(joining: lines)
  }
}
