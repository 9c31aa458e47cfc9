internal import API
internal import Consumers
internal import Core
internal import EdgeKit
internal import Feeds
internal import HTTPServer
internal import JSON
internal import Sessions
internal import SharedSubscriptions

/// `/v1/owned` and `/v1/consumers`: administrators list and remove what clients have created.
enum OwnedRoutes {
  /// `GET /v1/owned`, or with `asConsumers` `GET /v1/consumers`.
  static func list(_ request: Request, asConsumers: Bool) throws(Problem) {
    var query = OwnedQuery(kind: asConsumers ? .consumers : nil)
    let selection = try query.parse(request, accepting: ["owner", "name", "after", "limit"] + (asConsumers ? [] : ["kind"]))
    askAllShards(.list(selection, after: query.after, limit: query.limit), limit: query.limit, request) { page, json in
      json.array(asConsumers ? "consumers" : "items") { json in
        for item in page.items {
          json.object { json in
            if asConsumers, let consumer = item.consumer { return json.members(of: consumer) }
            json.members(ofStoredName: item.storedName)
            if !item.topic.isEmpty { json.member("topic", item.topic.text) }
          }
        }
      }
      if page.hasMore, let last = page.items.last { json.member("next", OwnedQuery.text(ofID: last.id)) }
    }
  }

  /// `DELETE /v1/owned`.
  static func remove(_ request: Request) throws(Problem) {
    var query = OwnedQuery(kind: nil)
    let selection = try query.parse(request, accepting: ["kind", "owner", "name"])
    // A forgotten parameter must not remove the things of all users.
    guard selection.owner != nil || (selection.name != nil && !request.edge.isAccessEnforced) else {
      throw Problem(
        .badRequest, "Say whose things to remove, for example owner=user:ann. Without access control, give 'name', or an empty 'owner' for all.")
    }
    request.client.recordCommand("remove \(selection.kind.name) \(selection.name?.text ?? "*") of \(selection.owner ?? .implicit)")
    askAllShards(.remove(selection), limit: 0, request) { page, json in json.member("removed", page.removed) }
  }

  /// Responds with the merged result, or with the first error.
  private static func askAllShards(
    _ operation: OwnedOperation, limit: Int, _ request: Request, _ write: @escaping (OwnedPage, inout JSONBuilder) -> Void
  ) {
    var (page, remaining) = (OwnedPage(), request.edge.settings.shardCount)
    let merge = request.onSuccess { (reply: ShardReply) throws(Problem) in
      guard case .owned(let reply) = reply else { throw Problem(.unknownOutcome) }
      page.merge(try reply.result.mapError { Problem($0) }.get(), limit: limit)
      remaining -= 1
      if remaining == 0 { request.respond(json: { write(page, &$0) }) }
    }
    for shard in 0..<request.edge.settings.shardCount { request.client.ask(ShardID(shard), .owned(operation), checksGrants: true, then: merge) }
  }
}

/// The parameters that select things of clients.
private struct OwnedQuery {
  var kind: OwnedSelection.Kind?
  var owner: Owner?
  var name: Bytes?
  var after = Bytes()
  var limit = OwnedPage.maximumItems

  mutating func parse(_ request: Request, accepting names: [String]) throws(Problem) -> OwnedSelection {
    try request.parameters { names.contains($0) ? apply($0, $1) : Problem(unknownParameter: $0) }
    guard let kind else { throw Problem(.badRequest, "'kind' must be one of \(OwnedSelection.Kind.listed.map(\.name).joined(separator: ", ")).") }
    return OwnedSelection(kind, owner: owner, name: name)
  }

  private mutating func apply(_ parameter: String, _ value: String) -> Problem? {
    switch parameter {
    case "kind":
      kind = OwnedSelection.Kind.listed.first { $0.name == value }
    case "owner":
      owner = Owner(value)
      if owner == nil { return .invalidOwner }
    case "name":
      guard value.utf8.count <= OwnedSelection.maximumNameLength else { return Problem(.badRequest, "'name' is too long. Nothing has such a name.") }
      name = Bytes(value)
    case "after":
      var id = ByteBuffer()
      guard Bytes(value).withUnsafeBytes({ Base64.append(decoded: $0, variant: .urlSafe, into: &id) }), id.count <= OwnedItem.maximumIDLength else {
        return Problem(.badRequest, "'after' must be the value of 'next' in the previous page.")
      }
      after = id.freeze()
    default:
      limit = Int(value) ?? 0
      guard (1...OwnedPage.maximumItems).contains(limit) else { return Problem(.badRequest, "'limit' must be 1 to \(OwnedPage.maximumItems).") }
    }
    return nil
  }

  /// The value of `after` for an item, which needs no escaping in a URL.
  fileprivate static func text(ofID id: Bytes) -> String {
    var text = ByteBuffer()
    id.withUnsafeBytes { Base64.append(encoded: $0, into: &text) }
    return String(text.freeze().text.compactMap { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 == "=" ? nil : $0 })
  }
}

extension OwnedSelection.Kind {
  fileprivate static let listed: [Self] = [.consumers, .sessions, .sharedSubscriptions, .keys]

  fileprivate var name: String {
    switch self {
    case .consumers: "consumers"
    case .sessions: "sessions"
    case .sharedSubscriptions: "shared-subscriptions"
    default: "keys"
    }
  }
}
