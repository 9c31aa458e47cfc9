import Client
import Core
import Node
import Terminal

/// `tidings owned`: lists and removes what clients have created.
enum OwnedCommand {
  private static let description = CommandDescription(
    name: "tidings owned", synopsis: "[OPTION…] KIND [NAME]",
    summary: "List or remove what clients have created. KIND is consumers, sessions, shared-subscriptions or keys.",
    options: [
      OptionDescription("owner", "OWNER", "only the things of this owner, for example user:ann or anonymous"),
      OptionDescription(switch: "remove", "remove them; with access control, this needs --owner"),
      OptionDescription(switch: "json", "print the node's responses, one page per line"),
    ] + NodeConnection.options,
    operands: 1...2,
    examples: ["tidings owned sessions", "tidings owned sessions --owner anonymous --remove", "tidings owned keys invoice-7 --owner user:ann"])

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    let kind = arguments.operands[0]
    let client = OwnedClient(
      client: try NodeConnection.client(arguments), kind: kind, owner: arguments.text("owner"), name: arguments.operands.dropFirst().first)
    if arguments.has("remove") {
      Console.printNotice("removed: \(try client.remove())")
    } else {
      try printList(of: kind, arguments, client.forEachPage)
    }
    return ExitCode.ok
  }

  /// Prints one table for all pages, or each page as JSON.
  static func printList(of kind: String, _ arguments: Arguments, _ forEachPage: ((ClientResponse) throws -> Void) throws -> Void) throws {
    if arguments.has("json") { return try forEachPage { Console.print($0.body.text + "\n") } }
    var pages: [ClientResponse] = []
    try forEachPage { pages.append($0) }
    Console.print(try ConsumerClient.table(of: pages, kind: kind))
  }
}
