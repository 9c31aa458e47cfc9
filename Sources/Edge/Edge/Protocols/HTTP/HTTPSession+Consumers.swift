internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON

extension HTTPSession {
  /// Calls `then` with the stored name of the consumer that the request names, if the client may use it. Otherwise it responds with a problem.
  private func withConsumer(_ name: String, _ connection: Connection, _ sequence: UInt32, then: @escaping (EdgeReactor, Connection, String) -> Void) {
    var query = OwnedQuery(kind: .consumers)
    if let problem = parse(&query, accepting: ["owner"]) { return respondWithProblem(connection, sequence, problem) }
    let isAdministrator = !edge.access.isEnforced || connection.isAdministrator
    if !isAdministrator, let problem = connection.sharingProblem { return respondWithProblem(connection, sequence, problem) }
    let owner = query.owner ?? connection.owner
    guard isAdministrator || owner == connection.owner else {
      return respondWithProblem(connection, sequence, connection.accessProblem("The consumers of other users require the grant 'admin'."))
    }
    guard ReadParameters.isConsumerName(name) else { return respondWithProblem(connection, sequence, Problem(ShardError.noSuchConsumer)) }
    let stored = owner.qualify(name)
    if isAdministrator { return then(edge, connection, stored) }
    // A user can have tokens with different grants. Only one that may read the consumer's topics may use it.
    edge.consumers.request(.show(name: stored), named: stored, connection) { edge, connection, result in
      guard let session = connection.client as? HTTPSession else { return }
      guard case .success(let found) = result else { return session.respondWithConsumer(connection, sequence, result) }
      if let problem = edge.reading.refusal(of: found.flatMap(\.filters), connection) {
        return session.respondWithProblem(connection, sequence, problem)
      }
      then(edge, connection, stored)
    }
  }

  func showOrDeleteConsumer(_ connection: Connection, _ options: ResponseOptions, _ name: String) {
    let sequence = reserveResponse(options)
    let deletes = head.method == .delete
    withConsumer(name, connection, sequence) { edge, connection, stored in
      edge.consumers.request(deletes ? .delete(name: stored) : .show(name: stored), named: stored, connection) { edge, connection, result in
        guard let session = connection.client as? HTTPSession else { return }
        guard deletes, case .success = result else { return session.respondWithConsumer(connection, sequence, result) }
        if connection.isAdministrator { edge.access.recordCommand("delete consumer \(name) of \(Owner(of: Bytes(stored)))", by: connection) }
        session.sendResponse(connection, sequence) { options, buffer in
          edge.http.appendResponse(.noContent, "application/json", UnsafeRawBufferPointer(start: nil, count: 0), options, into: &buffer) { _ in }
        }
      }
    }
  }

  /// `POST /v1/consumers/{name}/ack` with `{"cursor":"…"}`. With `"reset":true` the cursor may move backwards.
  func acknowledge(_ connection: Connection, _ options: ResponseOptions, _ name: String, body: RawSpan) {
    let sequence = reserveResponse(options)
    var cursor: Cursor?
    var reset = false
    do throws(JSONError) {
      if let error = JSONValidator.validate(body) {
        return respondWithProblem(connection, sequence, Problem(.badRequest, "The body is not JSON: \(error.description)."))
      }
      var members = JSONObjectReader(body)
      while let member = try members.next() {
        switch try JSONText.name(of: member, in: body) {
        case "cursor" where member.kind == .string:
          let text = try JSONText.string(body, member.value)
          do throws(CursorError) { cursor = try Cursor(parsing: text) } catch {
            return respondWithProblem(connection, sequence, Problem(.badRequest, "\(error.description)."))
          }
        case "reset" where member.kind == .boolean:
          reset = body.byte(at: member.value.lowerBound) == UInt8(ascii: "t")
        default: break
        }
      }
    } catch {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "The body is not a JSON object: \(error.description)."))
    }
    guard let cursor else {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "The body must be {\"cursor\":\"…\"}."))
    }
    guard edge.consumers.isFromThisCluster(cursor) else {
      return respondWithProblem(
        connection, sequence, Problem(.conflict, "This cursor belongs to another cluster. Nothing was acknowledged."))
    }
    withConsumer(name, connection, sequence) { [reset] edge, connection, stored in
      edge.consumers.request(.acknowledge(name: stored, cursor: cursor, reset: reset), named: stored, connection) { _, connection, result in
        (connection.client as? HTTPSession)?.respondWithConsumer(connection, sequence, result)
      }
    }
  }

  private func respondWithConsumer(_ connection: Connection, _ sequence: UInt32, _ result: Result<[Consumer], ShardError>) {
    switch result {
    case .failure(let refusal):
      respondWithProblem(connection, sequence, Problem(refusal))
    case .success(let consumers):
      var body = ByteBuffer(capacity: 256)
      for consumer in consumers { body.append(consumer: consumer) }
      respond(connection, sequence, json: body)
    }
  }
}

extension ByteBuffer {
  mutating func append(consumer: Consumer) {
    beginObject(named: Bytes(consumer.name))
    append(",\"topics\":[")
    for (index, filter) in consumer.filters.enumerated() {
      if index > 0 { append(UInt8(ascii: ",")) }
      append(jsonText: filter.description)
    }
    append("],\"cursor\":\"")
    consumer.cursor.write(into: &self)
    append("\",\"created\":\"")
    append(timestamp: consumer.created)
    append("\",\"updated\":\"")
    append(timestamp: consumer.updated)
    append("\"}")
  }
}
