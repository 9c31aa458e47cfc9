internal import Core
internal import EdgeKit
internal import HTTP
internal import Security

extension HTTPSession {
  /// Decodes requests until the input ends or too many are pending. Returns the number of consumed bytes.
  func decode(_ input: RawSpan, _ client: Client) -> Int {
    var offset = 0
    // Where a body that has arrived in one piece lies in the input. Its request ends in the next step.
    var wholeBody: Range<Int>?
    defer { client.releaseInput(upTo: offset - (bodyPublisher?.unpublishedBytes ?? body.count)) }
    // Credentials can expire within a body. The edge would then close the connection without an answer.
    if isTooLargeBeforeSignIn(body.count, client), case .collectingBody = state.phase { checkLargeBody(client) }
    while !isInputPaused(client) {
      let rest = input.extracting(offset..<input.byteCount)
      if rest.byteCount > 0, case .betweenRequests = state.phase, case let consumed = publishRepeated(rest, client),
        consumed > 0
      {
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
        if case .collectingBody = state.phase, head.isBodyDivided { beginPublishingBody(client) }
        return offset
      case .head(let consumed):
        headArrived(rest.extracting(0..<consumed), client)
        offset += consumed
        if client.isClosed { return offset }
      case .body(let range, let consumed):
        if head.isBodyDivided {
          publishBody(rest.extracting(range), client)
          if client.isClosed || client.session !== self { return offset }
        } else if body.isEmpty, head.contentLength == range.count, !isTooLargeBeforeSignIn(range.count, client) {
          wholeBody = offset + range.lowerBound..<offset + range.upperBound
        } else {
          keepBody(rest.extracting(range), client)
        }
        offset += consumed
      case .end(let consumed):
        offset += consumed
        if let range = wholeBody.take() {
          requestEnded(body: input.extracting(range), client)
        } else {
          requestEnded(body: body.bytes, client)
        }
        discardBody()
        guard !client.isClosed, client.session === self else { return offset }
        if offset < input.byteCount, case .betweenRequests = state.phase, client.yieldTurn() { return offset }
      case .failure(.bodyTooLarge) where bodyPublisher == nil:
        // A head whose Content-Length is too large has been decoded, but is still in the input.
        if isInsideRequest { rejectLargeBody(head: headSpan, client) } else { rejectLargeBody(head: rest, client) }
        return input.byteCount
      case .failure(let failure):
        rejectMalformedRequest(failure, client)
        return input.byteCount
      }
    }
    return offset
  }

  private func headArrived(_ bytes: RawSpan, _ client: Client) {
    state.headArrived()
    unfinishedSince = nil
    lastPublish = nil
    headBytes.removeAll()
    headBytes.append(bytes)
    body.removeAll()
    reserveMemory(client)
    route = http.router.route(of: &head, headSpan)
    if let proxy { findAddress(behind: proxy, client) }
    if client.isFromReserve, !route.traits.contains(.isHealthCheck) { return refuseAtFullNode(client) }
    wasAccessEnforced = edge.isAccessEnforced
    if wasAccessEnforced { signIn(client) }
    responses.owesContinue = head.expectsContinue
    sendContinueIfDue(client)
  }

  private func refuseAtFullNode(_ client: Client) {
    var options = responseOptions(client)
    if case .allowed(let value) = decideOrigin(head: headSpan) { options.origin = Bytes(value) }
    client.refuse(with: http.nodeFullResponse(options))
  }

  private func requestEnded(body: RawSpan, _ client: Client) {
    edge.counters.requests += 1
    unfinishedSince = nil
    responses.owesContinue = false
    guard !head.isBodyDivided else { return publishEndOfBody(client) }
    if case .discardingBody(let options, let problem) = state.phase {
      state.requestEnded()
      respondWithProblem(client, reserveResponse(options), problem)
    } else {
      state.requestEnded()
      requestArrived(client, body: body)
    }
    if responses.isFull { pauseForFullPipeline() }
  }

