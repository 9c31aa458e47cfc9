internal import Core
internal import EdgeKit
internal import HTTP
internal import Security

extension HTTPSession {
  /// Decodes requests until the input ends or too many are pending. Returns the number of consumed bytes.
  func decode(_ input: RawSpan, _ client: Client) -> Int {
    var offset = 0
    defer { client.releaseInput(upTo: offset - (bodyPublisher?.unpublishedBytes ?? body.count)) }
    // Credentials can expire within a body. The edge would then close the connection without an answer.
    if body.count > Self.uncheckedBodyBytes, client.mustSignIn { checkLargeBody(client) }
    while !isInputPaused(client) {
      let rest = input.extracting(offset..<input.byteCount)
      if rest.byteCount > 0, bodyStarted == nil, case let consumed = publishRepeated(rest, client), consumed > 0 {
        unfinishedSince = nil
        offset += consumed
        guard !client.isClosed, client.session === self else { return offset }
        continue
      }
      switch decoder.next(rest, head: &head, allowance: { http.router.route(of: &$0, $1).bodyAllowance }) {
      case .needMore:
        isAtEmptyLine = rest.byteCount > 0 && rest.byte(at: 0) == UInt8(ascii: "\r")
        // Start before the first piece of the body, which can take long. The producer needs its lease or its refusal
        // now.
        if bodyStarted != nil, head.isBodyDivided, bodyPublisher == nil { beginPublishingBody(client) }
        return offset
      case .head(let consumed):
        unfinishedSince = nil
        lastPublish = nil
        headBytes.removeAll()
        headBytes.append(rest.extracting(0..<consumed))
        body.removeAll()
        reserveMemory(client)
        offset += consumed
        headArrived(client)
        if client.isClosed { return offset }
      case .body(let range, let consumed):
        if head.isBodyDivided {
          publishBody(rest.extracting(range), client)
          if client.isClosed || client.session !== self { return offset }
        } else if body.isEmpty, head.contentLength == range.count {
          wholeBodyRange = offset + range.lowerBound..<offset + range.upperBound
        } else {
          keepBody(rest.extracting(range), client)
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
          publishEndOfBody(client)
        } else if let (options, problem) = bodyRefusal.take() {
          respondWithProblem(client, reserveResponse(options), problem)
        } else if let range = wholeBodyRange.take() {
          requestArrived(client, body: input.extracting(range))
        } else {
          requestArrived(client, body: body.bytes)
        }
        guard !client.isClosed, client.session === self else { return offset }
        if pendingResponses.count >= Self.maximumPipelined { isPaused = true }
        if offset < input.byteCount, !isPaused, client.yieldTurn() { return offset }
      case .failure(.bodyTooLarge) where !hasFinalRequest:
        // A head whose Content-Length is too large has been decoded, but is still in the input.
        if bodyStarted == nil { rejectLargeBody(head: rest, client) } else { rejectLargeBody(head: headSpan, client) }
        return input.byteCount
      case .failure(let failure):
        rejectMalformedRequest(failure, client)
        return input.byteCount
      }
    }
    return offset
  }

  /// The body size that is buffered without checking permissions: the edge's limit before sign-in, minus two chunk
  /// headers.
  private static var uncheckedBodyBytes: Int { RequestLimits.bytesBeforeSignIn - 2 * HTTPLimits.standard.chunkLine }

  private func keepBody(_ piece: RawSpan, _ client: Client) {
    guard bodyRefusal == nil else { return }
    let limit = Self.uncheckedBodyBytes
    if wasAccessEnforced, body.count <= limit, body.count + piece.byteCount > limit { checkLargeBody(client) }
    if bodyRefusal == nil { body.append(piece) }
  }

  /// Keeps a large body only if the client may make the request. The response follows the body in any case, because
  /// many clients cannot read it earlier.
  private func checkLargeBody(_ client: Client) {
    var options = responseOptions(client)
    do throws(Problem) {
      try examineRequest(client, &options)
      if route.handler == nil { try requireAccessToRequestedTopic(client) }
      if client.mustSignIn { throw client.accessProblem("You may not send a body of this size.") }
    } catch {
      bodyRefusal = (options, record(error, topic: requestedTopic, client))
      discardBody()
    }
  }

