internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Security
internal import WebSocket
internal import Reading

extension WebSocketSession {
  /// Handles one message of a `tidings.v1` client: an operation as JSON text, or a publish as a binary frame.
  func handleOperation(_ message: WebSocketMessage, _ connection: Connection) {
    if message.kind == .binary { return handleBinaryPublish(message.bytes, connection) }
    let text = message.bytes.bytes
    if let error = JSONValidator.validate(text) {
      return sendError(connection, OperationError(code: "bad-json", detail: "The message is not JSON: \(error.description)."))
    }
    do throws(JSONError) {
      try handleOperation(text, connection)
    } catch {
      sendError(connection, OperationError(code: "bad-message", detail: "A message must be a JSON object with 'op': \(error.description)."))
    }
  }

  func handleOperation(_ text: RawSpan, _ connection: Connection) throws(JSONError) {
    var operation: String?
    var id: Bytes?
    var reference: Bytes?
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      if JSONText.member(member, in: text, isNamed: "op") {
        operation = member.kind == .string ? try JSONText.string(text, member.value) : nil
      } else if JSONText.member(member, in: text, isNamed: "id") {
        id = Bytes(copying: text.extracting(member.value))
      } else if JSONText.member(member, in: text, isNamed: "ref") {
        reference = Bytes(copying: text.extracting(member.value))
      }
    }
    guard isShort(id, "id", connection), isShort(reference, "ref", connection) else { return }
    // Subscriptions change one at a time.
    if connection.reader != nil || isOpeningConsumer, operation == "subscribe" || operation == "unsubscribe" {
      guard pending.deferredOperations.count < WebSocketLimits.deferredOperations, pending.deferredBytes < WebSocketLimits.deferredBytes else {
        return connection.closeWebSocket(.policyViolation, "too many operations at once")
      }
      pending.deferredOperations.append(Bytes(copying: text))
      pending.deferredBytes += text.byteCount
      return edge.memory.count(connection)
    }
    switch operation {
    case "subscribe": try subscribe(text, id, connection)
    case "unsubscribe": unsubscribe(id, connection)
    case "publish": handlePublish(text, reference, connection)
    case "ack": try handleAcknowledge(text, id, reference, connection)
    case "ping":
      send(connection) { buffer in
        buffer.append("{\"op\":\"pong\"")
        if let reference {
          buffer.append(",\"ref\":")
          buffer.append(reference)
        }
        buffer.append(UInt8(ascii: "}"))
      }
    case "auth": try signIn(text, reference, connection)
    case "presence":
      try handlePresence(text, id, reference, connection)
    case let name?:
      sendError(
        connection,
        OperationError(
          code: "unknown-op", detail: "Unknown operation '\(name.prefix(64))'. Use subscribe, unsubscribe, publish, ack, presence, auth, ping."),
        id: id, reference: reference)
    case nil:
      sendError(connection, OperationError(code: "bad-message", detail: "The message has no 'op'."), id: id, reference: reference)
    }
  }

  /// Reports an error if a name that the client has chosen is too long to be kept.
  private func isShort(_ value: Bytes?, _ name: String, _ connection: Connection) -> Bool {
    guard let value, value.count > WebSocketLimits.nameLength else { return true }
    sendError(connection, OperationError(code: "bad-message", detail: "'\(name)' exceeds \(WebSocketLimits.nameLength) bytes."))
    return false
  }

  func handlePublish(_ text: RawSpan, _ reference: Bytes?, _ connection: Connection) {
    switch EventDraft.decode(text, 0..<text.byteCount, isLine: false) {
    case .failure(let problem):
      edge.counters.publishErrors += 1
      sendError(connection, OperationError(code: "bad-request", detail: problem.detail), reference: reference)
    case .success(let event):
      publish(event, reference, connection)
    }
  }

  func publish(_ event: EventDraft, _ reference: Bytes?, _ connection: Connection) {
    if let problem = connection.refusal(of: event) {
      edge.counters.publishErrors += 1
      return sendError(connection, OperationError(code: "forbidden", detail: problem.detail), reference: reference)
    }
    guard pending.publishes.count < WebSocketLimits.pendingPublishes else {
      return sendError(connection, OperationError(code: "overloaded", detail: "Too many publishes are pending."), reference: reference)
    }
    if let problem = connection.rateProblem() {
      return sendError(connection, OperationError(code: "overloaded", detail: problem.detail), reference: reference)
    }
    let number = connection.publish(event)
    isWaitingForResults = pending.begin(PendingPublish(sequence: number, reference: reference ?? Bytes(), payloadBytes: event.payload.count))
  }

  /// Handles a binary frame: the members of the operation as JSON on the first line, and the payload after it.
  func handleBinaryPublish(_ bytes: UnsafeRawBufferPointer, _ connection: Connection) {
    guard let lineEnd = bytes.firstIndex(of: UInt8(ascii: "\n")) else {
      return sendError(
        connection,
        OperationError(code: "bad-message", detail: "A binary message must be one line of JSON ({\"topic\":…,\"ref\":…}), then the payload."))
    }
    let head = UnsafeRawBufferPointer(rebasing: bytes[..<lineEnd]).bytes
    var reference: Bytes?
    do throws(JSONError) {
      var members = JSONObjectReader(head)
      while let member = try members.next() {
        if JSONText.member(member, in: head, isNamed: "ref") { reference = Bytes(copying: head.extracting(member.value)) }
      }
    } catch {
      return sendError(connection, OperationError(code: "bad-json", detail: "The first line is not JSON: \(error.description)."))
    }
    guard isShort(reference, "ref", connection) else { return }
    switch EventDraft.decode(head, 0..<head.byteCount, isLine: true) {
    case .failure(let problem):
      sendError(connection, OperationError(code: "bad-request", detail: problem.detail), reference: reference)
    case .success(var event):
      event.payload = Bytes(copying: UnsafeRawBufferPointer(rebasing: bytes[(lineEnd + 1)...]))
      publish(event, reference, connection)
    }
  }

  /// Acknowledges everything up to a `cursor`, or up to the `position` of an event. The consumer is given by name, or
  /// by the `id` of the subscription that reads as it. The server responds only if there is an error.
  func handleAcknowledge(
    _ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ connection: Connection
  ) throws(JSONError) {
    var name: String?
    var cursor: String?
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      guard member.kind == .string else { continue }
      if JSONText.member(member, in: text, isNamed: "consumer") { name = try JSONText.string(text, member.value) }
      if JSONText.member(member, in: text, isNamed: "cursor") { cursor = try JSONText.string(text, member.value) }
      if JSONText.member(member, in: text, isNamed: "position") {
        cursor = "v1~\(edge.settings.cluster)~" + (try JSONText.string(text, member.value))
      }
    }
    let parsedCursor = cursor.flatMap { try? Cursor(parsing: $0) }
    let bindings = Subscriptions(of: self, connection).cursors.filter { name != nil || $0.subscriptionID == id?.text }.compactMap(\.consumer?.name)
    // The subscription keeps its consumer if the client continues with a token of another owner.
    let bound = bindings.first { name == nil || Owner.unqualify(Bytes($0)).text == name }
    func refuse(_ code: StaticString, _ detail: String) {
      sendError(connection, OperationError(code: code, detail: detail), id: id, reference: reference)
    }
    guard let stored = bound ?? name.flatMap({ ReadParameters.isConsumerName($0) ? $0 : nil }), let parsedCursor,
      edge.consumers.isFromThisCluster(parsedCursor)
    else {
      return refuse(
        "bad-request", "An acknowledgement requires 'consumer' (or the subscription's 'id') and a 'cursor' of this cluster (or a 'position').")
    }
    // Other consumers can have topics that the client may not read.
    guard !edge.access.isEnforced || bound != nil else {
      return refuse("forbidden", "You can acknowledge only for consumers that you read as on this connection.")
    }
    guard pending.acknowledgements.count < WebSocketLimits.pendingAcknowledgements else {
      return refuse("overloaded", "Too many acknowledgements are pending.")
    }
    let sequence = edge.requestNumbers.next()
    pending.acknowledgements.append((sequence, id ?? Bytes(), reference ?? Bytes()))
    edge.consumers.acknowledge(stored, parsedCursor, edge.ticket(sequence, of: connection))
  }

  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool {
    guard let reply = ConsumerReply(reply), let index = pending.acknowledgements.firstIndex(where: { $0.sequence == reply.ticket.number }) else {
      return false
    }
    let (_, id, reference) = pending.acknowledgements.remove(at: index)
    if case .failure(let refusal) = reply.result {
      sendError(connection, OperationError(code: refusal.code, detail: Problem(refusal).detail), id: id, reference: reference)
    }
    return true
  }
}
