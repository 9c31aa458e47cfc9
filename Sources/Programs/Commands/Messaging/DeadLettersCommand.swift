import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
import Terminal

/// `tidings dead-letters`: the dead-letter queue of webhooks and consumer groups.
enum DeadLettersCommand {
  static var command: Command {
    Command(
      "dead-letters", "list, resend and discard messages in the dead-letter queue",
      about:
        "Manage the dead-letter queue: messages that a webhook or a consumer group could not process, newest first.",
      actions: [
        Action("list", options: [PagedListing.limit]) { arguments, _ in
          let details = ["webhook", "group", "topic", "attempts", "reason"].map { name in
            PagedListing.Column("properties", as: name) { ValueText.plain($0?["failed-" + name]) }
          }
          let columns = [.init("position"), .init("time", as: "given up", PagedListing.relativeTime)] + details
          return try PagedListing(path: "/v1/history", noun: "dead letters", columns: columns, shape: .history)
            .print(arguments, [("topic", "$tidings/failures")])
        },
        Action(
          "resend", "POSITION…", options: [OptionDescription("data", "DATA", "post this instead of the message's data")]
        ) { try send(.post, $1, "sent again", $0) },
        Action("discard", "POSITION…") { try send(.delete, $1, "discarded", $0) },
      ],
      notes: [
        "'resend' and 'discard' stop at the first message that fails. With --json, the list includes each message's data."
      ],
      examples: ["tidings dead-letters", "tidings dead-letters resend 0.1042 --data '{\"celsius\":21}'"])
  }

  private static func send(_ method: HTTPMethod, _ positions: [String], _ result: String, _ arguments: Arguments) throws
    -> Int32
  {
    let client = try NodeConnection.client(arguments)
    for position in positions {
      let data = method == .post ? arguments.text("data").map { Bytes($0) } : nil
      try client.send(method, RequestTarget.path("/v1/dead-letters", position), json: data)
      _ = Output.done("\(position) was \(result)", arguments) { $0.member("position", position) }
    }
    return ExitCode.ok
  }
}
