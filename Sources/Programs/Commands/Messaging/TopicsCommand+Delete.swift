import OutgoingHTTP
import Configuration
import Core
import JSON
import Terminal

extension TopicsCommand {
  /// Deletes all messages and current values of the topics that match.
  static var delete: Action {
    let options = [
      OptionDescription(switch: "dry-run", "only print the topics"),
      Consent.option(before: "deleting"),
    ]
    return Action("delete", "FILTER…", options: options, run: deleteTopics)
  }

  /// How many topics the question names.
  private static let namedTopics = 10

  private static func deleteTopics(_ arguments: Arguments, _ filters: [String]) throws -> Int32 {
    let client = try NodeConnection.client(arguments)
    let deletion = TopicDeletion(client: client)
    let topics = try deletion.topics(matching: filters)
    if arguments.has("dry-run") {
      for topic in topics { Output.result(topic + "\n", arguments) { $0.member("topic", topic) } }
      return ExitCode.ok
    }
    if !topics.isEmpty {
      try Consent(arguments, clusterOf: client).require {
        let size = try deletion.size(of: filters).map {
          "up to \(ValueText.counted($0.messages, "message")) (\(ByteSize.rounded($0.bytes)))"
        }
        for topic in topics.prefix(namedTopics) { Console.printNotice("  " + topic) }
        if topics.count > namedTopics { Console.printNotice("  and \(topics.count - namedTopics) more") }
        return
          "Delete \(ValueText.counted(topics.count, "topic")) with \(size ?? "all their messages")? You cannot undo this."
      }
    }
    var count = 0
    for topic in topics { if try deletion.delete(topic) { count += 1 } }
    for filter in filters {
      do throws(ClientError) { try deletion.eraseExpired(matching: filter) } catch {
        // The user may manage only some of the topics.
        guard case .rejected(let problem) = error, [401, 403].contains(problem.status) else { throw error }
        Console.show(warning: "expired messages of \(filter) can stay on the disks: \(error)", hint: "")
      }
    }
    return Output.done("\(ValueText.counted(count, "topic")) deleted", arguments) { $0.member("deleted", count) }
  }
}
