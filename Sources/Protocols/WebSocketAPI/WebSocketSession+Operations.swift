internal import API
internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Reading
internal import ShardAPI
internal import WebSocket

extension WebSocketSession {
  /// Handles one message of a `tidings.v1` client: an operation as JSON text, or a publish as a binary frame.
  func handleOperation(_ kind: WebSocketMessageKind, _ text: RawSpan, _ client: Client) {
    if kind == .binary { return handleBinaryPublish(text, client) }
    do throws(JSONError) {
      try handleOperation(text, receivedAt: edge.wallTime, client)
    } catch {
      // All members are read before anything happens, so only a message that fails needs this pass.
      if let error = JSONValidator.validate(text) {
        return sendError(
          client, OperationError(code: "bad-json", detail: "The message is not JSON: \(error.description)."))
      }
      sendError(
        client,
        OperationError(code: "bad-message", detail: "A message must be a JSON object with 'op': \(error.description)."))
    }
  }

  func handleOperation(_ text: RawSpan, receivedAt time: WallTime, _ client: Client) throws(JSONError) {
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
    guard isShort(id, "id", client), isShort(reference, "ref", client) else { return }
    // While a subscription is starting or catching up (`individual`), or its consumer is being looked up, further changes
    // of subscriptions wait in order, for `runDeferred`. Other operations overtake them.
    if client.readingState == .individual || isFindingStart, operation == "subscribe" || operation == "unsubscribe" {
      guard pending.deferredOperations.count < WebSocketLimits.deferredOperations,
        pending.deferredBytes < WebSocketLimits.deferredBytes
      else {
        return client.closeWebSocket(.policyViolation, "too many operations at once")
      }
      if operation == "subscribe" { try expectSubscription(text, client) }
      pending.deferredOperations.append((Bytes(copying: text), time))
      pending.deferredBytes += text.byteCount
      return client.reserve(pending.deferredBytes, in: &pending.deferredMemory)
    }
    switch operation {
    case "subscribe": try subscribe(text, id, receivedAt: time, client)
    case "unsubscribe": unsubscribe(id, client)
    case "publish": handlePublish(text, reference, client)
    case "ack": try handleAcknowledge(text, id, reference, client)
    case "ping": send("pong", reference: reference, client)
    case "auth": try signIn(text, reference, client)
    case "grant": try presentGrant(text, id, reference, client)
    case "presence":
      try handlePresence(text, id, reference, client)
    case let name?:
      if let action = LeaseRequest.Action(rawValue: name) {
        return try changeLease(action, text, id, reference, client)
      }
      sendError(
        client,
        OperationError(
          code: "unknown-op",
          detail:
            "Unknown operation '\(name.prefix(64))'. Use subscribe, unsubscribe, publish, ack, extend, retry, release, presence, auth, grant, ping."
        ),
        id: id, reference: reference)
    case nil:
      sendError(
        client, OperationError(code: "bad-message", detail: "The message has no 'op'."), id: id, reference: reference)
    }
  }

  /// Reports an error if a name that the client has chosen is too long to be kept.
  private func isShort(_ value: Bytes?, _ name: String, _ client: Client) -> Bool {
    guard let value, value.count > WebSocketLimits.nameLength else { return true }
    sendError(
      client, OperationError(code: "bad-message", detail: "'\(name)' exceeds \(WebSocketLimits.nameLength) bytes."))
    return false
  }

  func handlePublish(_ text: RawSpan, _ reference: Bytes?, _ client: Client) {
    switch EventDraft.decode(text, 0..<text.byteCount, isLine: false) {
    case .failure(let problem):
      edge.counters.publishErrors += 1
      sendError(client, OperationError(code: "bad-request", detail: problem.detail), reference: reference)
    case .success(let event):
      publish(event, reference, client)
    }
  }

  func publish(_ event: EventDraft, _ reference: Bytes?, _ client: Client) {
    guard pending.publishes.count < WebSocketLimits.pendingPublishes else {
      return sendError(
        client, OperationError(code: "overloaded", detail: "Too many publishes are pending.", refusal: .limit),
        reference: reference)
    }
    let number = edge.requestNumbers.next()
    do { try event.publish(by: client, as: number) } catch let problem {
      return sendError(
        client, OperationError(problem, fallback: problem.kind == .badRequest ? "bad-request" : "overloaded"),
        reference: reference)
    }
    isWaitingForResults = pending.begin(
      PendingPublish(sequence: number, reference: reference ?? Bytes(), payloadBytes: event.size))
  }

