import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
import Terminal

/// `tidings devices`: which devices are online, and the secrets with which they sign in.
enum DevicesCommand {
  /// The most devices that a node creates in one request.
  private static let batchSize = 1000
  static let owner = OptionDescription(
    "owner", "OWNER", "the session's owner, such as user:ann, if several owners use the same client identifier")

  static var command: Command {
    let permissions = OptionDescription(
      "permissions", "PERMISSIONS", "what the devices may do, in the syntax of the access rules")
    let grace = OptionDescription("grace", "TIME", default: "none", "how long the old secret stays valid")
    let state = OptionDescription("state", "STATE", "online, offline or revoked")
    let sort = OptionDescription("sort", "ORDER", default: "name", "name, or last seen: newest or oldest")
    return Command(
      "devices", "see which devices are online, and manage them",
      about: "List devices and MQTT clients, show one, or manage generated secrets.",
      actions: [
        Action("list", options: PagedListing.options + [state, sort], run: list),
        Action("show", "NAME", options: [owner]) { try show($1[0], $0) },
        Action("add", "NAME…", options: [permissions], run: addDevices),
        Action("rotate", "NAME", options: [grace]) { arguments, names in
          let response = try NodeConnection.client(arguments).send(
            .post, path(names[0]) + "/secret", arguments.query("grace"))
          try printSecret(of: response.document(), in: response, arguments)
          return ExitCode.ok
        },
        Action("permissions", "NAME PERMISSIONS") { arguments, words in
          let response = try NodeConnection.client(arguments).send(
            .put, path(words[0]) + "/permissions", json: .object { $0.member("permissions", words[1]) })
          return Output.done("the permissions of '\(words[0])' were replaced", arguments, json: response.body)
        },
        Action("delete", "NAME") {
          try Output.deleted($1[0], NodeConnection.client($0).send(.delete, path($1[0])), $0)
        }, Action("delete-session", "NAME", options: [owner]) { try deleteSession(of: $1[0], $0) },
      ], notes: ["'add' and 'rotate' print each name with its secret. You cannot see a secret again."],
      examples: [
        "tidings devices --state offline --sort oldest", "tidings devices show sensor-7",
        "tidings devices add sensor-{1..500} --permissions 'publish sensors/{user}/#' >secrets",
      ])
  }

  private static func list(_ arguments: Arguments, _: [String]) throws -> Int32 {
    /// Leaves out what only repeats the name.
    func other(_ field: String, as heading: String) -> PagedListing.Column {
      PagedListing.Column(heading: heading) { item, _ in
        item[field]?.string == item["name"]?.string ? "" : ValueText.plain(item[field])
      }
    }
    let columns: [PagedListing.Column] = [
      .init("name"),
      .init(heading: "state") { item, _ in ValueText.plain(item["state"]) + (item["revoked"] == nil ? "" : ", revoked")
      },
      .init("since", as: "connected", PagedListing.relativeTime),
      .init("lastSeen", as: "last seen", PagedListing.relativeTime),
      other("user", as: "user"), other("clientId", as: "client"), .init("address"),
      .init(heading: "protocol") { item, _ in
        [item["transport"], item["protocolVersion"]].compactMap { $0?.string }.joined(separator: " ")
      },
      .init("keepAlive", as: "keep-alive") { ValueText.duration($0?.integer) },
      .init("session") { session in
        session?["expiresAt"].map { "ends " + PagedListing.relativeTime($0) }
          ?? ValueText.duration(session?["expiry"]?.integer)
      },
      .init("will") { ValueText.plain($0?["topic"]) },
    ]
    return try PagedListing(path: "/v1/devices", noun: "devices", columns: columns).print(
      arguments, arguments.query("state", "sort"))
  }

  static func show(_ name: String, _ arguments: Arguments) throws -> Int32 {
    try Output.details(NodeConnection.client(arguments).send(.get, path(name), arguments.query("owner")), arguments)
  }

  /// Deletes one session at most, because many devices can share a user.
  private static func deleteSession(of name: String, _ arguments: Arguments) throws -> Int32 {
    let client = try NodeConnection.client(arguments)
    let device = try client.send(.get, path(name), arguments.query("owner")).document()
    guard device.missing.isEmpty else { return Output.exitCode(missing: device.missing) }
    let identifiers = (device["sessions"]?.array ?? []).map { ValueText.plain($0["clientId"]) }
    guard let first = identifiers.first else { throw NotFoundError("'\(name)' has no stored session") }
    guard identifiers.contains(name) || identifiers.count == 1 else {
      throw UsageError(
        "'\(name)' has several sessions", hint: "name one: \(identifiers.joined(separator: ", "))")
    }
    let identifier = identifiers.contains(name) ? name : first
    let query: QueryParameters = [("kind", "sessions"), ("owner", device["owner"]?.string), ("name", identifier)]
    guard try client.send(.delete, "/v1/owned", query).document()["removed"]?.integer != 0 else {
      throw NotFoundError("the session has ended")
    }
    return Output.done("the session '\(identifier)' was deleted", arguments) { $0.member("deleted", identifier) }
  }

  private static func path(_ device: String) -> String { RequestTarget.path("/v1/devices", device) }

  private static func addDevices(_ arguments: Arguments, _ names: [String]) throws -> Int32 {
    let client = try NodeConnection.client(arguments)
    for start in stride(from: 0, to: names.count, by: batchSize) {
      let body = Bytes.object { json in
        json.array("names") { for name in names[start...].prefix(batchSize) { $0.member(nil, name) } }
        json.members("permissions", from: arguments)
      }
      let response = try client.send(.post, "/v1/devices", json: body)
      for device in try response.document()["items"]?.array ?? [] {
        try printSecret(of: device, in: response, arguments)
      }
    }
    return ExitCode.ok
  }

  private static func printSecret(of device: JSONValue, in response: ClientResponse, _ arguments: Arguments) throws {
    let line = "\(ValueText.plain(device["name"])) \(ValueText.plain(device["secret"]))"
    guard arguments.has("json") ? Output.print(json: response.body.slice(device.range)) : Console.print(line: line)
    else {
      throw ClientError.output(reason: "the secrets are lost; replace them with 'tidings devices rotate NAME'")
    }
  }
}
