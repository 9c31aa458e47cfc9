internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ManagedAccess
internal import ShardAPI

/// What the routes for revocations and for devices have in common.
enum AccessLists<Row: ListedRow> {
  /// Large enough for the maximum number of devices with the longest names.
  private static var maximumBodyBytes: Int { 256 << 10 }

  static func list(_ request: Request, _ write: @escaping (Row, inout JSONBuilder) -> Void) throws(Problem) {
    let query = try ListQuery(request)
    guard query.after.count <= ListLimits.nameLength else { throw .invalidPage }
    ask(.page(after: query.after, search: query.search, limit: query.limit), request) { answer throws(Problem) in
      guard case .page(let rows, let next, _) = answer else { throw Problem(.unknownOutcome) }
      request.respond(json: { json in
        json.array("items") { json in for row in rows { json.object { write(row, &$0) } } }
        json.endList(next: next)
      })
    }
  }

  /// Changes the list. `command` describes the change in the audit topic `$tidings/access`. `then` gets the row that
  /// was stored or removed.
  static func change(
    _ change: Row.Change, _ command: String, _ request: Request, then: @escaping (Row?) throws(Problem) -> Void
  ) throws(Problem) {
    guard request.edge.isAccessEnforced else {
      throw Problem(
        .conflict, "This node has no access control, so everybody may do everything. Start the nodes with --access.")
    }
    request.client.recordCommand(command)
    ask(.change(change), request) { answer throws(Problem) in
      switch answer {
      case .changed(let row): try then(row)
      case .exists(let name):
        throw Problem(
          .conflict, "'\(name.text)' exists already, so nothing was created. Rotate its secret, or delete it.")
      case .page, .changes, .outdated: throw Problem(.unknownOutcome)
      }
    }
  }

  static func remove(_ removal: Row.Change, _ command: String, _ request: Request) throws(Problem) {
    try change(removal, command, request) { row in request.respond(json: { $0.member("removed", row == nil ? 0 : 1) }) }
  }

  /// Parses a body that is an object with some of these fields.
  static func body(of request: Request, fields: [String]) throws(Problem) -> JSONValue {
    try request.requireNoParameters()
    let bytes = request.body
    guard bytes.count <= maximumBodyBytes else {
      throw Problem(.contentTooLarge, "The body can have at most \(maximumBodyBytes) bytes.")
    }
    let body: JSONValue
    do throws(JSONError) { body = try JSONValue(parsing: bytes.bytes) } catch {
      throw Problem(.badRequest, "The body is not JSON: \(error).")
    }
    guard let members = body.object?.members, members.allSatisfy({ fields.contains($0.name) }) else {
      throw Problem(
        .badRequest, "The body must be a JSON object with no other fields than \(fields.joined(separator: ", ")).")
    }
    return body
  }

  static func ask(
    _ operation: ListOperation<Row>, _ request: Request, then: @escaping (ListAnswer<Row>) throws(Problem) -> Void
  ) {
    request.client.ask(
      ListLimits.shard, .feature(FeatureRequest(operation, .forClient)), explaining: problem,
      then: request.onSuccess(then))
  }

  private static func problem(_ error: ShardError) -> Problem {
    switch error {
    case .quotaExceeded:
      Problem(
        .conflict,
        "The list can have at most \(ListLimits.rows) entries, and accepts no topics beyond \(ListLimits.rowsWithTopics). Delete what you no longer need."
      )
    case .unknownOutcome:
      Problem(
        .unavailable, "A broker failed or is too slow, so the outcome is unknown. Check the list, and try again.")
    default: Problem(error)
    }
  }
}

extension JSONValue {
  /// A field that must be a text if it exists.
  func text(_ name: String, atMost limit: Int) throws(Problem) -> String? {
    guard let value = self[name] else { return nil }
    guard let text = value.string, text.utf8.count <= limit else {
      throw Problem(.badRequest, "'\(name)' must be a string of at most \(limit) bytes.")
    }
    return text
  }
}
