import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
import Terminal

/// `tidings topics`: lists topics, shows what they store, closes and deletes them.
enum TopicsCommand {
  private static let numbers: [PagedListing.Column] = [
    .init("messages"), .init("bytes", as: "size", ValueText.size), .init("rate", ValueText.rate),
    .init("updated", PagedListing.relativeTime),
  ]

  static var command: Command {
    let sort = OptionDescription(
      "sort", "ORDER", default: "name", "'name', or the highest 'rate', 'messages' or 'bytes' first")
    return Command(
      "topics", "list, close and delete topics",
      about: "List topics, show what they store, close and delete them.",
      actions: [
        Action("list", "[FILTER…]", options: PagedListing.options + [sort]) { arguments, filters in
          let columns: [PagedListing.Column] =
            [.init("name")] + numbers + [.init("hasValue", as: "value", ifTrue), .init("closed", ifTrue)]
          let listing = PagedListing(path: "/v1/cluster/topics", noun: "topics", columns: columns)
          return try listing.print(arguments, arguments.query("sort") + filters.map { ("topic", $0) })
        },
        Action("tree", "[PREFIX]", options: PagedListing.options) { arguments, words in
          let prefix = words.first.map { $0.hasSuffix("/") ? $0 : $0 + "/" }
          let listing = PagedListing(
            path: "/v1/cluster/tree", noun: "topics", columns: [.init("name"), .init("topics")] + numbers)
          return try listing.print(arguments, [("prefix", prefix)])
        },
        Action("value", "TOPIC", run: printValue),
        Action("close", "TOPIC") { arguments, topics in
          var options = PublishOptions(topic: topics[0])
          options.closesTopic = true
          let response = try Publisher(client: NodeConnection.client(arguments)).publish(Bytes(), options)
          return Output.done("'\(topics[0])' was closed", arguments, json: response.body)
        },
        delete,
      ],
      notes: [
        "'delete' removes all messages and current values. You cannot undo this, so on a terminal it asks first. "
          + "New messages can be published on the topics immediately.",
        "'tidings clients --topic TOPIC' lists the subscribers of a topic.",
      ],
      examples: [
        "tidings topics --sort rate -n 10", "tidings topics tree sensors", "tidings topics value orders/42",
        "tidings topics delete 'users/42/#' --dry-run",
      ])
  }

  private static func ifTrue(_ value: JSONValue?) -> String { value?.boolean == true ? "yes" : "" }

  private static func printValue(_ arguments: Arguments, _ topics: [String]) throws -> Int32 {
    let response = try NodeConnection.client(arguments).send(.get, RequestTarget.topicPath(topics[0]))
    if arguments.has("json") || Console.isTerminal {
      return Output.result(response.body.text + "\n", arguments) { json in
        json.member("topic", topics[0])
        json.member("datacontenttype", response.contentType)
        if let text = String(validating: response.body.array, as: UTF8.self) {
          json.member("text", text)
        } else {
          var encoded = ByteBuffer()
          Base64.append(encoded: response.body.bytes, into: &encoded)
          json.member("base64", text: encoded.freeze())
        }
      }
    }
    return response.body.withUnsafeBytes { Console.print(payload: $0) } ? ExitCode.ok : ExitCode.failed
  }
}