  func pauseForFullPipeline() { if case .betweenRequests = state.phase { state.pipelineFilled() } }

  /// The body size that is buffered without checking permissions: the edge's limit before sign-in, minus two chunk
  /// headers.
  private static var uncheckedBodyBytes: Int { RequestLimits.bytesBeforeSignIn - 2 * HTTPLimits.standard.chunkLine }

  private func isTooLargeBeforeSignIn(_ bytes: Int, _ client: Client) -> Bool {
    bytes > Self.uncheckedBodyBytes && client.mustSignIn
  }

  private func keepBody(_ piece: RawSpan, _ client: Client) {
    guard case .collectingBody = state.phase else { return }
    let limit = Self.uncheckedBodyBytes
    if wasAccessEnforced, body.count <= limit, body.count + piece.byteCount > limit { checkLargeBody(client) }
    if case .collectingBody = state.phase { body.append(piece) }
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
      let problem = record(error, topic: requestedTopic, client)
      state.discardBody(respondingWith: problem, options)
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

  /// Rejects a request that violates the protocol. The connection closes after the response, which follows all earlier
  /// ones.
  func rejectMalformedRequest(
    _ failure: HTTPDecodeError, sizeLimit: UInt32? = nil, origin: Bytes? = nil, _ client: Client
  ) {
    edge.counters.protocolErrors += 1
    // Without a valid head, the address is still that of the proxy's previous request.
    if let proxy, !isInsideRequest { client.address = proxy }
    var problem = client.recorded(
      Problem(Problem.Kind(rawValue: failure.status.rawValue) ?? .badRequest, "\(failure.explanation)"),
      topic: isInsideRequest ? requestedTopic : Bytes())
    problem.sizeLimit = sizeLimit
    if case .publishingBody(let publisher) = state.phase {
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
    let allowance = isInsideRequest ? route.bodyAllowance : http.router.route(of: &head, span).bodyAllowance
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
    options.isForEventSource = isFromEventSource
    return options
  }

  /// Throws if the current request is refused before its operation begins. The origin is set also then, so that a web
  /// page can read the refusal.
  func examineRequest(_ client: Client, _ options: inout ResponseOptions) throws(Problem) {
    let edge = edge
    let span = headSpan
    let traits = route.traits
    try checkHost(client)
    var refusedOrigin: String?
    switch decideOrigin(head: span) {
    case .noOrigin: break
    case .allowed(let value): options.origin = Bytes(value)
    case .refused: if !traits.contains(.acceptsAnyOrigin) { refusedOrigin = head.first(.origin).map { span.text($0) } }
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
    if let refusedOrigin {
      throw Problem(
        .forbidden,
        "This node does not accept requests from web pages of the origin \(quoted(refusedOrigin)) (CORS). To allow them, add the origin to --origins."
      )
    }
    try requireAccessToRoute(client)
  }

  private func requestArrived(_ client: Client, body: RawSpan) {
    var options = responseOptions(client)
    do { try examineRequest(client, &options) } catch let problem {
      let request = Request(self, route, options, body: Bytes(), client)
      return request.respond(record(problem, topic: requestedTopic, client))
    }
    guard route.handler != nil else { return publish(client, options, body: body) }
    let body = Bytes(copying: body)
    if !route.traits.contains(.isPipelined) {
      guard responses.isEmpty else {
        state.deferRequest(options, body: body)
        return reserveMemory(client)
      }
      state.routeStarted(closes: options.closes)
    }
    dispatch(options, body: body, client)
  }

  private func dispatch(_ options: ResponseOptions, body: Bytes, _ client: Client) {
    let request = Request(self, route, options, body: body, client)
    do throws(Problem) { try route.handler?(request) } catch {
      request.respond(record(error, topic: requestedTopic, client))
    }
    request.body = Bytes()
  }

  func dispatchDeferred(_ client: Client) {
    guard responses.isEmpty, case .deferred(let options, let body) = state.phase else { return }
    state.routeStarted(closes: options.closes)
    reserveMemory(client)
    dispatch(options, body: body, client)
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
}
