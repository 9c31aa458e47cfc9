import OutgoingHTTP
import Configuration
import Core
import JSON

/// `tidings history`: lists the stored messages of a topic.
enum HistoryCommand {
  /// The most characters of a payload that the table shows.
  private static let payloadWidth = 200

  static let description = CommandDescription(
    name: "tidings history", synopsis: "[OPTION…] TOPIC",
    summary: "List the stored messages of a topic, newest first.",
    options: [PagedListing.limit] + NodeConnection.options, operands: 1...1,
    notes: ["The table shows the first \(payloadWidth) characters of each payload. --json prints whole events."],
    examples: ["tidings history orders/42", "tidings history chat/lobby -n 10 --json"])

  static func run(_ arguments: Arguments) throws -> Int32 {
    let topic = arguments.operands[0]
    do throws(TopicError) {
      _ = try Topic(topic)
    } catch {
      throw UsageError(
        "'\(topic)': \(error)", hint: "name one topic; for a filter, use 'tidings sub FILTER --since earliest'")
    }
    let columns: [PagedListing.Column] = [
      .init("time"), .init("position"), .init("type"), .init(heading: "payload", cell: payload),
    ]
    let listing = PagedListing(path: "/v1/history", noun: "messages", columns: columns, shape: .history)
    return try listing.print(arguments, [("topic", topic)])
  }

  private static func payload(_ event: JSONValue, _ json: Bytes) -> String {
    event["data_base64"] == nil ? PagedListing.data(of: event, json, width: payloadWidth) : "(binary)"
  }
}
