internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Security
internal import WebSocket
internal import Reading

extension ConsumerOpenError {
  /// The error code in `tidings.v1`.
  var code: StaticString {
    switch self {
    case .rejected(let refusal): refusal.code
    case .forbidden: "forbidden"
    case .missingTopics: "no-such-consumer"
    case .unsupportedStart: "bad-request"
    }
  }
}

/// The subscriptions of a `tidings.v1` client. Each has its own start; when all have caught up, the client receives a
/// single stream.
extension WebSocketSession: Subscriber {
  var subscriber: (any Subscriber)? { self }
  var namesSubscriptions: Bool { true }

  func subscribe(_ text: RawSpan, _ id: Bytes?, _ connection: Connection) throws(JSONError) {
    var parameters = ReadParameters()
    var members = JSONObjectReader(text)
    func refuse(_ problem: Problem) { sendError(connection, OperationError(code: "bad-request", detail: problem.detail), id: id) }
    while let member = try members.next() {
      let name = try JSONText.name(of: member, in: text)
      if name == "op" || name == "id" || name == "ref" { continue }
      if name == "topics" || name == "topic", member.kind == .array {
        var elements = JSONArrayReader(text, in: member.value)
        while let element = try elements.next() {
          guard element.kind == .string else { return refuse(Problem(.badRequest, "'topics' must be an array of strings.")) }
          if let problem = parameters.apply("topic", try JSONText.string(text, element.range)) { return refuse(problem) }
        }
        continue
      }
      let value: String
      switch member.kind {
      case .string: value = try JSONText.string(text, member.value)
      case .number, .boolean: value = text.text(member.value)
      case .null: continue
      default: return refuse(Problem(.badRequest, "'\(name.prefix(64))' must not be an array or an object."))
      }
      if let problem = parameters.apply(name, value) { return refuse(problem) }
    }
    if !parameters.presence.isEmpty { return refuse(Problem(.badRequest, PresenceOptions.notSupportedHere)) }
    guard let id, !id.isEmpty else { return refuse(Problem(.badRequest, "A subscription requires an 'id', which the client chooses.")) }
    if let problem = parameters.resolveStart(lastEventID: nil, now: edge.host.wallTime) { return refuse(problem) }
    if let consumer = parameters.consumer { return subscribe(as: consumer, parameters, id, connection) }
    let query = ReadQuery(filters: parameters.filters, start: parameters.start)
    if let refusal = Subscriptions(of: self, connection).subscribe(to: query, as: id.text) { send(refusal, id, connection) }
  }

  /// Subscribes as a durable consumer, from its cursor. The other subscriptions pause until the consumer has been
  /// found.
  private func subscribe(as consumer: String, _ parameters: ReadParameters, _ id: Bytes, _ connection: Connection) {
    let subscriptions = Subscriptions(of: self, connection)
    // No consumer is created for a subscription that is refused.
    if let refusal = subscriptions.refusal(of: parameters.filters, as: id.text, isConsumer: true) { return send(refusal, id, connection) }
    guard !subscriptions.cursors.contains(where: { $0.consumer?.name == connection.owner.qualify(consumer) }) else {
      return sendError(connection, OperationError(code: "id-in-use", detail: "This connection already reads as consumer '\(consumer)'."), id: id)
    }
    subscriptions.pause()
    isOpeningConsumer = true
    edge.consumers.open(consumer, parameters, connection) { _, connection, result in
      guard let session = connection.client as? WebSocketSession else { return }
      session.isOpeningConsumer = false
      let subscriptions = Subscriptions(of: session, connection)
      switch result {
      case .failure(let refusal):
        session.sendError(connection, OperationError(code: refusal.code, detail: Problem(refusal).detail), id: id)
      case .success(let (consumer, isNew)):
        let query = ReadQuery(filters: consumer.filters, start: .cursor(consumer.cursor))
        guard let refusal = subscriptions.subscribe(to: query, as: id.text, consumer: (ConsumerBinding(parameters, consumer), isNew)) else { return }
        session.send(refusal, id, connection)
      }
      subscriptions.resume()
      session.runDeferred(connection)
    }
  }

  private func send(_ refusal: SubscriptionRefusal, _ id: Bytes, _ connection: Connection) {
    let error =
      switch refusal {
      case .forbidden(let problem): OperationError(code: "forbidden", detail: problem.detail)
      case .nameInUse: OperationError(code: "id-in-use", detail: "This 'id' is already in use. Unsubscribe it first.")
      case .tooMany(let problem): OperationError(code: "too-many", detail: problem.detail)
      }
    sendError(connection, error, id: id)
  }

  func unsubscribe(_ id: Bytes?, _ connection: Connection) {
    guard let id, Subscriptions(of: self, connection).unsubscribe(id.text) else {
      return sendError(connection, OperationError(code: "no-such-id", detail: "There is no subscription with this 'id'."), id: id)
    }
    send(connection) { buffer in
      buffer.append("{\"op\":\"unsubscribed\",\"id\":")
      buffer.append(id)
      buffer.append(UInt8(ascii: "}"))
    }
  }

  /// Runs the operations that waited for a subscription to be complete.
  func runDeferred(_ connection: Connection) {
    while !pending.deferredOperations.isEmpty, connection.reader == nil, !isOpeningConsumer, !connection.isClosed {
      guard connection.client === self else { return }
      let text = pending.deferredOperations.removeFirst()
      pending.deferredBytes -= text.count
      edge.memory.recount(connection)
      do throws(JSONError) {
        try handleOperation(text.bytes, connection)
      } catch {
        sendError(connection, OperationError(code: "bad-message", detail: "\(error.description)."))
      }
    }
  }

  // MARK: Events

  func handle(_ event: SubscriptionEvent, _ connection: Connection) {
    switch event {
    case .started(let cursors, let reader): for cursor in cursors { sendStart(of: cursor, reader, connection) }
    case .gap(let gap, let reader): handleInStream(.gap(gap), of: reader, connection)
    case .caughtUp:
      // The audience sends the heartbeats.
      if connection.audience != nil { edge.clearTimer(connection) }
      runDeferred(connection)
    case .leftStream: edge.setTimer(connection, after: edge.settings.heartbeat)
    case .closed(let name):
      send(connection) { buffer in
        buffer.append("{\"op\":\"closed\",\"id\":")
        buffer.append(text: name)
        buffer.append(UInt8(ascii: "}"))
      }
    case .revoked(let filters): send(.revoked(filters.map(\.bytes)), connection)
    case .failed(let error):
      sendError(connection, OperationError(code: error.code, detail: Problem(error).detail))
      connection.closeWebSocket(error.isPermanent ? .internalError : .tryAgainLater, "a subscribed topic cannot be read")
    case .overBudget: handle(.failed(.overloaded), connection)
    }
  }

  /// The cursor covers all subscriptions of the client together.
  private func sendStart(of subscription: Reader.SubscriptionCursor, _ reader: Reader, _ connection: Connection) {
    let shards = reader.shards
    send(connection) { buffer in
      buffer.append("{\"op\":\"subscribed\",\"id\":")
      buffer.append(text: subscription.subscriptionID)
      buffer.append(",\"cursor\":\"")
      edge.fanout.renderer.appendCursor(shards, reader.offsets(of: shards), namingAll: true, into: &buffer)
      buffer.append(subscription.isResumed ? "\",\"resumed\":true}" : "\",\"resumed\":false}")
    }
  }
}
