import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Terminal

/// `tidings pub`: publishes one message, or one message per line of standard input.
enum PubCommand {
  static let description = CommandDescription(
    name: "tidings pub", synopsis: "[OPTION…] TOPIC [MESSAGE | -]",
    summary: "Publish one message, or one message per line of standard input.",
    options: [
      OptionDescription(
        "content-type", "TYPE", default: "JSON for a JSON object or array, else text",
        "content type; with a JSON type, the message must be valid JSON"),
      OptionDescription("type", "NAME", "event type"),
      OptionDescription("property", "NAME=VALUE", "a property of the message, such as traceparent; can be repeated"),
      OptionDescription("response-topic", "TOPIC", "where the receiver should publish its answer"),
      OptionDescription("correlation-data", "TEXT", "what the receiver should send with its answer"),
      OptionDescription(switch: "retain", "also make the message the topic's current value (retained message)"),
      OptionDescription(switch: "clear", "clear the topic's current value instead of publishing"),
      OptionDescription(
        switch: "close",
        "close the topic after the message, or after the last line: subscribers are told, and later messages are refused"
      ), OptionDescription(switch: "unstored", "do not store the message; only current subscribers receive it"),
      OptionDescription("ttl", "TIME", "time to live"),
      OptionDescription(
        "key", "KEY", "idempotency key: the message is published only once, even if you repeat the command"),
      OptionDescription("if-match", "OFFSET", "publish only if the topic's newest message has this offset"),
      OptionDescription(
        "ack", "KIND", default: "committed", "'committed': wait until the message is on disk; 'none': do not wait"),
      OptionDescription(
        switch: "events",
        "each line of standard input is an event with its own topic, as 'tidings export' and 'tidings sub --json' print them"
      ),
    ] + NodeConnection.options,
    operands: 0...2,
    notes: [
      "Without MESSAGE, the whole standard input is one message. It must not be empty; to publish an empty message, write ''. With '-', each line "
        + "is one message. With --close and without MESSAGE, text is published while it arrives, in pieces of any length. If the connection fails, "
        + "the command retries, and nothing is lost or duplicated."
    ],
    examples: [
      "tidings pub orders/42 '{\"state\":\"paid\"}'",
      "seq 1000 | tidings pub numbers -",
      "make 2>&1 | tidings pub builds/42 - --close", "model | tidings pub runs/42 --close",
    ])

  private static let contentTypeHint =
    "add --content-type application/json to refuse invalid JSON, or --content-type text/plain if you mean text"

  static func run(_ arguments: Arguments) throws -> Int32 {
    if arguments.has("events") { return try publishEvents(arguments) }
    guard !arguments.operands.isEmpty else {
      throw UsageError("TOPIC is missing", hint: "usage: \(description.name) \(description.synopsis)")
    }
    let options = try publishOptions(arguments)
    let client = try NodeConnection.client(arguments)
    if arguments.has("clear") {
      guard arguments.operands.count == 1 else {
        throw UsageError("--clear takes no message", hint: "leave out the message, or --clear")
      }
      try show(Publisher(client: client).clear(options), as: nil, arguments)
      return ExitCode.ok
    }
    if arguments.operands.count == 2, arguments.operands[1] == "-" {
      return try publishInput(client, options, arguments)
    }
    let isOneMessage = options.isJSON || options.idempotencyKey != nil || options.ifMatch != nil
    if arguments.operands.count == 1, options.closesTopic, !isOneMessage, isatty(0) == 0 {
      return try publishInput(client, options, arguments, dividesLines: false)
    }
    let message = try readMessage(arguments)
    let contentType = options.contentType(of: message.bytes)
    do throws(TextParseError) {
      if !message.isEmpty || !options.closesTopic { try options.check(message.bytes) }
    } catch {
      throw UsageError(
        "--content-type \(contentType): the message is \(error)",
        hint: "correct the message, or leave out --content-type")
    }
    try show(Publisher(client: client).publish(message, options), as: message.isEmpty ? nil : contentType, arguments)
    if options.contentType == nil, contentType != PublishOptions.json, PublishOptions.looksLikeJSON(message.bytes) {
      Console.show(warning: "the message is not valid JSON, so it was published as text", hint: contentTypeHint)
    }
    return ExitCode.ok
  }

  private static func publishOptions(_ arguments: Arguments) throws -> PublishOptions {
    let topic = arguments.operands[0]
    do throws(TopicError) {
      _ = try Topic(topic)
    } catch {
      throw UsageError("'\(topic)': \(error)")
    }
    var options = PublishOptions(topic: topic)
    options.contentType = try header("content-type", arguments)
    options.eventType = try header("type", arguments)
    options.idempotencyKey = try header("key", arguments)
    options.ifMatch = try header("if-match", arguments)
    options.responseTopic = try header("response-topic", arguments)
    options.correlationData = try header("correlation-data", arguments)
    for text in arguments.texts("property") {
      guard let equals = text.firstIndex(of: "=") else {
        throw UsageError("--property has no value", hint: "write it as NAME=VALUE")
      }
      options.properties.append((String(text[..<equals]), String(text[equals...].dropFirst())))
    }
    // This only reports errors early. The node gets the text as it was written.
    if try arguments.duration("ttl", in: .milliseconds(1)...TimeSpan(nanoseconds: Int64.max)) != nil {
      options.timeToLive = arguments.text("ttl")
    }
    options.retain = arguments.has("retain")
    options.isStored = !arguments.has("unstored")
    options.closesTopic = arguments.has("close")
    options.waitsForCommit = try arguments.choice("ack", of: ["committed", "none"]) != "none"
    return options
  }