  private func requireAccessToRequestedTopic(_ client: Client) throws(Problem) {
    let topic = requestedTopic
    guard Topic.validationError(topic.bytes) == nil else { return }
    do { try client.requireAccess(toTopic: topic.bytes) } catch {
      edge.counters.publishErrors += 1
      throw error
    }
  }

  func headArrived(_ client: Client) {
    let edge = edge
    route = http.router.route(of: &head, headSpan)
    if let proxy { findAddress(behind: proxy, client) }
    if client.isFromReserve, !route.traits.contains(.isHealthCheck) { return client.refuse(as: .http) }
    wasAccessEnforced = edge.isAccessEnforced
    if wasAccessEnforced { signIn(client) }
    if head.hasBody { bodyStarted = edge.runningTime }
    mustSendContinue = head.expectsContinue
    if pendingResponses.isEmpty { sendContinueIfDue(client) }
  }

  /// Sends `100 Continue` to a client that waits for it, after all earlier responses.
  func sendContinueIfDue(_ client: Client) {
    guard mustSendContinue else { return }
    mustSendContinue = false
    HTTPResponseEncoder.continueResponse(into: &client.output.own)
    client.scheduleWrite()
  }

  /// Rejects a request that violates the protocol. The connection closes after the response, which follows all earlier
  /// ones.
  func rejectMalformedRequest(
    _ failure: HTTPDecodeError, sizeLimit: UInt32? = nil, origin: Bytes? = nil, _ client: Client
  ) {
    edge.counters.protocolErrors += 1
    // Without a valid head, the address is still that of the proxy's previous request.
    if let proxy, bodyStarted == nil { client.address = proxy }
    var problem = client.recorded(
      Problem(Problem.Kind(rawValue: failure.status.rawValue) ?? .badRequest, "\(failure.explanation)"),
      topic: bodyStarted == nil ? Bytes() : requestedTopic)
    problem.sizeLimit = sizeLimit
    if let publisher = bodyPublisher, !publisher.hasEnded {
      publisher.fail(problem)
      return finishPublishingBody(client)
    }
    var options = ResponseOptions(connection: .close)
    options.origin = origin
    respondWithProblem(client, reserveResponse(options), problem, as: failure.status)
  }

  /// Rejects a body that is too large, and names the limit so that the client can split the body. The response has CORS
  /// headers. Without them, a web page would see a network error, and send the same body again.
  private func rejectLargeBody(head span: RawSpan, _ client: Client) {
    let allowance = bodyStarted == nil ? http.router.route(of: &head, span).bodyAllowance : route.bodyAllowance
    let limit = UInt32(clamping: max(edge.clusterSettings.maximumMessage, allowance))
    var origin: Bytes?
    if case .allowed(let value) = decideOrigin(head: span) { origin = Bytes(value) }
    rejectMalformedRequest(.bodyTooLarge, sizeLimit: limit, origin: origin, client)
  }

  private func decideOrigin(head span: RawSpan) -> OriginPolicy.Decision {
    guard let origin = head.first(.origin) else { return .noOrigin }
    return http.settings.origins.decide(origin: span.text(origin), host: head.authority.map { span.text($0) })
  }

  /// How the response to the current request must be sent. `examineRequest` adds the origin.
  func responseOptions(_ client: Client) -> ResponseOptions {
    var options = ResponseOptions(
      connection: HTTPResponseEncoder.connection(for: head, closing: edge.isDraining || client.isFromReserve))
    options.isHead = head.method == .head
    return options
  }

