import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
import Terminal

/// `tidings webhooks`: manages webhooks, which post messages to a URL.
enum WebhooksCommand {
  static var command: Command {
    let options = [
      OptionDescription("header", "'NAME: VALUE'", "send this header; can be repeated, and replaces all earlier ones"),
      OptionDescription(
        "format", "FORMAT", default: "standard", "'standard' for events, 'data' for their data alone, or 'pusher'"),
      OptionDescription("batch", "COUNT", default: "1", "maximum number of messages per request, one per line"),
      OptionDescription(
        "attempts", "COUNT", default: "10",
        "move a message to the dead-letter queue after this many refusals; 0 retries forever"),
      ConsumersCommand.since, ConsumersCommand.cursor,
    ]
    let changes = [
      OptionDescription("to", "URL", "post to this URL"),
      OptionDescription("topic", "FILTER", "post these topics instead; can be repeated"),
      OptionDescription(switch: "new-secret", "replace the secret, and print it"),
    ]
    return Command(
      "webhooks", "post messages to URLs",
      about: "Manage webhooks. A webhook posts the messages of its filters to a URL, each topic in order.",
      actions: [
        Action("list", options: PagedListing.options) { arguments, _ in
          let columns: [PagedListing.Column] = [
            .init("name"), .init("state"), .init("lagSeconds", as: "lag") { ValueText.duration($0?.integer) },
            .init("delivered"), .init("givenUp", as: "given up"), .init("node"),
            .init("url"), .init("topics"), .init("lastError", as: "last error", lastError),
          ]
          return try PagedListing(path: "/v1/webhooks", noun: "webhooks", columns: columns).print(arguments)
        },
        Action("show", "NAME") { try Output.details(NodeConnection.client($0).send(.get, path($1[0])), $0) },
        Action("add", "NAME URL FILTER…", options: options) {
          try write(.post, $1[0], url: $1[1], filters: Array($1[2...]), $0)
        },
        Action("change", "NAME", options: changes + options) {
          try write(.put, $1[0], url: $0.text("to"), filters: $0.texts("topic"), $0)
        },
        Action(
          "release", "[NAME…]", options: [OptionDescription(switch: "all", "release every held webhook")], run: release),
        Action("skip", "NAME") { arguments, words in
          let response = try NodeConnection.client(arguments).send(.post, path(words[0]) + "/skip")
          return Output.done(
            "'\(words[0])' tries its failing message once more, and then moves it to the dead-letter queue", arguments,
            json: response.body)
        },
        Action("delete", "NAME") {
          try Output.deleted($1[0], NodeConnection.client($0).send(.delete, path($1[0])), $0)
        },
      ],
      notes: [
        "'add' prints the secret with which the posts are signed. You cannot see it again. After 'change', also without options, a failing webhook "
          + "tries again at once. 'tidings dead-letters' lists the dead-letter queue.",
        "A webhook that was restored with --hold-webhooks posts nothing until you release it.",
      ],
      examples: [
        "tidings webhooks add billing https://billing.example/hook 'orders/#'",
        "tidings webhooks change billing --since 1h",
      ])
  }

  private static func path(_ name: String) -> String { RequestTarget.path("/v1/webhooks", name) }

  private static func lastError(_ error: JSONValue?) -> String {
    let topic = error?["topic"]?.string.map { ", \($0)" } ?? ""
    return error?["reason"]?.string.map { "\(PagedListing.relativeTime(error?["time"]))\(topic): \($0)" }
      ?? ""
  }

  private static func release(_ arguments: Arguments, _ given: [String]) throws -> Int32 {
    guard arguments.has("all") == given.isEmpty else {
      throw UsageError("'release' needs either names or --all", hint: "the list of webhooks shows which are held")
    }
    let client = try NodeConnection.client(arguments)
    var names = given
    if names.isEmpty {
      // One page has room for all webhooks of a cluster.
      let all = try client.send(.get, "/v1/webhooks?limit=1000").document()["items"]?.array ?? []
      names = all.filter { $0["state"]?.string == "held" }.compactMap { $0["name"]?.string }
      if names.isEmpty { Console.printNotice("no webhook is held") }
    }
    for name in names {
      let response = try client.send(.put, path(name), json: Bytes.object { $0.member("release", true) })
      _ = Output.done("'\(name)' was released", arguments, json: response.body)
    }
    return ExitCode.ok
  }

  private static func write(
    _ method: HTTPMethod, _ name: String, url: String?, filters: [String], _ arguments: Arguments
  ) throws -> Int32 {
    let headers = try arguments.texts("header").filter { !$0.isEmpty }.map { text throws(UsageError) in
      guard let colon = text.firstIndex(of: ":") else {
        throw UsageError("a --header has no colon", hint: "write it like --header 'Authorization: Token abc'")
      }
      return (name: String(text[..<colon]), value: String(text[colon...].dropFirst().drop { $0 == " " }))
    }
    let batch = try arguments.number("batch", in: 1...Int.max)
    let attempts = try arguments.number("attempts", in: 0...Int.max)
    let body = Bytes.object { json in
      if !arguments.texts("header").isEmpty {
        json.object("headers") { for header in headers { $0.member(named: header.name, header.value) } }
      }
      if let batch { json.member("batch", batch) }
      if let attempts { json.member("attempts", attempts) }
      if let format = arguments.text("format") { json.member("format", format) }
      if let url { json.member("url", url) }
      if !filters.isEmpty { json.array("topics") { for filter in filters { $0.member(nil, filter) } } }
      json.members("since", "cursor", from: arguments)
      if arguments.has("new-secret") { json.member("newSecret", true) }
    }
    let response = try NodeConnection.client(arguments).send(method, path(name), json: body)
    Output.done("'\(name)' was \(method == .post ? "created" : "changed")", arguments, json: response.body)
    if !arguments.has("json"), let secret = try response.document()["secret"]?.string {
      Console.print(line: secret)
    }
    return ExitCode.ok
  }
}