  /// Returns the value of an option that is sent as a header. Headers cannot contain control characters.
  private static func header(_ name: String, _ arguments: Arguments) throws(UsageError) -> String? {
    guard let text = arguments.text(name) else { return nil }
    guard !text.isEmpty, text.unicodeScalars.allSatisfy({ $0.value >= 0x20 && $0.value != 0x7f }) else {
      throw UsageError("--\(name) is empty or contains control characters")
    }
    return text
  }

  private static func readMessage(_ arguments: Arguments) throws -> Bytes {
    if arguments.operands.count == 2 { return Bytes(arguments.operands[1]) }
    if arguments.has("close"), isatty(0) != 0 { return Bytes() }
    guard isatty(0) == 0 else {
      throw UsageError("there is no message", hint: "write it after the topic, or pipe it to standard input")
    }
    do {
      let message = try FileReader.read(descriptor: 0, atMost: LinePublisher.maximumLineSize)
      // Empty input usually means that a command in the pipe has failed.
      guard !message.isEmpty || arguments.has("close") else {
        throw UsageError("there is no message: standard input is empty", hint: "to publish an empty message, write ''")
      }
      return message
    } catch let error as FileReadError {
      throw ClientError.input(reason: error.reason)
    }
  }

  /// Publishes each line as an event. An event contains what `--content-type`, `--type` and the other options set for plain
  /// messages.
  private static func publishEvents(_ arguments: Arguments) throws -> Int32 {
    guard arguments.operands.isEmpty || arguments.operands == ["-"] else {
      throw UsageError("--events takes no topic", hint: "each event has its own topic: tidings pub --events <FILE")
    }
    let names = [
      "content-type", "type", "property", "response-topic", "correlation-data", "retain", "clear", "close", "unstored",
      "ttl",
      "key", "if-match",
    ]
    for name in names where arguments.text(name) != nil {
      throw UsageError("--\(name) and --events cannot be used together", hint: "set this in each event instead")
    }
    var options = PublishOptions(topic: "")
    options.linesAreEvents = true
    options.waitsForCommit = try arguments.choice("ack", of: ["committed", "none"]) != "none"
    return try publishInput(try NodeConnection.client(arguments), options, arguments)
  }

  private static func publishInput(
    _ client: HTTPClient, _ options: PublishOptions, _ arguments: Arguments, dividesLines: Bool = true
  ) throws -> Int32 {
    for name in ["key", "if-match"] where arguments.text(name) != nil {
      throw UsageError(
        "--\(name) applies to one message, but '-' publishes one message per line", hint: "leave out --\(name)")
    }
    var generator = SystemRandomNumberGenerator()
    let prefix = String(generator.next() as UInt64, radix: 36)
    let publisher = LinePublisher(
      client: client, options: options, keyPrefix: prefix, dividesLines: dividesLines, seed: generator.next()
    ) { failure in
      Console.printNotice("tidings: \(dividesLines ? "line" : "piece") \(failure.line): \(failure.reason)")
    }
    publisher.onJSONSentAsText = { line in
      if dividesLines {
        Console.show(warning: "line \(line) is not valid JSON, so it is published as text", hint: contentTypeHint)
      } else {
        Console.show(
          warning: "the input looks like JSON, but --close publishes it as text while it arrives",
          hint: "add --content-type application/json to publish it as one JSON message")
      }
    }
    let summary = try publisher.run()
    if options.closesTopic, summary.failed == 0 {
      var last = options
      last.retain = false
      last.idempotencyKey = "\(prefix)-close"
      _ = try Publisher(client: client).publish(Bytes(), last)
    }
    if arguments.has("json") {
      let counts = Bytes.object { json in
        json.member("published", summary.published)
        json.member("failed", summary.failed)
      }
      Console.print(counts.text + "\n")
    } else if Console.isTerminal {
      Console.print("\(summary.published) published, \(summary.failed) failed\n")
    }
    return summary.failed == 0 ? ExitCode.ok : ExitCode.failed
  }

  private static func show(_ response: ClientResponse, as contentType: String?, _ arguments: Arguments) throws {
    if arguments.has("json") {
      Console.print(response.body.text + (response.body.text.hasSuffix("\n") ? "" : "\n"))
    } else if Console.isTerminal, !response.body.isEmpty {
      let document = try JSONValue(parsing: response.body.bytes)
      let published = contentType.map { "published as \($0.prefix { $0 != ";" })" } ?? "published"
      let what = document["duplicate"]?.boolean == true ? "already published" : published
      if let cursor = document["cursor"]?.string {
        Console.print(TerminalText("\(what): \(cursor)", .dim) + .lineBreak)
      }
    }
  }
}
