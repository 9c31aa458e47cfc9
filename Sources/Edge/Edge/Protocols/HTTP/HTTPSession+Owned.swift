internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Sessions
internal import SharedSubscriptions

/// `/v1/owned` and `/v1/consumers`: administrators list and remove what clients have created.
extension HTTPSession {
  /// `GET /v1/owned`, or with `asConsumers` `GET /v1/consumers`.
  func listOwned(_ connection: Connection, _ options: ResponseOptions, asConsumers: Bool) {
    let sequence = reserveResponse(options)
    var query = OwnedQuery(kind: asConsumers ? .consumers : nil)
    let problem = parse(&query, accepting: ["owner", "name", "after", "limit"] + (asConsumers ? [] : ["kind"]))
    guard problem == nil, let selection = query.selection else { return respondWithProblem(connection, sequence, problem ?? OwnedQuery.missingKind) }
    requestOwned(.list(selection, after: query.after, limit: query.limit), connection, sequence) { page, body in
      body.append(text: asConsumers ? "{\"consumers\":[" : "{\"items\":[")
      for (index, item) in page.items.enumerated() {
        if index > 0 { body.append(UInt8(ascii: ",")) }
        if asConsumers, let consumer = item.consumer { body.append(consumer: consumer) } else { body.append(item: item) }
      }
      body.append(UInt8(ascii: "]"))
      if page.hasMore, let last = page.items.last { body.append(text: ",\"next\":\"\(OwnedQuery.text(ofID: last.id))\"") }
      body.append(UInt8(ascii: "}"))
    }
  }

  /// `DELETE /v1/owned`.
  func removeOwned(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var query = OwnedQuery(kind: nil)
    let problem = parse(&query, accepting: ["kind", "owner", "name"])
    guard problem == nil, let selection = query.selection else { return respondWithProblem(connection, sequence, problem ?? OwnedQuery.missingKind) }
    // A forgotten parameter must not remove the things of all users.
    guard selection.owner != nil || (selection.name != nil && !edge.access.isEnforced) else {
      let detail = "Say whose things to remove, for example owner=user:ann. Without access control, give 'name', or an empty 'owner' for all."
      return respondWithProblem(connection, sequence, Problem(.badRequest, detail))
    }
    edge.access.recordCommand("remove \(selection.kind.name) \(selection.name?.text ?? "*") of \(selection.owner ?? .implicit)", by: connection)
    requestOwned(.remove(selection), connection, sequence) { page, body in body.append(text: "{\"removed\":\(page.removed)}") }
  }

  func parse(_ query: inout OwnedQuery, accepting names: [String]) -> Problem? {
    ReadParameters.pairs(of: head.query, in: headSpan) { name, value in
      names.contains(name) ? query.apply(name, value) : Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
    }
  }

  private func requestOwned(
    _ operation: OwnedOperation, _ connection: Connection, _ sequence: UInt32, _ render: @escaping (OwnedPage, inout ByteBuffer) -> Void
  ) {
    edge.consumers.request(operation, connection) { connection, result in
      guard let session = connection.client as? HTTPSession else { return }
      switch result {
      case .failure(let refusal): session.respondWithProblem(connection, sequence, Problem(refusal))
      case .success(let page):
        var body = ByteBuffer(capacity: 256)
        render(page, &body)
        session.respond(connection, sequence, json: body)
      }
    }
  }
}

/// The parameters that select things of clients.
struct OwnedQuery {
  var kind: OwnedSelection.Kind?
  var owner: Owner?
  var name: Bytes?
  var after = Bytes()
  var limit = OwnedPage.maximumItems

  static var missingKind: Problem {
    Problem(.badRequest, "'kind' must be one of \(OwnedSelection.Kind.listed.map(\.name).joined(separator: ", ")).")
  }

  var selection: OwnedSelection? { kind.map { OwnedSelection($0, owner: owner, name: name) } }

  fileprivate mutating func apply(_ parameter: String, _ value: String) -> Problem? {
    switch parameter {
    case "kind":
      kind = OwnedSelection.Kind.listed.first { $0.name == value }
    case "owner":
      owner = Owner(value)
      if owner == nil { return Problem(.badRequest, "'owner' must be written as in the lists, for example user:ann or anonymous.") }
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

extension ByteBuffer {
  /// Begins an object with the fields `name` and `owner`. The implicit owner is left out.
  mutating func beginObject(named stored: Bytes) {
    append("{\"name\":")
    append(jsonText: Owner.unqualify(stored).text)
    let owner = Owner(of: stored)
    guard !owner.isImplicit else { return }
    append(",\"owner\":")
    append(jsonText: owner.description)
  }

  fileprivate mutating func append(item: OwnedItem) {
    beginObject(named: item.storedName)
    if !item.topic.isEmpty {
      append(",\"topic\":")
      append(jsonText: item.topic.text)
    }
    append(UInt8(ascii: "}"))
  }
}
