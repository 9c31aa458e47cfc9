import Client
import Core
import HTTP
import JSON
import Node
import Terminal

/// `tidings revoke` and `tidings devices`: the credentials that the cluster stores.
enum CredentialsCommand {
  private static let reason = OptionDescription("reason", "TEXT", "a note that the list shows")
  /// The most devices that a node creates in one request.
  private static let batchSize = 1000

  static var revoke: Command {
    let before = OptionDescription("before", "TIME", "revoke only what was issued before this time, or before 'now'")
    return Command(
      "revoke", "revoke a user or a token on all nodes", about: "Revoke a user or a token on all nodes, and disconnect its clients.",
      actions: [
        Action("list", options: Listing.options) { arguments, _ in
          let columns = ["user", "token", "before", "time", "by", "reason"].map { Listing.Column($0) }
          return try Listing(path: "/v1/revocations", noun: "revocations", columns: columns).print(arguments)
        },
        Action("user", "NAME", options: [before, reason]) { try add("user", $1[0], $0) },
        Action("token", "ID", options: [reason]) { try add("token", $1[0], $0) },
        Action("undo", "user|token NAME") { arguments, words in
          guard ["user", "token"].contains(words[0]) else { throw UsageError("unknown kind '\(words[0])'", hint: "write 'user' or 'token'") }
          let response = try NodeConnection.client(arguments).send(.delete, "/v1/revocations", [(words[0], words[1])])
          guard try response.document()["removed"]?.integer != 0 else { throw NotFoundError("the \(words[0]) '\(words[1])' is not revoked") }
          return Output.done("the \(words[0]) '\(words[1])' is no longer revoked", arguments, json: response.body)
        },
      ], examples: ["tidings revoke user bob --reason 'has left'", "tidings revoke user ann --before now", "tidings revoke undo user bob"])
  }

  private static func add(_ kind: StaticString, _ name: String, _ arguments: Arguments) throws -> Int32 {
    let body = Bytes.object {
      $0.member(kind, name)
      $0.members("before", "reason", from: arguments)
    }
    let response = try NodeConnection.client(arguments).send(.post, "/v1/revocations", json: body)
    let extent = try response.document()["before"]?.string.map { ", for credentials from before \($0)" } ?? ""
    return Output.done("the \(kind) '\(name)' is revoked\(extent)", arguments, json: response.body)
  }

  static var devices: Command {
    let grants = OptionDescription("grants", "GRANTS", "what the devices may do, as in a rule")
    let grace = OptionDescription("grace", "TIME", default: "none", "how long the old secret stays valid")
    return Command(
      "devices", "create devices with generated secrets", about: "Manage devices. A device signs in with its name and a generated secret.",
      actions: [
        Action("list", options: Listing.options) { arguments, _ in
          let columns: [Listing.Column] = [
            .init("name"), .init("created", Listing.relativeTime), .init("rotated", Listing.relativeTime),
            .init("previousSecretExpires", as: "old secret ends", Listing.relativeTime), .init("grants"),
          ]
          return try Listing(path: "/v1/devices", noun: "devices", columns: columns).print(arguments)
        },
        Action("add", "NAME…", options: [grants], run: addDevices),
        Action("rotate", "NAME", options: [grace]) { arguments, names in
          let response = try NodeConnection.client(arguments).send(.post, path(names[0]) + "/secret", arguments.query("grace"))
          try printSecret(of: response.document(), in: response, arguments)
          return ExitCode.ok
        },
        Action("grant", "NAME GRANTS") { arguments, words in
          let response = try NodeConnection.client(arguments).send(.put, path(words[0]) + "/grants", json: .object { $0.member("grants", words[1]) })
          return Output.done("the grants of '\(words[0])' were replaced", arguments, json: response.body)
        },
        Action("delete", "NAME") { try Output.deleted($1[0], NodeConnection.client($0).send(.delete, path($1[0])), $0) },
      ], notes: ["'add' and 'rotate' print each name with its secret. You cannot see a secret again."],
      examples: ["tidings devices add sensor-{1..500} --grants 'publish sensors/{user}/#' >secrets", "tidings devices rotate sensor-7 --grace 24h"])
  }

  private static func path(_ device: String) -> String { RequestTarget.path("/v1/devices", device) }

  private static func addDevices(_ arguments: Arguments, _ names: [String]) throws -> Int32 {
    let client = try NodeConnection.client(arguments)
    for start in stride(from: 0, to: names.count, by: batchSize) {
      let body = Bytes.object { json in
        json.array("names") { for name in names[start...].prefix(batchSize) { $0.member(nil, name) } }
        json.members("grants", from: arguments)
      }
      let response = try client.send(.post, "/v1/devices", json: body)
      for device in try response.document()["items"]?.array ?? [] { try printSecret(of: device, in: response, arguments) }
    }
    return ExitCode.ok
  }

  private static func printSecret(of device: JSONValue, in response: ClientResponse, _ arguments: Arguments) throws {
    let line = "\(ValueText.plain(device["name"])) \(ValueText.plain(device["secret"]))".printable() + "\n"
    guard arguments.has("json") ? Output.print(json: response.body.slice(device.range)) : Console.print(line) else {
      throw ClientError.output(reason: "the secrets are lost; replace them with 'tidings devices rotate'")
    }
  }
}
