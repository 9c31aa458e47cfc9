import Client
import Core
import HTTP
import JSON
import Node

/// `tidings clients`, `tidings disconnect` and `tidings sessions`: who is connected, and what is stored for those who are not.
enum ClientsCommand {
  private static let user = OptionDescription("of", "USER", "the clients of this user")
  private static let owner = OptionDescription("owner", "OWNER", "the owner of the session, for example user:ann")

  private static let filters = Listing.Column(heading: "subscriptions") { item, _ in
    let others = (item["subscriptions"]?.integer ?? 0) - (item["filters"]?.array?.count ?? 0)
    return ValueText.plain(item["filters"]) + (others > 0 ? " and \(others) more" : "")
  }

  static var clients: Command {
    let options = [
      user, OptionDescription("topic", "TOPIC", "the subscribers of this topic"),
      OptionDescription("transport", "NAME", "the clients with this transport, for example mqtt"),
      OptionDescription("node", "NAME", "the clients of this node"), OptionDescription(switch: "behind", "the clients that are behind"),
    ]
    return Command(
      "clients", "list the connected clients", about: "List the clients that are connected to the cluster.",
      actions: [Action("list", options: Listing.options + options, run: listClients), Action("show", "ID", run: showClient)],
      examples: ["tidings clients --search sensor-7", "tidings clients --of ann --behind"])
  }

  private static func listClients(_ arguments: Arguments, _: [String]) throws -> Int32 {
    let columns: [Listing.Column] = [
      .init("clientId", as: "client"), .init("user"), .init("address"), .init("transport"), .init("node"),
      .init("since", as: "connected", Listing.relativeTime), .init("behind", behind), .init("id"), filters,
    ]
    let query: QueryParameters = [("user", arguments.text("of")), ("behind", arguments.has("behind") ? "true" : nil)]
    return try Listing(path: "/v1/clients", noun: "clients", columns: columns).print(arguments, query + arguments.query("topic", "transport", "node"))
  }

  private static func behind(_ value: JSONValue?) -> String {
    let (entries, bytes) = (value?["entries"]?.integer ?? 0, value?["bytes"]?.integer ?? 0)
    let parts = [entries > 0 ? "up to \(ValueText.counted(entries, "message"))" : nil, bytes > 0 ? ByteSize.rounded(bytes) : nil]
    return parts.compactMap(\.self).joined(separator: ", ")
  }

  private static func showClient(_ arguments: Arguments, _ ids: [String]) throws -> Int32 {
    try Output.details(NodeConnection.client(arguments).send(.get, RequestTarget.path("/v1/clients", ids[0])), arguments)
  }

  static var disconnect: Command {
    let description = CommandDescription(
      name: "tidings disconnect", synopsis: "[OPTION…] [CLIENT]",
      summary: "Disconnect (kick) the client with this identifier, or all clients of a user.",
      options: [user, OptionDescription("id", "ID", "the connection with this ID in 'tidings clients'")] + NodeConnection.options, operands: 0...1,
      notes: ["The clients can connect again. To prevent that, use 'tidings revoke'."],
      examples: ["tidings disconnect sensor-7", "tidings disconnect --of ann"])
    return Command(description, "CLIENT", "disconnect a client, or all clients of a user") { arguments in
      let query: QueryParameters = [("clientId", arguments.operands.first), ("user", arguments.text("of"))]
      let id = arguments.text("id")
      guard query.contains(where: { $0.value != nil }) == (id == nil) else {
        throw UsageError("it is unclear which clients you mean", hint: "write CLIENT, --of USER or both; or only --id ID")
      }
      let response = try NodeConnection.client(arguments).send(.delete, id.map { RequestTarget.path("/v1/clients", $0) } ?? "/v1/clients", query)
      let result = try response.document()
      Output.done("\(ValueText.counted(result["disconnected"]?.integer ?? 0, "client")) disconnected", arguments, json: response.body)
      return Output.exitCode(missing: result.missing)
    }
  }

  static var sessions: Command {
    Command(
      "sessions", "list and delete stored MQTT sessions", about: "List the stored MQTT sessions, show what waits for one, or delete it.",
      actions: [
        Action("list", options: Listing.options + [OptionDescription(switch: "absent", "those whose client is not connected")]) { arguments, _ in
          let columns: [Listing.Column] = [
            .init("clientId", as: "client"), .init("owner"), .init("connected"), .init("disconnectedAt", as: "disconnected", Listing.relativeTime),
            .init("expiresAt", as: "expires", Listing.relativeTime), filters,
          ]
          let listing = Listing(path: "/v1/sessions", noun: "sessions", columns: columns)
          return try listing.print(arguments, [("connected", arguments.has("absent") ? "false" : nil)])
        },
        Action("show", "CLIENT", options: [owner]) { arguments, names in
          let response = try NodeConnection.client(arguments).send(.get, RequestTarget.path("/v1/sessions", names[0]), arguments.query("owner"))
          return try Output.details(response, arguments)
        },
        Action("delete", "CLIENT", options: [owner]) { arguments, names in
          let query: QueryParameters = [("kind", "sessions"), ("name", names[0])]
          return try Output.deleted(
            names[0], NodeConnection.client(arguments).send(.delete, "/v1/owned", query + arguments.query("owner")), arguments)
        },
      ], examples: ["tidings sessions --absent", "tidings sessions show sensor-7 --owner user:sensor-7"])
  }
}
