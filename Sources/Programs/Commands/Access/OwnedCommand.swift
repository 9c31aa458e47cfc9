import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON

/// `tidings owned`: lists and removes what clients have created.
enum OwnedCommand {
  static let kinds = ["consumers", "sessions", "groups", "keys"]

  static let description = CommandDescription(
    name: "tidings owned", synopsis: "[OPTION…] KIND [NAME]",
    summary: "List or remove what clients have created. KIND is consumers, sessions, groups or keys.",
    options: [
      OptionDescription("owner", "OWNER", "only the things of this owner, for example user:ann or anonymous"),
      OptionDescription(switch: "remove", "remove them; with access control, this needs --owner"),
      PagedListing.limit,
    ] + NodeConnection.options,
    operands: 1...2,
    examples: [
      "tidings owned sessions", "tidings owned sessions --owner anonymous --remove",
      "tidings owned keys invoice-7 --owner user:ann",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    let kind = arguments.operands[0]
    let query: QueryParameters = [
      ("kind", kind), ("owner", arguments.text("owner")), ("name", arguments.operands.dropFirst().first),
    ]
    guard arguments.has("remove") else {
      return try PagedListing(path: "/v1/owned", noun: kind).print(arguments, query)
    }
    guard arguments.text("limit") == nil else {
      throw UsageError("--limit and --remove cannot be used together", hint: "leave out one of them")
    }
    let response = try NodeConnection.client(arguments).send(.delete, "/v1/owned", query)
    return Output.done(
      "removed: \(ValueText.plain(try response.document()["removed"]))", arguments, json: response.body)
  }
}
