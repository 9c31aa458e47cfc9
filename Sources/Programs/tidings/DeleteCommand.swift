import Client
import Node
import Terminal

/// `tidings delete`: deletes all messages and current values of topics.
enum DeleteCommand {
  private static let description = CommandDescription(
    name: "tidings delete", synopsis: "[OPTION…] FILTER…",
    summary: "Delete all messages and current values of the topics that match, for example those of a person.",
    options: [OptionDescription(switch: "dry-run", "only print the topics")] + NodeConnection.options,
    operands: 0...1000,
    notes: ["You cannot undo this. New messages can be published on the topics immediately."],
    examples: ["tidings delete 'users/42/#' --dry-run", "tidings delete 'users/42/#'"])

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    guard !arguments.operands.isEmpty else {
      throw UsageError("FILTER is missing", hint: "usage: \(description.name) \(description.synopsis)")
    }
    let deletion = TopicDeletion(client: try NodeConnection.client(arguments))
    let topics = try deletion.topics(matching: arguments.operands)
    if arguments.has("dry-run") {
      for topic in topics { Console.print(topic + "\n") }
      return ExitCode.ok
    }
    var count = 0
    for topic in topics { if try deletion.delete(topic) { count += 1 } }
    Console.printNotice("\(count) topic\(count == 1 ? "" : "s") deleted")
    return ExitCode.ok
  }
}
