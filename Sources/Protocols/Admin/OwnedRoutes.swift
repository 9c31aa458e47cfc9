internal import API
internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import MQTTSessions
internal import ShardAPI
internal import ConsumerGroups

/// `/v1/owned`: administrators list and remove the consumers, sessions, groups and idempotency keys that clients have
/// created.
enum OwnedRoutes {
  /// `GET /v1/owned`.
  static func list(_ request: Request) throws(Problem) {
    var query = OwnedQuery()
    let list = try ListQuery(request) { name, value throws(Problem) in try query.apply(name, value) }
    guard list.search.isEmpty else { throw Problem(unknownParameter: "search") }
    askAllShards(.list(try query.selection, after: list.after, limit: list.limit), limit: list.limit, request) {
      page, json in
      json.array("items") { json in
        for item in page.items {
          json.object { json in
            json.members(ofStoredName: item.storedName)
            if !item.topic.isEmpty { json.member("topic", item.topic.text) }
          }
        }
      }
      json.endList(next: page.hasMore ? page.items.last?.id : nil)
    }
  }

  /// `DELETE /v1/owned`.
  static func remove(_ request: Request) throws(Problem) {
    var query = OwnedQuery()
    try request.parameters { name, value throws(Problem) in try query.apply(name, value) }
    let selection = try query.selection
    // A forgotten parameter must not remove the things of all users.
    guard selection.owner != nil || (selection.name != nil && !request.edge.isAccessEnforced) else {
      throw Problem(
        .badRequest,
        "Specify an owner, for example owner=user:ann. Without access control, give 'name', or an empty 'owner' for all."
      )
    }
    request.client.recordCommand(
      "remove \(selection.kind.name) \(selection.name?.text ?? "*") of \(selection.owner ?? .implicit)")
    askAllShards(.remove(selection), limit: 0, request) { page, json in json.member("removed", page.removed) }
  }

  /// Responds with the merged result, or with the first error.
  private static func askAllShards(
    _ operation: OwnedOperation, limit: Int, _ request: Request,
    _ write: @escaping (OwnedPage, inout JSONBuilder) -> Void
  ) {
    request.edge.gather(from: \.all) { (shard, reply: @escaping (Result<OwnedPage, ShardError>) -> Void) in
      let answered = request.onSuccess { (answer: ShardReply) throws(Problem) in
        guard case .owned(let answer) = answer else { throw Problem(.unknownOutcome) }
        reply(answer.result)
      }
      request.client.ask(shard, .owned(operation), then: answered)
    } then: { results in
      var page = OwnedPage()
      for (_, result) in results {
        do throws(ShardError) { page.merge(try result.get(), limit: limit) } catch {
          return request.respond(Problem(error))
        }
      }
      request.respond(json: { write(page, &$0) })
    }
  }
}

/// The query parameters of `/v1/owned`.
private struct OwnedQuery {
  private var kind: OwnedSelection.Kind?
  private var names = OwnedSelection(.keys)

  var selection: OwnedSelection {
    get throws(Problem) {
      guard let kind else {
        throw Problem(
          .badRequest, "'kind' must be one of \(OwnedSelection.Kind.listed.map(\.name).joined(separator: ", ")).")
      }
      return OwnedSelection(kind, owner: names.owner, name: names.name)
    }
  }

  mutating func apply(_ parameter: String, _ value: String) throws(Problem) {
    guard parameter == "kind" else { return try names.apply(parameter, value) }
    kind = OwnedSelection.Kind.listed.first { $0.name == value }
  }
}

extension OwnedSelection {
  /// Applies the parameter `owner` or `name`, and refuses all others.
  mutating func apply(_ parameter: String, _ value: String) throws(Problem) {
    switch parameter {
    case "owner":
      owner = Owner(value)
      if owner == nil { throw .invalidOwner }
    case "name":
      guard value.utf8.count <= Self.maximumNameLength else {
        throw Problem(.badRequest, "'name' is too long to match anything.")
      }
      name = Bytes(value)
    default: throw Problem(unknownParameter: parameter)
    }
  }
}

extension OwnedSelection.Kind {
  fileprivate static let listed: [Self] = [.consumers, .sessions, .sharedSubscriptions, .keys]

  fileprivate var name: String {
    switch self {
    case .consumers: "consumers"
    case .sessions: "sessions"
    case .sharedSubscriptions: "groups"
    default: "keys"
    }
  }
}
