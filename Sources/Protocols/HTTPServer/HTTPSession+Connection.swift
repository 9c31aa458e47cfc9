internal import Clocks
internal import Core
internal import EdgeKit
internal import HTTP
internal import Security
internal import ShardAPI

/// How HTTP reacts to what happens on its connection.
extension HTTPSession: ClientProtocol {
  var profile: ClientProfile { ClientProfile(http.transport) }
  func status(of client: Client) -> ClientStatus {
    var status = ClientStatus(isIdle: isIdle(client))
    status.onlyInspects = route.traits.contains(.needsNoCluster) && route.privilege != .admin
    // A load balancer keeps its connections open, for the requests of any user or for health checks.
    let isChecking = route.traits.isSuperset(of: [.isPublic, .isHealthCheck]) && !isInsideRequest
    status.needsNoPermission = proxy != nil || isChecking || !responses.isEmpty
    switch state.phase {
    case .inRoute, .inLastRoute:
      status.awaitsRead = head.method == .get || head.method == .head || head.method == .query
    default: break
    }
    return status
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: connectionStarted(client)
    case .inputHandled: inputHandled(client)
    case .timer: timerFired(client)
    case .signedIn(let result): signedIn(result, client)
    case .signInExpired: signInExpired(client)
    // Every new request is checked again. A request that is being answered was allowed when it arrived.
    case .accessEnded: break
    // A client in the middle of a request receives its response first; the connection then closes.
    case .drain: if isIdle(client) { client.closeWhenSent() }
    case .inputEnded: inputEnded(client)
    case .ended: connectionEnded(client)
    default: client.handleByDefault(event)
    }
  }

  /// The time in which a connection from the reserve must receive its response.
  private static let reserveTimeout = TimeSpan.seconds(2)

  // MARK: Input

  func connectionStarted(_ client: Client) {
    if edge.settings.isTrustedProxy(client.address) { proxy = client.address }
    client.setTimer(after: client.isFromReserve ? Self.reserveTimeout : http.settings.idleTimeout)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    lastInput = edge.runningTime
    decoder.limitNextBody(to: edge.clusterSettings.maximumMessage)
    // Nothing is consumed before the first head is complete, so the input still begins with the connection's first byte.
    if headBytes.isEmpty, input.byteCount >= 4 {
      let isHTTP2 =
        edge.socketFacts.applicationProtocol(of: client).map { $0 == "h2" }
        ?? input.withUnsafeBytes { $0.starts(with: "PRI ".utf8) }
      if isHTTP2, !edge.socketFacts.isCarried(client) { return startHTTP2(&input, client) }
    }
    return decode(input.bytes, client)
  }

  /// The client has chosen HTTP/2 with ALPN or, without that, has begun with its preface (RFC 9113, section 3).
  private func startHTTP2(_ input: inout MutableRawSpan, _ client: Client) -> Int {
    let session = HTTP2Session(http)
    client.clearTimer()
    client.speak(session)
    session.handle(.started, client)
    return session.receive(&input, from: client)
  }

  func isInputPaused(_ client: Client) -> Bool {
    switch state.phase {
    case .betweenRequests, .collectingBody, .discardingBody: break
    case .publishingBody(let publisher): if publisher.isFull { return true }
    case .signingIn, .storingBody, .pipelineFull, .deferred, .inRoute, .inLastRoute, .closing: return true
    }
    return client.output.pendingBytes + responses.renderedBytes > RequestLimits.queuedResponseBytes
  }

  /// The fields of an HTTP/2 request can be much larger than their compressed form.
  func reserveMemory(_ client: Client) {
    let deferredBytes = if case .deferred(_, let body) = state.phase { body.count } else { 0 }
    client.reserve(headBytes.count + responses.renderedBytes + deferredBytes, in: &memory)
  }

  func inputHandled(_ client: Client) {
    if let bodyPublisher {
      bodyPublisher.flush(client)
      if bodyPublisher.problem != nil { finishPublishingBody(client) }
      return
    }
    if client.undecodedBytes == 0, !isInsideRequest {
      unfinishedSince = nil
    } else if !isInputPaused(client), !client.isFromReserve {
      startRequestTimer(client)
    }
  }

  func inputEnded(_ client: Client) {
    if case .publishingBody = state.phase { return client.close() }
    if isRequestTruncated(client) { return rejectMalformedRequest(.truncated, client) }
    // A client that only closed its sending side may still wait for responses.
    if responses.isEmpty, client.output.isEmpty { return client.close() }
    state.close()
    client.closesWhenSent = responses.isEmpty
  }

  /// Whether the input ended within a request. A single empty line after a request is allowed.
  private func isRequestTruncated(_ client: Client) -> Bool {
    let count = client.undecodedBytes
    if !isInsideRequest, count > 0, count <= 2, isAtEmptyLine { return false }
    return decoder.isInsideMessage(pending: count)
  }

  // MARK: Closing

  /// Discards the pending requests of a connection that closes.
  func connectionEnded(_ client: Client) {
    awaitedPublishes = []
    let phase = state.phase
    state.close()
    if case .publishingBody(let publisher) = phase { publisher.interrupt(client) }
    responses.removeAll()
  }

  /// Whether every complete request has been answered.
  private func hasAnsweredAll(_ client: Client) -> Bool { responses.isEmpty && !isDeferring && client.output.isEmpty }

  /// Whether the connection is between two requests.
  func isIdle(_ client: Client) -> Bool {
    hasAnsweredAll(client) && !decoder.isInsideMessage(pending: client.undecodedBytes)
  }

  // MARK: Timeouts

  /// Starts the timeout of a request that has not arrived completely.
  private func startRequestTimer(_ client: Client) {
    if unfinishedSince == nil {
      unfinishedSince = edge.runningTime
      client.setTimer(after: isInsideRequest ? http.settings.bodyPauseTimeout : http.settings.headTimeout)
    }
  }

  private func signInExpired(_ client: Client) {
    let isSigningIn = if case .signingIn = state.phase { true } else { false }
    guard isSigningIn || decoder.isInsideMessage(pending: client.undecodedBytes) else { return client.closeWhenSent() }
    guard isSigningIn || signInProblem?.kind == .unavailable else { return timeOut(client) }
    // The client has sent credentials, so it is the node that is late.
    let problem = Problem(.unavailable, "The node could not check the credentials in time. Try again in a moment.")
    signInProblem = problem
    var options = ResponseOptions(connection: .close)
    // Only a request that is signing in is sure to have a complete head, from which to take the CORS origin.
    if isSigningIn {
      options = responseOptions(client)
      try? examineRequest(client, &options)
    }
    options.connection = .close
    respondWithProblem(client, reserveResponse(options), problem)
  }

  private func timeOut(_ client: Client) {
    respondWithProblem(
      client, reserveResponse(ResponseOptions(connection: .close)),
      Problem(.requestTimeout, "The request did not arrive completely in time. Send it again on a new connection."))
  }

  func timerFired(_ client: Client) {
    if client.isFromReserve { return client.refuse(with: http.nodeFullResponse()) }
    if let publisher = bodyPublisher {
      publisher.renewLease(client)
      return finishPublishingBody(client)
    }
    let isUnfinished = (isInsideRequest || client.undecodedBytes > 0) && !isInputPaused(client)
    if isUnfinished {
      let since = unfinishedSince ?? edge.runningTime
      let hasStopped = edge.runningTime - lastInput >= http.settings.bodyPauseTimeout
      let allowed = isInsideRequest ? http.settings.bodyTimeout : http.settings.headTimeout
      if edge.runningTime - since >= allowed || hasStopped { return timeOut(client) }
      return client.setTimer(after: TimeSpan.seconds(1))
    }
    unfinishedSince = nil
    let idle = edge.runningTime - lastInput
    if hasAnsweredAll(client), idle >= http.settings.idleTimeout {
      client.close()
    } else {
      client.setTimer(
        after: max(TimeSpan.seconds(1), TimeSpan(nanoseconds: http.settings.idleTimeout.nanoseconds - idle.nanoseconds))
      )
    }
  }
}
