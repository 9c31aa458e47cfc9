import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON

/// `tidings clients` and `tidings disconnect`: the connections of all transports.
enum ClientsCommand {
  private static let user = OptionDescription("of", "USER", "the clients of this user")

  private static let filters = PagedListing.Column(heading: "subscriptions") { item, _ in
    let others = (item["subscriptions"]?.integer ?? 0) - (item["filters"]?.array?.count ?? 0)
    return ValueText.plain(item["filters"]) + (others > 0 ? " and \(others) more" : "")
  }

  static var clients: Command {
    let options = [
      user, OptionDescription("topic", "TOPIC", "the subscribers of this topic"),
      OptionDescription("transport", "NAME", "the clients with this transport, for example mqtt"),
      OptionDescription("node", "NAME", "the clients of this node"),
      OptionDescription(switch: "behind", "the clients that are behind"),
    ]
    return Command(
      "clients", "list the connected clients", about: "List the clients that are connected to the cluster.",
      actions: [
        Action("list", options: PagedListing.options + options, run: listClients),
        Action("show", "NAME|ID", options: [DevicesCommand.owner], run: showClient),
      ],
      examples: ["tidings clients --search sensor-7", "tidings clients --of ann --behind"])
  }

  private static func listClients(_ arguments: Arguments, _: [String]) throws -> Int32 {
    let columns: [PagedListing.Column] = [
      .init("clientId", as: "client"), .init("user"), .init("address"), .init("transport"), .init("node"),
      .init("since", as: "connected", PagedListing.relativeTime), .init("behind", behind), .init("id"), filters,
    ]
    let query: QueryParameters = [("user", arguments.text("of")), ("behind", arguments.has("behind") ? "true" : nil)]
    return try PagedListing(path: "/v1/clients", noun: "clients", columns: columns).print(
      arguments, query + arguments.query("topic", "transport", "node"))
  }

  private static func behind(_ value: JSONValue?) -> String {
    let entries = value?["entries"]?.integer ?? 0
    let bytes = value?["bytes"]?.integer ?? 0
    let isCatchingUp = value?["beforeRestore"]?.boolean == true
    let messages = isCatchingUp ? "catching up" : "up to \(ValueText.counted(entries, "message"))"
    let parts = [entries > 0 ? messages : nil, bytes > 0 ? ByteSize.rounded(bytes) : nil]
    return parts.compactMap(\.self).joined(separator: ", ")
  }

  private static func showClient(_ arguments: Arguments, _ names: [String]) throws -> Int32 {
    do {
      return try DevicesCommand.show(names[0], arguments)
    } catch  where names[0].utf8.count == 32 && names[0].allSatisfy(\.isHexDigit) {
      // A client identifier can look like the ID of a connection, so the name is tried first.
      return try Output.details(
        NodeConnection.client(arguments).send(.get, RequestTarget.path("/v1/clients", names[0])), arguments)
    }
  }

  static var disconnect: Command {
    let description = CommandDescription(
      name: "tidings disconnect", synopsis: "[OPTION…] [NAME]",
      summary: "Disconnect (kick) the clients that have this name as their user or their client identifier.",
      options: [user, OptionDescription("id", "ID", "the connection with this ID in 'tidings clients'")]
        + NodeConnection.options, operands: 0...1,
      notes: ["The clients can connect again. To prevent that, use 'tidings revoke'."],
      examples: ["tidings disconnect sensor-7", "tidings disconnect --of ann"])
    return Command(description, "NAME", "disconnect a device, a client or a user") { arguments in
      let query: QueryParameters = [("name", arguments.operands.first), ("user", arguments.text("of"))]
      let id = arguments.text("id")
      guard query.contains(where: { $0.value != nil }) == (id == nil) else {
        throw UsageError("specify which clients to disconnect", hint: "write NAME, --of USER or both; or only --id ID")
      }
      let response = try NodeConnection.client(arguments).send(
        .delete, id.map { RequestTarget.path("/v1/clients", $0) } ?? "/v1/clients", query)
      let result = try response.document()
      Output.done(
        "\(ValueText.counted(result["disconnected"]?.integer ?? 0, "client")) disconnected", arguments,
        json: response.body)
      return Output.exitCode(missing: result.missing)
    }
  }
}