  /// Throws if the current request is refused before its operation begins. The origin is set also then, so that a web
  /// page can read the refusal.
  func examineRequest(_ client: Client, _ options: inout ResponseOptions) throws(Problem) {
    let edge = edge
    let span = headSpan
    let traits = route.traits
    try checkHost(client)
    var isRefusedOrigin = false
    switch decideOrigin(head: span) {
    case .noOrigin: break
    case .allowed(let value): options.origin = Bytes(value)
    case .refused: isRefusedOrigin = !traits.contains(.acceptsAnyOrigin)
    }
    if edge.isDraining, traits.contains(.isLongLived) {
      throw Problem(.unavailable, "This node is draining and accepts no new subscribers. Connect to another node.")
    }
    // During a lockout the access rules can be missing, and every client would count as an administrator. So only
    // public routes remain.
    let isLockedOut = edge.lockout != nil && !traits.isSuperset(of: [.isPublic, .needsNoCluster])
    if isLockedOut || (edge.settings.isForming && !traits.contains(.needsNoCluster)) {
      let reason = edge.lockout ?? edge.node.notReadyReason ?? "This node is not part of a cluster yet."
      var problem = Problem(.unavailable, reason)
      if head.method != .get, head.method != .head { problem.outcome = .refused }
      throw problem
    }
    if isRefusedOrigin {
      throw Problem(
        .forbidden,
        "This node does not accept requests from web pages of this origin. To allow it, add the origin to --origins.")
    }
    try requireAccessToRoute(client)
  }

  func requestArrived(_ client: Client, body: RawSpan) {
    var options = responseOptions(client)
    do { try examineRequest(client, &options) } catch let problem {
      let request = Request(self, route, options, body: Bytes(), client)
      return request.respond(record(problem, topic: requestedTopic, client))
    }
    guard route.handler != nil else { return publish(client, options, body: body) }
    let body = Bytes(copying: body)
    guard !route.traits.contains(.isPipelined), !pendingResponses.isEmpty else {
      return dispatch(options, body: body, client)
    }
    isPaused = true
    deferredRequest = (options, body)
    reserveMemory(client)
  }

  private func dispatch(_ options: ResponseOptions, body: Bytes, _ client: Client) {
    let request = Request(self, route, options, body: body, client)
    // The response ends the pause.
    if !route.traits.contains(.isPipelined) { isPaused = true }
    do throws(Problem) { try route.handler?(request) } catch {
      request.respond(record(error, topic: requestedTopic, client))
    }
    request.body = Bytes()
  }

  /// Reserves the next response in order, and returns its number. Every reserved response must be sent.
  func reserveResponse(_ options: ResponseOptions) -> UInt32 {
    reserveResponse(edge.requestNumbers.next(), options, topic: 0..<0)
  }

  @inline(__always) func reserveResponse(_ sequence: UInt32, _ options: ResponseOptions, topic: Range<Int>) -> UInt32 {
    pendingResponses.append(
      PendingResponse(number: sequence, connection: options.connection, isHead: options.isHead, topic: topic))
    if let origin = options.origin { pendingOrigins[sequence] = origin }
    if options.closes { hasFinalRequest = true }
    return sequence
  }

  /// Sends a response as soon as all earlier ones have been sent. `body` follows what `render` writes.
  func sendResponse(
    _ client: Client, _ sequence: UInt32, body: SharedBody? = nil,
    _ render: (ResponseOptions, inout ByteBuffer) -> Void
  ) {
    guard let index = pendingIndex(sequence), case .waiting = pendingResponses[index].state else { return }
    let options = options(of: pendingResponses[index])
    let start = client.output.own.count
    render(options, &client.output.own)
    if index > 0 {
      // Earlier responses are still pending. Move this response out of the output, which only served as scratch space.
      if let body { client.output.own.append(body.bytes) }
      pendingResponses[index].state = .rendered
      renderedResponses[sequence] = client.output.own.withBytes { Bytes(copying: $0.extracting(start...)) }
      renderedBytes += client.output.own.count - start
      client.output.own.truncate(to: start)
      return reserveMemory(client)
    }
    if let body { client.output.append(body) }
    removeFirstResponse()
    sendReadyResponses(client, closes: options.closes)
  }

  @inline(__always) func removeFirstResponse() {
    let number = pendingResponses.removeFirst().number
    if !pendingOrigins.isEmpty { pendingOrigins[number] = nil }
  }

