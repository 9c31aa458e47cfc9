internal import Consumers
internal import Core
internal import HTTP
internal import Security

extension HTTPSession {
  /// Decodes requests until the input ends or too many are pending. Returns the number of consumed bytes.
  func decode(_ input: RawSpan, _ connection: Connection) -> Int {
    var offset = 0
    while !isInputPaused(connection) {
      let rest = input.extracting(offset..<input.byteCount)
      if rest.byteCount > 0, bodyStarted == nil, case let consumed = publishRepeated(rest, connection), consumed > 0 {
        unfinishedSince = nil
        offset += consumed
        guard !connection.isClosed, connection.client === self else { return offset }
        continue
      }
      switch decoder.next(rest, head: &head) {
      case .needMore:
        // The first piece can take long, and its producer already needs the lease or the refusal.
        if bodyStarted != nil, head.isBodyDivided, bodyPublisher == nil { beginPublishingBody(connection) }
        return offset
      case .head(let consumed):
        unfinishedSince = nil
        lastPublish = nil
        headBytes.removeAll()
        headBytes.append(rest.extracting(0..<consumed))
        body.removeAll()
        if consumed > MemoryBudgets.streamOutputAllowance { edge.memory.count(connection) }
        offset += consumed
        headArrived(connection)
        if connection.isClosed { return offset }
      case .body(let range, let consumed):
        if head.isBodyDivided {
          publishBody(rest.extracting(range), connection)
          if connection.isClosed || connection.client !== self { return offset }
        } else if body.isEmpty, head.contentLength == range.count {
          hasWholeBody = true
          wholeBodyRange = offset + range.lowerBound..<offset + range.upperBound
        } else {
          body.append(rest.extracting(range))
        }
        offset += consumed
      case .end(let consumed):
        offset += consumed
        edge.counters.requests += 1
        bodyStarted = nil
        unfinishedSince = nil
        mustSendContinue = false
        defer { discardBody() }
        if head.isBodyDivided {
          publishEndOfBody(connection)
        } else if hasWholeBody {
          hasWholeBody = false
          requestArrived(connection, body: input.extracting(wholeBodyRange))
        } else {
          requestArrived(connection, body: body.bytes)
        }
        guard !connection.isClosed, connection.client === self else { return offset }
        if pendingResponses.count >= RequestLimits.pipelined { isPaused = true }
      case .failure(let failure):
        rejectMalformedRequest(failure, connection)
        return input.byteCount
      }
    }
    return offset
  }

  func headArrived(_ connection: Connection) {
    let edge = edge
    route = Route.match(&head, headSpan, diagnostics: edge.settings.diagnostics)
    if connection.budgetPool == .reserve, route?.isHealthCheck != true { return edge.rejectWhenFull(connection) }
    wasAccessEnforced = edge.access.isEnforced
    if wasAccessEnforced { signIn(connection) }
    if head.hasBody { bodyStarted = edge.host.instant }
    mustSendContinue = head.expectsContinue
    if pendingResponses.isEmpty { sendContinueIfDue(connection) }
  }

  /// Sends `100 Continue` to a client that waits for it, after all earlier responses.
  func sendContinueIfDue(_ connection: Connection) {
    guard mustSendContinue else { return }
    mustSendContinue = false
    HTTPResponseEncoder.continueResponse(into: &connection.output.own)
    edge.scheduleWrite(connection)
  }

  /// Rejects a request that violates the protocol. The connection closes after the response, which follows all earlier
  /// ones.
  func rejectMalformedRequest(_ failure: HTTPDecodeError, _ connection: Connection) {
    edge.counters.protocolErrors += 1
    let problem = Problem(failure.status, "\(failure.explanation)")
    if let publisher = bodyPublisher, !publisher.hasEnded {
      publisher.fail(problem)
      return finishPublishingBody(connection)
    }
    respondWithProblem(connection, reserveResponse(ResponseOptions(connection: .close)), problem)
  }

  /// How the response to the current request must be sent, and why the request is refused before its operation begins, or nil.
  func examineRequest(_ connection: Connection) -> (ResponseOptions, Problem?) {
    let edge = edge
    let span = headSpan
    let route = self.route ?? .unknown
    var options = ResponseOptions(
      connection: HTTPResponseEncoder.connection(for: head, closing: edge.isDraining || connection.budgetPool == .reserve))
    options.isHead = head.method == .head
    if let problem = hostProblem(of: route, connection) { return (options, problem) }
    var isRefusedOrigin = false
    if let origin = head.first(.origin) {
      switch edge.settings.origins.decide(origin: span.text(origin), host: head.authority.map { span.text($0) }) {
      case .noOrigin: break
      case .allowed(let value): options.origin = Bytes(value)
      case .refused: isRefusedOrigin = true
      }
    }
    if edge.isDraining, route.isLongLived {
      return (options, Problem(.unavailable, "This node is draining and accepts no new subscribers. Connect to another node."))
    }
    if edge.settings.isForming, route.requiresCluster {
      let reason = edge.nodeServices.notReadyReason ?? "This node is not part of a cluster yet."
      var problem = Problem(.unavailable, reason)
      if head.method != .get, head.method != .head { problem.outcome = .refused }
      return (options, problem)
    }
    if isRefusedOrigin {
      return (
        options,
        Problem(.forbidden, "This node does not accept requests from web pages of this origin. To allow it, add the origin to --origins.")
      )
    }
    return (options, refusal(of: route, connection))
  }

