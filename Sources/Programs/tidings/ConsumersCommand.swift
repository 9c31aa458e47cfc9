import Client
import Core
import JSON
import Node

/// `tidings consumers`: lists, shows, resets and deletes consumers.
enum ConsumersCommand {
  private static let owner = OptionDescription("owner", "OWNER", "those of this owner, for example user:ann")
  private static let since = OptionDescription("since", "WHERE", "continue at 'latest', 'earliest', a time ago (5m) or a time (2026-01-31T12:00:00Z)")

  static var command: Command {
    Command(
      "consumers", "list, show, reset and delete consumers", about: "Manage consumers. A consumer is a named cursor that the cluster stores.",
      actions: [
        Action("list", options: [Listing.limit]) { arguments, _ in
          try Listing(path: "/v1/consumers", noun: "consumers").print(arguments, [("owner", arguments.text("owner"))])
        },
        Action("show", "NAME") { try Output.details(consumer($1[0], $0).fetch(), $0) },
        Action("reset", "NAME", options: [since, OptionDescription("cursor", "CURSOR", "continue after this cursor")]) { arguments, names in
          let target = try resetTarget(arguments)
          return Output.done("'\(names[0])' was moved", arguments, json: try consumer(names[0], arguments).reset(to: target).body)
        },
        Action("delete", "NAME") { arguments, names in
          try consumer(names[0], arguments).delete()
          return Output.done("'\(names[0])' was deleted", arguments) { $0.member("deleted", names[0]) }
        },
      ], options: [owner] + NodeConnection.options,
      examples: ["tidings consumers", "tidings consumers reset billing --since 24h", "tidings consumers delete billing"])
  }

  private static func consumer(_ name: String, _ arguments: Arguments) throws -> ConsumerClient {
    ConsumerClient(client: try NodeConnection.client(arguments), name: name, owner: arguments.text("owner"))
  }

  private static func resetTarget(_ arguments: Arguments) throws(UsageError) -> ConsumerClient.ResetTarget {
    switch (arguments.text("cursor"), arguments.text("since")) {
    case (let cursor?, nil): return .cursor(cursor)
    case (nil, let since?):
      _ = try SinceOption.parse(since, option: "--since")
      return .since(since)
    case (nil, nil): throw UsageError("'reset' needs a position", hint: "add --since WHERE or --cursor CURSOR")
    default: throw UsageError("--since and --cursor cannot be used together", hint: "leave out one of them")
    }
  }
}
