public import Consumers
public import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
public import JSON
internal import Reading
internal import ShardAPI

/// `/v1/consumers/{name}`.
struct ConsumerRoutes {
  let consumers: ConsumerService

  /// Calls `then` with the stored name of the consumer that the request names, if the client may use it.
  private func withConsumer(_ request: Request, then: @escaping (String) -> Void) throws(Problem) {
    var parameters = ReadParameters()
    try withConsumer(request, of: parameters.parse(request, accepting: ["owner"]), then: then)
  }

  private func withConsumer(_ request: Request, of named: Owner?, then: @escaping (String) -> Void) throws(Problem) {
    let name = try request.nameAsText()
    let client = request.client
    guard ReadParameters.isConsumerName(name) else { throw Problem(ofConsumer: .noSuchConsumer) }
    let stored = (named ?? client.owner).qualify(name)
    if client.isAdministrator { return then(stored) }
    // A user can have tokens with different permissions. Only one that may read the consumer's topics may use it.
    send(.show(name: stored), stored, request) { consumer throws(Problem) in
      try client.requireAccess(to: consumer.filters)
      then(stored)
    }
  }

  private func send(
    _ operation: ConsumerOperation, _ name: String, _ request: Request,
    then: @escaping (Consumer) throws(Problem) -> Void
  ) {
    consumers.request(operation, named: name, request.client, then: request.onSuccess(then))
  }

  func showOrDelete(_ request: Request) throws(Problem) {
    try withConsumer(request) { stored in
      guard request.head.method == .delete else {
        return send(.show(name: stored), stored, request) { consumer in
          request.respond(json: { $0.members(of: consumer) })
        }
      }
      send(.delete(name: stored), stored, request) { _ in
        record("delete", stored, request.client)
        request.respond(.noContent)
      }
    }
  }

  func reset(_ request: Request) throws(Problem) {
    var parameters = ReadParameters()
    let owner = try parameters.parse(request, accepting: ["owner", "since"])
    try withConsumer(request, of: owner) { [parameters] stored in
      send(.show(name: stored), stored, request) { consumer throws(Problem) in
        try parameters.start.findReset(of: consumer.filters, request) { cursor in
          let reset = ConsumerOperation.acknowledge(name: stored, cursor: cursor, reset: true)
          send(reset, stored, request) { consumer in
            record("reset", stored, request.client)
            request.respond(json: { $0.members(of: consumer) })
          }
        }
      }
    }
  }

  private func record(_ command: String, _ stored: String, _ client: Client) {
    if client.isAdministrator {
      client.recordCommand("\(command) consumer \(Owner.unqualify(Bytes(stored)).text) of \(Owner(of: Bytes(stored)))")
    }
  }

  /// The body is `{"cursor":"…"}`. With `"reset":true` the cursor may move backwards.
  func acknowledge(_ request: Request) throws(Problem) {
    let body = request.body
    if let error = JSONValidator.validate(body.bytes) {
      throw Problem(.badRequest, "The body is not JSON: \(error.description).")
    }
    var text: String?
    var reset = false
    var grants: [Bytes] = []
    do throws(JSONError) {
      var members = JSONObjectReader(body.bytes)
      while let member = try members.next() {
        switch try JSONText.name(of: member, in: body.bytes) {
        case "cursor" where member.kind == .string: text = try JSONText.string(body.bytes, member.value)
        case "reset" where member.kind == .boolean: reset = body[member.value.lowerBound] == UInt8(ascii: "t")
        case "grants" where member.kind == .array:
          var elements = JSONArrayReader(body.bytes, in: member.value)
          // One more than allowed is enough for the refusal.
          while grants.count <= RequestLimits.filters, let element = try elements.next() {
            grants.append(element.kind == .string ? Bytes(try JSONText.string(body.bytes, element.range)) : Bytes())
          }
        default: break
        }
      }
    } catch { throw Problem(.badRequest, "The body is not a JSON object: \(error.description).") }
    guard let text else { throw Problem(.badRequest, "The body must be {\"cursor\":\"…\"}.") }
    let given: ClientCursor
    do throws(CursorError) { given = try ClientCursor(parsingAfterValues: text) } catch {
      throw Problem(.badRequest, "\(error.description).")
    }
    try request.edge.check(.resume(given))
    guard let cursor = consumers.storable(given) else {
      throw Problem(.conflict, "This cursor belongs to another cluster. Nothing was acknowledged.")
    }
    try request.edge.grants.present(grants, for: request.client)
    try withConsumer(request) { [reset] stored in
      send(.acknowledge(name: stored, cursor: cursor, reset: reset), stored, request) { consumer in
        request.respond(json: { $0.members(of: consumer) })
      }
    }
  }
}

extension Problem {
  public static var invalidOwner: Problem {
    Problem(.badRequest, "'owner' must be written as in the lists, for example user:ann or anonymous.")
  }
}

extension JSONBuilder {
  /// The members `name` and `owner`. The implicit owner is left out.
  public mutating func members(ofStoredName stored: Bytes) {
    member("name", Owner.unqualify(stored).text)
    let owner = Owner(of: stored)
    if !owner.isImplicit { member("owner", owner.description) }
  }

  public mutating func members(of consumer: Consumer) {
    members(ofStoredName: Bytes(consumer.name))
    array("topics") { json in for filter in consumer.filters { json.member(nil, filter.description) } }
    member("cursor", consumer.cursor.withoutNotes.description)
    member("created", consumer.created)
    member("updated", consumer.updated)
  }
}