  func requestArrived(_ connection: Connection, body: RawSpan) {
    let route = self.route ?? .unknown
    let (options, problem) = examineRequest(connection)
    if let problem { return respondWithProblem(connection, reserveResponse(options), problem) }
    if route.waitsForEarlierResponses, !pendingResponses.isEmpty {
      // The stream must follow all pending responses.
      let copy = Bytes(copying: body)
      isPaused = true
      deferredRequest = DeferredRequest { [unowned self] connection in
        dispatch(route, options, connection, body: copy.bytes)
      }
      return
    }
    dispatch(route, options, connection, body: body)
  }

  func dispatch(_ route: Route, _ options: ResponseOptions, _ connection: Connection, body: RawSpan) {
    switch route {
    case .publish(let retain): publish(connection, options, retain: retain, body: body)
    case .clear: clearValue(connection, options)
    case .currentValue: readCurrentValue(connection, options)
    case .batch: publishBatch(connection, options, body: body)
    case .events: readEvents(connection, options, body: nil)
    case .eventsQuery: readEvents(connection, options, body: Bytes(copying: body))
    case .history: readHistory(connection, options)
    case .topics: listTopics(connection, options)
    case .presence: queryPresence(connection, options)
    case .webSocket: upgrade(connection, options, to: .tidings)
    case .mqttSocket where !edge.settings.servesMQTT:
      respondWithProblem(
        connection, reserveResponse(options), Problem(.notFound, "This node does not serve MQTT: it was started with --mqtt off."))
    case .mqttSocket: upgrade(connection, options, to: .mqtt)
    case .echoSocket: upgrade(connection, options, to: .echo)
    case .session: startSession(connection, options)
    case .endSession: endSession(connection, options)
    case .access: explainAccess(connection, options)
    case .durableStream: handleStream(connection, options, body: body)
    case .owned, .consumers: listOwned(connection, options, asConsumers: route == .consumers)
    case .removeOwned: removeOwned(connection, options)
    case .consumer(let name): showOrDeleteConsumer(connection, options, name)
    case .acknowledge(let name): acknowledge(connection, options, name, body: body)
    case .backup: readBackupPage(connection, options)
    case .cluster: respondFromNode(connection, options) { edge.nodeServices.status(for: $0) }
    case .metrics: respondFromNode(connection, options) { edge.nodeServices.metrics(for: $0) }
    case .clusterEvents: subscribeToStatus(connection, options)
    case .admin(let command, let name):
      edge.access.recordCommand("\(command.rawValue) \(name)", by: connection)
      respondFromNode(connection, options) { edge.nodeServices.runAdminCommand(command, on: name, for: $0) }
    case .alive: respond(connection, options, .ok, "text/plain; charset=utf-8", "alive\n")
    case .ready: respondWithReadiness(connection, options)
    case .readyForMaintenance: respondWithMaintenanceReadiness(connection, options)
    case .page(let page): respondWithWebPage(connection, options, page)
    case .echo: respondWithEcho(connection, options, body: body)
    case .preflight: respondToPreflight(connection, options)
    case .options(let allow): respondToOptions(connection, options, allow)
    case .unknown:
      respondWithProblem(
        connection, reserveResponse(options),
        Problem(.notFound, "This path does not exist. Publish to /v1/topics/{topic}, and subscribe at /v1/events."))
    case .malformedPath:
      respondWithProblem(connection, reserveResponse(options), Problem(.badRequest, "The path is not valid percent-encoded UTF-8."))
    case .notAllowed(let allow):
      var problem = Problem(.methodNotAllowed, "This path supports only \(allow).")
      problem.allow = allow
      respondWithProblem(connection, reserveResponse(options), problem)
    }
  }

  /// Reserves the next response in order, and returns its number. Every reserved response must be sent.
  func reserveResponse(_ options: ResponseOptions) -> UInt32 { reserveResponse(edge.requestNumbers.next(), options, topic: 0..<0) }

