import OutgoingHTTP
import Configuration
import Core
import Terminal

/// `tidings sub`: subscribes to topics and prints the messages. It reconnects automatically.
enum SubCommand {
  private static let maximumFilters = 256
  private static let startOptions = ["since", "last", "cursor", "consumer"]

  static let description = CommandDescription(
    name: "tidings sub", synopsis: "[OPTION…] FILTER…", summary: "Subscribe to topics and print their messages.",
    options: [
      OptionDescription(
        "since", "WHERE", default: "latest",
        "start at 'latest', 'earliest', a time ago (5m) or a time (2026-01-31T12:00:00Z)"),
      OptionDescription("last", "COUNT", "start with the last COUNT messages of each topic"),
      OptionDescription("cursor", "CURSOR", "start after this cursor"),
      OptionDescription(
        "cursor-file", "FILE",
        "start after the cursor in this file, if the file exists, and keep the file up to date; a restarted command misses no message"
      ),
      OptionDescription(
        "consumer", "NAME",
        "subscribe as this consumer, whose cursor the cluster stores; a new consumer starts at --since"),
      OptionDescription(switch: "retained", "start with the current value (retained message) of each topic"),
      OptionDescription(switch: "newest", "while behind, receive only the newest message of each topic"),
      OptionDescription("count", "COUNT", letter: "n", "stop after this number of messages"),
      OptionDescription(switch: "verbose", letter: "v", "print the topic before each message"),
    ] + NodeConnection.options,
    operands: 1...maximumFilters,
    notes: [
      "In a filter, '+' matches one topic level, and '#' at the end matches all remaining levels. In most shells, put '#' in quotes."
    ],
    examples: [
      "tidings sub -v 'orders/#'", "tidings sub 'orders/#' --since earliest --json",
      "tidings sub numbers --cursor-file ~/.numbers-cursor",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    for filter in arguments.operands {
      do throws(TopicError) {
        _ = try Filter(filter)
      } catch {
        throw UsageError("'\(filter)': \(error)")
      }
      // The wildcards of other brokers are valid in a topic, so such a subscription would wait in silence.
      if filter.contains("*") || filter.hasSuffix(">") {
        Console.printNotice(
          "tidings: '*' and '>' are no wildcards in '\(filter)': use '+' for one level, or '#' for all remaining levels"
        )
      }
    }
    var request = EventsQuery(
      filters: arguments.operands, start: try start(arguments), retained: arguments.has("retained"))
    request.wantsNewest = arguments.has("newest")
    let style: EventPrinter.Style =
      arguments.has("json") ? .json : arguments.has("verbose") ? .topicAndPayload : .payload
    let destination: EventPrinter.Destination =
      Console.isTerminal ? .terminal(hasColour: Console.colourOnOutput) : .program
    let printer = EventPrinter(style: style, for: destination) {
      Console.printNotice("tidings: \($0)")
    }
    var generator = SystemRandomNumberGenerator()
    let node = try NodeConnection(arguments)
    let subscriber = ResumingSubscriber(
      server: node.server, credentials: node.credentials, request: request,
      cursorFile: arguments.text("cursor-file").map { CursorFile(path: $0) },
      limit: try arguments.number("count", in: 1...Int.max), sink: printer,
      seed: generator.next())
    try subscriber.run()
    return ExitCode.ok
  }

  private static func start(_ arguments: Arguments) throws(UsageError) -> EventsQuery.Start {
    if let name = arguments.text("consumer"), let since = arguments.text("since"),
      !["last", "cursor"].contains(where: { arguments.text($0) != nil })
    {
      _ = try SinceOption.parse(since, option: "--since")
      guard arguments.text("cursor-file") == nil else {
        throw UsageError("--consumer and --cursor-file cannot be used together", hint: "leave out one of them")
      }
      return .consumer(name, since: since)
    }
    let givenOptions = startOptions.filter { arguments.text($0) != nil }
    if givenOptions.count > 1 {
      throw UsageError(
        "--\(givenOptions[0]) and --\(givenOptions[1]) cannot be used together", hint: "leave out one of them")
    }
    if givenOptions == ["consumer"], arguments.text("cursor-file") != nil {
      throw UsageError("--consumer and --cursor-file cannot be used together", hint: "leave out one of them")
    }
    if let count = try arguments.number("last", in: 1...1_000_000) { return .last(count) }
    if let name = arguments.text("consumer") { return .consumer(name, since: nil) }
    if let cursor = arguments.text("cursor") {
      do throws(CursorError) {
        _ = try Cursor(parsing: cursor)
      } catch {
        throw UsageError("--cursor: \(error)")
      }
      return .cursor(cursor)
    }
    return try SinceOption.parse(arguments.text("since") ?? "latest", option: "--since")
  }
}

/// Parses the value of `--since`.
enum SinceOption {
  static func parse(_ text: String, option: String) throws(UsageError) -> EventsQuery.Start {
    switch text {
    case "latest": return .latest
    case "earliest": return .earliest
    default:
      if WallTime(timestamp: text) != nil { return .since(text) }
      do throws(TextParseError) {
        _ = try TimeSpan(reading: text)
      } catch {
        throw UsageError(
          "\(option) cannot be '\(text)'",
          hint: "use 'latest', 'earliest', a time ago (5m, 24h) or a time (2026-01-31T12:00:00Z)")
      }
      return .since(text)
    }
  }
}