  /// Sends the responses that waited only for earlier ones.
  func sendReadyResponses(_ client: Client, closes: Bool = false) {
    var closes = closes
    sending: while var response = pendingResponses.first {
      switch response.state {
      case .waiting: break sending
      case .rendered:
        guard let bytes = renderedResponses.removeValue(forKey: response.number) else { break }
        renderedBytes -= bytes.count
        reserveMemory(client)
        client.output.own.append(bytes)
      case .published(let shard, let offset, let time, let isDuplicate):
        // The request may have arrived before the draining began. Without the header, the client would send its next
        // one into the closed connection.
        if pendingResponses.count == 1, closesForDraining(client) { response.connection = .close }
        let start = client.output.own.count
        appendPublishResponse(response, Position(shard, offset), time, isDuplicate: isDuplicate, client)
        // The other responses of a pipeline usually follow in this turn, and are as long.
        if start == 0 {
          _ = client.output.own.reserve(min(client.output.own.count * (pendingResponses.count - 1), 64 << 10))
        }
      }
      if response.connection == .close { closes = true }
      removeFirstResponse()
    }
    discardAnsweredTopics()
    if closes || (pendingResponses.isEmpty && closesForDraining(client)) {
      client.closeWhenSent()
      return
    }
    if pendingResponses.isEmpty {
      topics.removeAll()
      sendContinueIfDue(client)
    }
    if !client.isWriteScheduled { client.scheduleWrite() }
    resumeRequests(client)
  }

  /// A draining node closes a connection after its last pending response, unless more requests have arrived.
  @inline(__always) private func closesForDraining(_ client: Client) -> Bool {
    edge.isDraining && deferredRequest == nil && client.undecodedBytes == 0
  }

  /// Resumes requests that waited for earlier responses.
  func resumeRequests(_ client: Client) {
    guard isPaused else {
      if inputHasEnded, pendingResponses.isEmpty { client.closesWhenSent = true }
      return
    }
    if deferredRequest != nil {
      // The results of one batch can end the wait of thousands of requests.
      if pendingResponses.isEmpty { client.runInTurn { self.dispatchDeferred(client) } }
      return
    }
    if pendingResponses.count <= Self.maximumPipelined / 2 { isPaused = false }
    closeIfAnswered(client)
  }

  private func dispatchDeferred(_ client: Client) {
    guard pendingResponses.isEmpty, let deferred = deferredRequest.take() else { return }
    reserveMemory(client)
    isPaused = false
    dispatch(deferred.options, body: deferred.body, client)
    if client.session === self { closeIfAnswered(client) }
  }

  private func closeIfAnswered(_ client: Client) {
    // Input that is already buffered is decoded after the responses have been written.
    if inputHasEnded, pendingResponses.isEmpty, client.undecodedBytes == 0 { client.closesWhenSent = true }
  }

  /// Records the problem as a refusal, unless it says that something does not exist or comes from a public route, such
  /// as a health check.
  @discardableResult func record(_ problem: Problem, topic: @autoclosure () -> Bytes = Bytes(), _ client: Client)
    -> Problem
  {
    let isAnswer = problem.kind == .notFound || problem.kind == .gone || route.traits.contains(.isPublic)
    return isAnswer || problem.isRecorded ? problem : client.recorded(problem, topic: topic())
  }

  /// The topic in the path of the current request, which need not be valid; empty if there is none.
  var requestedTopic: Bytes {
    let start = Router.topicsPath.description.utf8
    var topic = ByteBuffer()
    guard headSpan.text(head.path).utf8.starts(with: start),
      PercentCoding.decode(head.path.dropFirst(start.count), in: headSpan, into: &topic)
    else { return Bytes() }
    return topic.freeze()
  }

  func respondWithProblem(_ client: Client, _ sequence: UInt32, _ problem: Problem, as status: HTTPStatus? = nil) {
    record(problem, client)
    sendResponse(client, sequence) { options, buffer in append(problem, as: status, options, into: &buffer) { _ in } }
  }

  func append(
    _ problem: Problem, as status: HTTPStatus? = nil, _ options: ResponseOptions, into buffer: inout ByteBuffer,
    fields: (inout ByteBuffer) -> Void
  ) {
    http.append(problem, as: status, options, into: &buffer) { buffer in
      fields(&buffer)
      if problem.kind == .unauthorized { appendChallenge(into: &buffer) }
    }
  }
}