  @inline(__always) func reserveResponse(_ sequence: UInt32, _ options: ResponseOptions, topic: Range<Int>) -> UInt32 {
    pendingResponses.append(PendingResponse(number: sequence, connection: options.connection, isHead: options.isHead, topic: topic))
    if let origin = options.origin { pendingOrigins[sequence] = origin }
    if options.closes { hasFinalRequest = true }
    return sequence
  }

  /// Sends a response as soon as all earlier ones have been sent. `body` follows what `render` writes.
  func sendResponse(
    _ connection: Connection, _ sequence: UInt32, body: SharedBody? = nil,
    _ render: (ResponseOptions, inout ByteBuffer) -> Void
  ) {
    guard let index = pendingIndex(sequence), case .waiting = pendingResponses[index].state else { return }
    let options = options(of: pendingResponses[index])
    let start = connection.output.own.count
    render(options, &connection.output.own)
    if index > 0 {
      // The end of the output only served as memory.
      if let body { connection.output.own.append(body.bytes) }
      pendingResponses[index].state = .rendered
      renderedResponses[sequence] = connection.output.own.withUnsafeBytes { Bytes(copying: UnsafeRawBufferPointer(rebasing: $0[start...])) }
      renderedBytes += connection.output.own.count - start
      return connection.output.own.truncate(to: start)
    }
    if let body { connection.output.append(body) }
    removeFirstResponse()
    sendReadyResponses(connection, closes: options.closes)
  }

  @inline(__always) func removeFirstResponse() {
    let number = pendingResponses.removeFirst().number
    if !pendingOrigins.isEmpty { pendingOrigins[number] = nil }
  }

  /// Sends the responses that waited only for earlier ones.
  func sendReadyResponses(_ connection: Connection, closes: Bool = false) {
    var closes = closes
    sending: while var response = pendingResponses.first {
      switch response.state {
      case .waiting: break sending
      case .rendered:
        guard let bytes = renderedResponses.removeValue(forKey: response.number) else { break }
        renderedBytes -= bytes.count
        connection.output.own.append(bytes)
      case .published(let shard, let offset, let time, let isDuplicate):
        // The request may have arrived before the draining began. Without the header, the client would send its next one into the closed connection.
        if pendingResponses.count == 1, closesForDraining(connection) { response.connection = .close }
        let start = connection.output.own.count
        appendPublishResponse(response, Position(shard, offset), time, isDuplicate: isDuplicate, connection)
        // The other responses of a pipeline usually follow in this turn, and are as long.
        if start == 0 { _ = connection.output.own.reserve(min(connection.output.own.count * (pendingResponses.count - 1), 64 << 10)) }
      }
      if response.connection == .close { closes = true }
      removeFirstResponse()
    }
    discardAnsweredTopics()
    isLongPolling = false
    if closes || (pendingResponses.isEmpty && closesForDraining(connection)) {
      edge.closeWhenSent(connection)
      return
    }
    if pendingResponses.isEmpty {
      topics.removeAll()
      sendContinueIfDue(connection)
    }
    if !connection.isWriteScheduled { edge.scheduleWrite(connection) }
    resumeRequests(connection)
  }

  /// A draining node closes a connection after its last pending response, unless more requests have arrived.
  @inline(__always) private func closesForDraining(_ connection: Connection) -> Bool {
    edge.isDraining && deferredRequest == nil && connection.undecodedBytes == 0
  }

  /// Resumes requests that waited for earlier responses.
  func resumeRequests(_ connection: Connection) {
    guard isPaused else {
      if inputHasEnded, pendingResponses.isEmpty { connection.closesWhenSent = true }
      return
    }
    if let deferred = deferredRequest {
      guard pendingResponses.isEmpty else { return }
      deferredRequest = nil
      isPaused = false
      deferred.run(connection)
      if connection.isClosed { return }
    } else if pendingResponses.count <= RequestLimits.pipelined / 2 {
      isPaused = false
    }
    // Input that is already buffered is decoded after the responses have been written.
    if inputHasEnded, pendingResponses.isEmpty, connection.undecodedBytes == 0 { connection.closesWhenSent = true }
  }

  /// Sends JSON that no cache may store.
  func respond(_ connection: Connection, _ sequence: UInt32, json: borrowing ByteBuffer) {
    json.withUnsafeBytes { body in
      sendResponse(connection, sequence) { options, buffer in
        edge.http.appendResponse(.ok, "application/json", body, options, into: &buffer) {
          HTTPFieldEncoder.field("Cache-Control", "no-store", into: &$0)
        }
      }
    }
  }

  /// Sends a short response, in order.
  func respond(
    _ connection: Connection, _ options: ResponseOptions, _ status: HTTPStatus, _ type: StaticString, _ text: StaticString
  ) {
    let sequence = reserveResponse(options)
    sendResponse(connection, sequence) { options, buffer in
      let body = UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount)
      edge.http.appendResponse(status, type, body, options, into: &buffer) { _ in }
    }
  }
}
