import Client
import Core
import Node
import Terminal

/// `tidings consumers`: lists, shows, resets and deletes consumers.
enum ConsumersCommand {
  private enum Action: String, CaseIterable {
    case list
    case show
    case reset
    case delete
  }

  private static let description = CommandDescription(
    name: "tidings consumers", synopsis: "[OPTION…] [list | show NAME | reset NAME | delete NAME]",
    summary: "Manage consumers. A consumer is a named cursor that the cluster stores.",
    options: [
      OptionDescription("since", "WHERE", "with reset: continue at 'latest', 'earliest', a time ago (5m) or a time (2026-01-31T12:00:00Z)"),
      OptionDescription("cursor", "CURSOR", "with reset: continue after this cursor"),
      OptionDescription("owner", "OWNER", "the consumers of this owner, for example user:ann"),
      OptionDescription(switch: "json", "print the node's response"),
    ] + NodeConnection.options,
    operands: 0...2,
    examples: ["tidings consumers", "tidings consumers reset billing --since 24h", "tidings consumers delete billing"])

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    let actionName = arguments.operands.first ?? Action.list.rawValue
    guard let action = Action(rawValue: actionName) else {
      let names = Action.allCases.map(\.rawValue)
      let near = NearestName.of(actionName, among: names)
      throw UsageError(
        "unknown action '\(actionName)'",
        hint: near.map { "did you mean '\($0)'?" } ?? "choose one of \(names.joined(separator: ", "))")
    }
    let name = arguments.operands.count > 1 ? arguments.operands[1] : nil
    guard (name == nil) == (action == .list) else {
      throw UsageError(
        action == .list ? "'list' takes no name" : "'\(actionName)' needs the name of a consumer",
        hint: "usage: \(description.name) \(description.synopsis)")
    }
    for option in ["since", "cursor"] where arguments.text(option) != nil && action != .reset {
      throw UsageError("--\(option) can only be used with 'reset'", hint: "leave it out")
    }
    let target = action == .reset ? try resetTarget(arguments) : nil
    let commands = ConsumerClient(client: try NodeConnection.client(arguments), owner: arguments.text("owner"))
    switch (action, name) {
    case (.show, let name?): try show(commands.fetch(name), arguments, ConsumerClient.details)
    case (.reset, let name?):
      guard let target else { preconditionFailure("a reset has a target") }
      let response = try commands.reset(name, to: target)
      if arguments.has("json") { try show(response, arguments) { _ in "" } } else { Console.printNotice("'\(name)' was moved") }
    case (.delete, let name?):
      try commands.delete(name)
      Console.printNotice("'\(name)' was deleted")
    default: try OwnedCommand.printList(of: "consumers", arguments, commands.forEachPage)
    }
    return ExitCode.ok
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

  private static func show(_ response: ClientResponse, _ arguments: Arguments, _ text: (ClientResponse) throws -> String) throws {
    if arguments.has("json") {
      Console.print(response.body.text + (response.body.text.hasSuffix("\n") ? "" : "\n"))
    } else {
      Console.print(try text(response))
    }
  }
}
