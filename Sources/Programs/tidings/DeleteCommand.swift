import Client
import Configuration
import Core
import JSON
import Terminal

/// `tidings delete`: deletes all messages and current values of topics.
enum DeleteCommand {
  static let description = CommandDescription(
    name: "tidings delete", synopsis: "[OPTION…] FILTER…",
    summary: "Delete all messages and current values of the topics that match, for example those of a person.",
    options: [
      OptionDescription(switch: "dry-run", "only print the topics"),
      OptionDescription(switch: "yes", letter: "y", "do not ask"),
    ]
      + NodeConnection.options,
    operands: 0...1000,
    notes: [
      "You cannot undo this, so on a terminal the command asks first. New messages can be published on the topics immediately."
    ], examples: ["tidings delete 'users/42/#' --dry-run", "tidings delete 'users/42/#'"])

  /// How many topics the question names.
  private static let namedTopics = 10

  static func run(_ arguments: Arguments) throws -> Int32 {
    guard !arguments.operands.isEmpty else {
      throw UsageError("FILTER is missing", hint: "usage: \(description.name) \(description.synopsis)")
    }
    let deletion = TopicDeletion(client: try NodeConnection.client(arguments))
    let topics = try deletion.topics(matching: arguments.operands)
    if arguments.has("dry-run") {
      for topic in topics { Output.result(topic.printable() + "\n", arguments) { $0.member("topic", topic) } }
      return ExitCode.ok
    }
    if Console.isInteractive, !arguments.has("yes"), !topics.isEmpty {
      let size = try deletion.size(of: arguments.operands).map {
        "up to \(ValueText.counted($0.messages, "message")) (\(ByteSize.rounded($0.bytes)))"
      }
      for topic in topics.prefix(namedTopics) { Console.printNotice("  " + topic.printable()) }
      if topics.count > namedTopics { Console.printNotice("  and \(topics.count - namedTopics) more") }
      guard
        Console.confirm(
          "Delete \(ValueText.counted(topics.count, "topic")) with \(size ?? "all their messages")? You cannot undo this."
        )
      else {
        Console.printNotice("nothing was deleted")
        return ExitCode.failed
      }
    }
    var count = 0
    for topic in topics { if try deletion.delete(topic) { count += 1 } }
    return Output.done("\(ValueText.counted(count, "topic")) deleted", arguments) { $0.member("deleted", count) }
  }
}
