import OutgoingHTTP
import Configuration
import Core
import Glibc
import HTTP
import JSON
import Terminal

/// `tidings refusals` and `tidings trace`: why a client was refused, and what it does.
enum RefusalsCommand {
  static var refusals: Command {
    let description = CommandDescription(
      name: "tidings refusals", synopsis: "[OPTION…]",
      summary: "List what the cluster has refused recently, and why. The newest refusal comes first.",
      options: PagedListing.options + [
        OptionDescription("reason", "REASON", "only this reason, for example tls, credentials, forbidden or limit")
      ]
        + NodeConnection.options,
      examples: ["tidings refusals --search sensor-7", "tidings refusals --reason tls"])
    return Command(description, "", "list what was refused, and why") { arguments in
      let columns = ["time", "count", "reason", "client", "user", "address", "transport", "topic", "node", "detail"].map
      { PagedListing.Column($0) }
      return try PagedListing(path: "/v1/refusals", noun: "refusals", columns: columns).print(
        arguments, arguments.query("reason"))
    }
  }

  static var trace: Command {
    let description = CommandDescription(
      name: "tidings trace", synopsis: "[OPTION…]",
      summary: "Print what happens to one client or topic on all nodes, for some minutes.",
      options: [
        OptionDescription("client", "CLIENT", "the client with this identifier"),
        OptionDescription("of", "USER", "the clients of this user"),
        OptionDescription("address", "IP", "the clients at this address"),
        OptionDescription("topic", "FILTER", "the topics that match"),
        OptionDescription("for", "TIME", default: "5m", "how long the trace runs, unless you interrupt it"),
      ] + NodeConnection.options,
      notes: ["Give at least one of --client, --of, --address and --topic. An event must match all that you give."],
      examples: ["tidings trace --client sensor-7", "tidings trace --topic 'orders/#' --for 30s --json"])
    return Command(description, "--client CLIENT", "print what happens to one client or topic", runTrace)
  }

  private static func runTrace(_ arguments: Arguments) throws -> Int32 {
    let subject = arguments.query("client", "address", "topic") + [("user", arguments.text("of"))]
    guard subject.contains(where: { $0.value != nil }) else {
      throw UsageError(
        "there is nothing to trace", hint: "add --client CLIENT, --of USER, --address IP or --topic FILTER")
    }
    let client = try NodeConnection.client(arguments)
    // Catch signals, so that the command can delete its trace before it exits. The cluster runs only a few at a time.
    var signals = sigset_t()
    for number in [SIGINT, SIGTERM, SIGHUP, SIGPIPE] { sigaddset(&signals, number) }
    sigprocmask(SIG_BLOCK, &signals, nil)
    let trace = try client.send(.post, "/v1/traces", subject + arguments.query("for")).document()
    guard let id = trace["id"]?.string else { throw ClientError.malformedResponse("it does not name the trace") }
    Console.printNotice("tracing until \(ValueText.plain(trace["until"]))")
    let path = RequestTarget.path("/v1/traces", id)
    let missing = Result {
      try follow(path, client, arguments) { pause in
        var timeout = timespec(tv_sec: 0, tv_nsec: Int(pause.nanoseconds))
        return sigtimedwait(&signals, nil, &timeout) <= 0
      }
    }
    let deletion = Result { try client.send(.delete, path) }
    let code = Output.exitCode(missing: Set(try trace.missing + missing.get()).sorted())
    _ = try deletion.get()
    return code
  }

  private static let pollInterval = TimeSpan.milliseconds(500)

  /// Prints events until the trace ends or `wait` returns false. Returns the nodes that did not always answer.
  private static func follow(_ path: String, _ client: HTTPClient, _ arguments: Arguments, wait: (TimeSpan) -> Bool)
    throws -> Set<String>
  {
    var cursor = String?.none
    var dropped = 0
    var missing = Set<String>()
    while true {
      let response = try client.send(.get, path, [("after", cursor)])
      let page = try response.document()
      for event in page["items"]?.array ?? [] {
        guard arguments.has("json") ? Output.print(json: response.body.slice(event.range)) : Console.print(line(event))
        else { return missing }
      }
      if let count = page["dropped"]?.integer, count > dropped {
        Console.printNotice(
          "the nodes have dropped \(ValueText.counted(count, "event")) of this trace; some may be missing here")
        dropped = count
      }
      missing.formUnion(page.missing)
      cursor = page["cursor"]?.string
      let hasMore = page["next"]?.string != nil
      guard hasMore || page["running"]?.boolean == true, wait(hasMore ? .zero : pollInterval) else { return missing }
    }
  }

  private static func line(_ event: JSONValue) -> TerminalText {
    let fields = (event.object?.members ?? []).filter { $0.name != "time" && $0.name != "event" }
    let rest = fields.map {
      TerminalText(" ") + TerminalText($0.name + "=", .dim) + TerminalText(ValueText.plain($0.value))
    }
    let time = TerminalText(ValueText.plain(event["time"]) + " ")
    let kind = TerminalText(ValueText.plain(event["event"]), .bold)
    return time + kind + TerminalText(joining: rest) + .lineBreak
  }
}
