import OutgoingHTTP
import Configuration
import Core

/// `tidings presence`: lists the members of a topic, or counts the members of the topics that match a filter.
enum PresenceCommand {
  /// The most characters of a member's data that the table shows.
  private static let dataWidth = 200

  static let description = CommandDescription(
    name: "tidings presence", synopsis: "[OPTION…] TOPIC | FILTER",
    summary: "List the members who are online in a topic. With a filter, count the members of each matching topic.",
    options: [PagedListing.limit] + NodeConnection.options, operands: 1...1,
    notes: ["Subscribers are members only if they have entered the topic."],
    examples: ["tidings presence rooms/7", "tidings presence 'rooms/#'"])

  static func run(_ arguments: Arguments) throws -> Int32 {
    let text = arguments.operands[0]
    let filter: Filter
    do throws(TopicError) {
      filter = try Filter(text)
    } catch {
      throw UsageError("'\(text)': \(error)")
    }
    if filter.hasWildcard {
      let listing = PagedListing(
        path: "/v1/presence", noun: "members", columns: [.init("topic"), .init("count", as: "members")],
        shape: .memberCounts)
      return try listing.print(arguments, [("topic", text), ("count", "true")])
    }
    let columns: [PagedListing.Column] = [
      .init("id", as: "member"), .init("connections"), .init("since", as: "joined", PagedListing.relativeTime),
      .init(heading: "data", cell: { PagedListing.data(of: $0, $1, width: dataWidth) }),
    ]
    let listing = PagedListing(path: "/v1/presence", noun: "members", columns: columns, shape: .members)
    return try listing.print(arguments, [("topic", text)])
  }
}
