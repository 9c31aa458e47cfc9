import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON

/// `tidings consumers` and `tidings groups`: list, reset and delete the cursors that the cluster stores.
enum ConsumersCommand {
  static let since = OptionDescription(
    "since", "WHERE", "continue at 'latest', 'earliest', a time ago (5m) or a time (2026-01-31T12:00:00Z)")
  static let cursor = OptionDescription("cursor", "CURSOR", "continue after this cursor")
  private static let options =
    [OptionDescription("owner", "OWNER", "only those of this owner, for example user:ann")] + NodeConnection.options

  static var consumers: Command {
    Command(
      "consumers", "list, show, reset and delete consumers",
      about: "Manage consumers. A consumer is a named cursor that the cluster stores.",
      actions: [
        list("consumers", [.init("topics")]),
        Action("show", "NAME") { try Output.details(send(.get, RequestTarget.path("/v1/consumers", $1[0]), $0), $0) },
        Action("reset", "NAME", options: [since, cursor], run: resetConsumer),
        Action("delete", "NAME") {
          try Output.deleted($1[0], send(.delete, RequestTarget.path("/v1/consumers", $1[0]), $0), $0)
        },
      ], options: options,
      examples: [
        "tidings consumers --sort lag", "tidings consumers reset billing --since 24h",
        "tidings consumers delete billing",
      ]
    )
  }

  static var groups: Command {
    Command(
      "groups", "list, reset and delete consumer groups",
      about: "Manage consumer groups, including MQTT shared subscriptions.",
      actions: [
        list("groups", [.init("topic"), .init("members")]),
        Action("reset", "NAME FILTER", options: [since]) { arguments, words in
          try send(
            .post, RequestTarget.path("/v1/groups", words[0]) + "/reset", arguments,
            [("topic", words[1]), ("since", position(arguments))])
          return Output.done("'\(words[0])' was moved", arguments) { $0.member("name", words[0]) }
        },
        Action("delete", "NAME FILTER") {
          try Output.deleted($1[0], send(.delete, RequestTarget.path("/v1/groups", $1[0]), $0, [("topic", $1[1])]), $0)
        },
      ], options: options, notes: ["You can reset or delete a group only while it has no members."],
      examples: ["tidings groups --sort lag", "tidings groups reset resizers 'images/#' --since latest"])
  }

  private static func list(_ noun: String, _ particular: [PagedListing.Column]) -> Action {
    Action(
      "list",
      options: PagedListing.options + [
        OptionDescription("sort", "ORDER", default: "name", "'name', or the highest 'lag' first")
      ]
    ) {
      arguments, _ in
      let lag: [PagedListing.Column] = [
        .init("lag") { ($0?["exact"]?.boolean == false ? "about " : "") + ValueText.plain($0?["messages"]) },
        .init("lag", as: "oldest") { ValueText.duration($0?["seconds"]?.integer) },
      ]
      let columns: [PagedListing.Column] =
        [.init("name"), .init("owner")] + particular + lag + [.init("updated", PagedListing.relativeTime)]
      return try PagedListing(path: "/v1/\(noun)", noun: noun, columns: columns).print(
        arguments, arguments.query("owner", "sort"))
    }
  }

  private static func resetConsumer(_ arguments: Arguments, _ names: [String]) throws -> Int32 {
    let path = RequestTarget.path("/v1/consumers", names[0])
    let response: ClientResponse
    if let cursor = arguments.text("cursor") {
      guard arguments.text("since") == nil else {
        throw UsageError("--since and --cursor cannot be used together", hint: "leave out one of them")
      }
      let body = Bytes.object {
        $0.member("cursor", cursor)
        $0.member("reset", true)
      }
      response = try send(.post, path + "/ack", arguments, json: body)
    } else {
      response = try send(.post, path + "/reset", arguments, [("since", position(arguments))])
    }
    return Output.done("'\(names[0])' was moved", arguments, json: response.body)
  }

  private static func position(_ arguments: Arguments) throws(UsageError) -> String {
    guard let since = arguments.text("since") else {
      throw UsageError("'reset' needs a position", hint: "add --since WHERE")
    }
    _ = try SinceOption.parse(since, option: "--since")
    return since
  }

  @discardableResult private static func send(
    _ method: HTTPMethod, _ path: String, _ arguments: Arguments, _ query: QueryParameters = [], json: Bytes? = nil
  ) throws -> ClientResponse {
    let client = try NodeConnection.client(arguments)
    do throws(ClientError) {
      return try client.send(method, path, query + arguments.query("owner"), json: json)
    } catch {
      guard case .rejected(let problem) = error, problem.status == 404, arguments.text("owner") == nil else {
        throw error
      }
      throw NotFoundError("\(error)", hint: "if the list shows it with an owner, add --owner OWNER")
    }
  }
}
