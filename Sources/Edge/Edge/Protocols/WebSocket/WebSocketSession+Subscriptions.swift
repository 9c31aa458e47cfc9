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
extension WebSocketSession {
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
    if let problem = edge.reading.refusal(of: parameters.filters, connection) {
      return sendError(connection, OperationError(code: "forbidden", detail: problem.detail), id: id)
    }
    let name = id.text
    if cursors.contains(where: { $0.subscriptionID == name }) {
      return sendError(connection, OperationError(code: "id-in-use", detail: "This 'id' is already in use. Unsubscribe it first."), id: id)
    }
    guard cursors.count < WebSocketLimits.subscriptions else {
      return sendError(
        connection, OperationError(code: "too-many", detail: "A connection can have at most \(WebSocketLimits.subscriptions) subscriptions."), id: id)
    }
    if let problem = edge.memory.refusal(ofFilters: parameters.weight, to: cursors.reduce(0) { $0 + $1.filters.weight }, connection) {
      return sendError(connection, OperationError(code: "too-many", detail: problem.detail), id: id)
    }
    if let consumer = parameters.consumer { return subscribe(as: consumer, parameters, id, connection) }
    resumeSubscriptions(
      cursors + [edge.reading.makeCursor(for: ReadQuery(filters: parameters.filters, start: parameters.start), subscription: name)], connection)
  }

  /// Subscribes as a durable consumer, from its cursor. The other subscriptions pause until the consumer has been
  /// found.
  func subscribe(as consumer: String, _ parameters: ReadParameters, _ id: Bytes, _ connection: Connection) {
    guard !self.cursors.contains(where: { $0.consumer?.name == connection.owner.qualify(consumer) }) else {
      return sendError(connection, OperationError(code: "id-in-use", detail: "This connection already reads as consumer '\(consumer)'."), id: id)
    }
    pauseSubscriptions(connection)
    isOpeningConsumer = true
    edge.consumers.open(consumer, parameters, connection) { edge, connection, result in
      guard let session = connection.client as? WebSocketSession else { return }
      session.isOpeningConsumer = false
      var cursors = session.cursors
      switch result {
      case .failure(let refusal):
        session.sendError(connection, OperationError(code: refusal.code, detail: Problem(refusal).detail), id: id)
      case .success(let opened):
        var subscriptionCursor = edge.reading.makeCursor(
          for: ReadQuery(filters: opened.consumer.filters, start: .cursor(opened.consumer.cursor)), subscription: id.text)
        subscriptionCursor.isResumed = !opened.isNew
        subscriptionCursor.consumer = ConsumerBinding(parameters, opened.consumer)
        cursors.append(subscriptionCursor)
      }
      session.resumeSubscriptions(cursors, connection)
    }
  }

  func unsubscribe(_ id: Bytes?, _ connection: Connection) {
    guard let id, let index = self.cursors.firstIndex(where: { $0.subscriptionID == id.text }) else {
      return sendError(connection, OperationError(code: "no-such-id", detail: "There is no subscription with this 'id'."), id: id)
    }
    edge.consumers.acknowledgeWritten(connection)
    var cursors = self.cursors
    cursors.remove(at: index)
    resumeSubscriptions(cursors, connection)
    send(connection) { buffer in
      buffer.append("{\"op\":\"unsubscribed\",\"id\":")
      buffer.append(id)
      buffer.append(UInt8(ascii: "}"))
    }
  }

  /// Replaces the subscriptions, and continues reading with the new ones.
  func resumeSubscriptions(_ cursors: [Reader.SubscriptionCursor], _ connection: Connection) {
    self.cursors = cursors
    pauseSubscriptions(connection)
    guard !cursors.isEmpty else { return runDeferred(connection) }
    let reader = Reader(goal: .subscribe(format), cursors: self.cursors)
    reader.hasAnnouncedStart = true
    edge.reading.start(reader, on: connection, format: format)
  }

  /// Leaves the audience, and stores the current offsets in the subscriptions.
  func pauseSubscriptions(_ connection: Connection) {
    guard connection.audience != nil else { return }
    cursors = edge.reading.cursorsInAudience(cursors, connection)
    edge.reading.leaveAudience(connection)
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

  // MARK: Reading

  /// Notifies the client of each subscription whose start is now known. The cursor covers all its subscriptions
  /// together.
  func announceStart(_ reader: Reader, _ connection: Connection) -> Bool {
    let started = reader.announceStarts()
    for index in started {
      let subscriptionCursor = reader.cursors[index]
      let shards = reader.shards
      send(connection) { buffer in
        buffer.append("{\"op\":\"subscribed\",\"id\":")
        buffer.append(text: subscriptionCursor.subscriptionID)
        buffer.append(",\"cursor\":\"")
        edge.fanout.renderer.appendCursor(shards, reader.offsets(of: shards), namingAll: true, into: &buffer)
        buffer.append(subscriptionCursor.isResumed ? "\",\"resumed\":true}" : "\",\"resumed\":false}")
      }
    }
    return !started.isEmpty
  }

  func caughtUp(_ reader: Reader, _ connection: Connection) {
    // The subscriptions of consumers end when their messages have been sent and acknowledged.
    let mustBeSent = reader.cursors.contains { $0.consumer?.acknowledgesAutomatically == true && edge.fanout.areClosed($0.filters) }
    if mustBeSent, !connection.output.isEmpty { return }
    edge.reading.joinAudience(reader, connection)
  }

  func leftStream(_ connection: Connection) { edge.setTimer(connection, after: edge.settings.heartbeat) }

  func joinedStream(_ reader: Reader, _ connection: Connection) {
    // The audience sends the heartbeats.
    edge.clearTimer(connection)
    cursors = reader.cursors.map { $0.reduced(for: connection.audience) }
    if cursors.contains(where: { $0.consumer?.acknowledgesAutomatically == true }) { edge.consumers.scheduleAcknowledgements(for: connection) }
    if !endClosedSubscriptions(connection) { runDeferred(connection) }
  }

  /// Ends the subscriptions whose topics are all closed, and continues with the others. Returns false if there are none.
  private func endClosedSubscriptions(_ connection: Connection) -> Bool {
    let ended = cursors.filter { edge.fanout.areClosed($0.filters) }
    guard !ended.isEmpty else { return false }
    edge.consumers.acknowledgeWritten(connection)
    for subscription in ended {
      send(connection) { buffer in
        buffer.append("{\"op\":\"closed\",\"id\":")
        buffer.append(text: subscription.subscriptionID)
        buffer.append(UInt8(ascii: "}"))
      }
    }
    resumeSubscriptions(cursors.filter { !edge.fanout.areClosed($0.filters) }, connection)
    return true
  }

  func readFailed(_ error: ShardError, _ reader: Reader, _ connection: Connection) {
    sendError(connection, OperationError(code: error.code, detail: Problem(error).detail))
    connection.closeWebSocket(error.isPermanent ? .internalError : .tryAgainLater, "a subscribed topic cannot be read")
  }
}