  /// Handles a binary frame: the members of the operation as JSON on the first line, and the payload after it.
  func handleBinaryPublish(_ bytes: RawSpan, _ client: Client) {
    guard let lineEnd = bytes.firstIndex(of: UInt8(ascii: "\n")) else {
      return sendError(
        client,
        OperationError(
          code: "bad-message",
          detail: "A binary message must be one line of JSON ({\"topic\":…,\"ref\":…}), then the payload."))
    }
    let head = bytes.extracting(..<lineEnd)
    var reference: Bytes?
    do throws(JSONError) {
      var members = JSONObjectReader(head)
      while let member = try members.next() {
        if JSONText.member(member, in: head, isNamed: "ref") {
          reference = Bytes(copying: head.extracting(member.value))
        }
      }
    } catch {
      return sendError(
        client, OperationError(code: "bad-json", detail: "The first line is not JSON: \(error.description)."))
    }
    guard isShort(reference, "ref", client) else { return }
    switch EventDraft.decode(head, 0..<head.byteCount, isLine: true) {
    case .failure(let problem):
      edge.counters.publishErrors += 1
      sendError(client, OperationError(code: "bad-request", detail: problem.detail), reference: reference)
    case .success(var event):
      event.payload = Bytes(copying: bytes.extracting((lineEnd + 1)...))
      publish(event, reference, client)
    }
  }

  /// Acknowledges everything up to a `cursor`, or up to the `position` of an event. The consumer is given by name, or
  /// by the `id` of the subscription that reads as it. The server responds only if there is an error.
  func handleAcknowledge(
    _ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ client: Client
  ) throws(JSONError) {
    var name: String?
    var cursor: String?
    var position: String?
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      guard member.kind == .string else { continue }
      if JSONText.member(member, in: text, isNamed: "consumer") { name = try JSONText.string(text, member.value) }
      if JSONText.member(member, in: text, isNamed: "cursor") { cursor = try JSONText.string(text, member.value) }
      if JSONText.member(member, in: text, isNamed: "position") { position = try JSONText.string(text, member.value) }
    }
    if name == nil, let worker = worker(id) { return acknowledge(position, of: worker, id, reference, client) }
    if let position { cursor = "v1~\(edge.settings.cluster)~\(position)" }
    let parsedCursor = cursor.flatMap { try? ClientCursor(parsingAfterValues: $0) }.flatMap(service.consumers.storable)
    let bindings = client.subscriptions.cursors.filter { name != nil || $0.subscriptionID == id?.text }.compactMap(
      \.storedCursor?.name)
    // A consumer is stored with its owner's prefix, and the client sends the bare name. A new token can change the owner
    // while the subscription keeps its consumer. So compare without the stored prefix, instead of adding the current one.
    let bound = bindings.first { name == nil || Owner.unqualify(Bytes($0)).text == name }
    func refuse(_ code: StaticString, _ detail: String, as reason: RefusalReason = .invalid) {
      sendError(client, OperationError(code: code, detail: detail, refusal: reason), id: id, reference: reference)
    }
    guard let stored = bound ?? name.flatMap({ ReadParameters.isConsumerName($0) ? $0 : nil }), let parsedCursor
    else {
      return refuse(
        "bad-request",
        "An acknowledgement requires 'consumer' (or the subscription's 'id') and a 'cursor' of this cluster (or a 'position')."
      )
    }
    // Other consumers can have topics that the client may not read.
    guard !edge.isAccessEnforced || bound != nil else {
      return refuse(
        "forbidden", "You can acknowledge only for consumers that you read as on this connection.", as: .forbidden)
    }
    guard pending.acknowledgements < WebSocketLimits.pendingAcknowledgements else {
      return refuse("overloaded", "Too many acknowledgements are pending.", as: .limit)
    }
    pending.acknowledgements += 1
    service.consumers.request(.acknowledge(name: stored, cursor: parsedCursor, reset: false), named: stored, client) {
      [self] result in
      pending.acknowledgements -= 1
      if case .failure(let problem) = result {
        sendError(client, OperationError(problem), id: id, reference: reference)
      }
    }
  }
}
