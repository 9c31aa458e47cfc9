internal import Clocks
internal import Core
internal import Feeds
internal import HTTP

/// How HTTP reacts to what happens on its connection.
extension HTTPSession: ClientProtocol {
  var transport: Transport { isLongPolling ? .longPoll : .http }
  var traits: ClientTraits { .keepsOutputMemory }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    switch event {
    case .started: connectionStarted(connection)
    case .inputHandled: inputHandled(connection)
    case .timer: timerFired(connection)
    case .waiting(let isWaiting): isPaused = isWaiting
    case .streamInterrupted: longPollTimedOut(connection)
    case .signedIn(let result): signedIn(result, connection)
    case .accessEnded(let end): accessEnded(end, connection)
    case .drain: drain(connection)
    case .inputEnded: inputEnded(connection)
    // No one waits for a long-poll any more. A client that only closed its sending side still does.
    case .disconnected: if isLongPolling { edge.close(connection) }
    case .ended: connectionEnded(connection)
    default: connection.handleByDefault(event)
    }
  }

  // MARK: Input

  func connectionStarted(_ connection: Connection) {
    edge.setTimer(connection, after: connection.budgetPool == .reserve ? EdgeReactor.reserveTimeout : edge.settings.idleTimeout)
  }

  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int {
    if !hasReceivedInput, input.count >= 4 {
      hasReceivedInput = true
      let isHTTP2 = edge.host.applicationProtocol(of: connection.socket).map { $0 == "h2" } ?? input.starts(with: "PRI ".utf8)
      if isHTTP2, !connection.socket.isStream { return startHTTP2(input, connection) }
    }
    return decode(UnsafeRawBufferPointer(input).bytes, connection)
  }

  /// The client has chosen HTTP/2 with ALPN or, without that, has begun with its preface (RFC 9113, section 3).
  private func startHTTP2(_ input: UnsafeMutableRawBufferPointer, _ connection: Connection) -> Int {
    let client = HTTP2Session(edge)
    edge.clearTimer(connection)
    connection.client = client
    connection.notify(.started)
    return client.receive(input, from: connection)
  }

  func isInputPaused(_ connection: Connection) -> Bool {
    isPaused || isSigningIn || (hasFinalRequest && bodyPublisher == nil) || bodyPublisher?.isFull == true
      || connection.output.pendingBytes + renderedBytes > RequestLimits.queuedResponseBytes
  }

  /// The fields of an HTTP/2 request can be much larger than their compressed form.
  var heldBytes: Int { headBytes.count + renderedBytes }

  func inputHandled(_ connection: Connection) {
    if let bodyPublisher { return bodyPublisher.flush(connection) }
    if connection.undecodedBytes == 0, bodyStarted == nil {
      unfinishedSince = nil
    } else if !isInputPaused(connection), connection.budgetPool == .regular {
      startRequestTimer(connection)
    }
  }

  func inputEnded(_ connection: Connection) {
    if let publisher = bodyPublisher, !publisher.hasEnded { return edge.close(connection) }
    if isRequestTruncated(connection) { return rejectMalformedRequest(.truncated, connection) }
    // A client that only closed its sending side may still wait for responses.
    if pendingResponses.isEmpty, connection.output.isEmpty { return edge.close(connection) }
    inputHasEnded = true
    connection.closesWhenSent = pendingResponses.isEmpty
  }

  /// Whether the input ended within a request. A single empty line after a request is allowed.
  private func isRequestTruncated(_ connection: Connection) -> Bool {
    let count = connection.undecodedBytes
    if bodyStarted == nil, count > 0, count <= 2, let extras = connection.extras, extras.input.withUnsafeBytes({ $0[0] == UInt8(ascii: "\r") }) {
      return false
    }
    return decoder.isInsideMessage(pending: count)
  }

  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool {
    switch reply {
    case .read(let reply): return streamRequest?.receive(reply) ?? edge.consumers.handle(reply, connection)
    case .stream(let reply):
      streamRequest?.receive(reply)
      return true
    default: return false
    }
  }

  // MARK: Closing

  /// Discards the pending requests of a connection that changes its protocol or closes.
  func connectionEnded(_ connection: Connection) {
    if isLongPolling { endLongPoll(connection) }
    startingStream = nil
    streamRequest = nil
    bodyPublisher?.interrupt(connection)
    bodyPublisher = nil
    pendingResponses.removeAll()
    deferredRequest = nil
  }

  /// A client in the middle of a request receives its response first; the connection then closes.
  func drain(_ connection: Connection) {
    if startingStream != nil {
      startStream(connection).handle(.drain, connection)
    } else if isLongPolling {
      longPollTimedOut(connection)
    } else if isIdle(connection) {
      edge.closeWhenSent(connection)
    }
  }

  /// Whether the connection is between two requests.
  func isIdle(_ connection: Connection) -> Bool {
    pendingResponses.isEmpty && connection.output.isEmpty && !decoder.isInsideMessage(pending: connection.undecodedBytes)
  }

  // MARK: Timeouts

  /// Starts the timeout of a request that has not arrived completely.
  private func startRequestTimer(_ connection: Connection) {
    if unfinishedSince == nil {
      unfinishedSince = edge.host.instant
      edge.setTimer(connection, after: bodyStarted == nil ? edge.settings.headTimeout : edge.settings.bodyPauseTimeout)
    }
  }

  func timerFired(_ connection: Connection) {
    if connection.budgetPool == .reserve { return edge.rejectWhenFull(connection) }
    if isLongPolling { return longPollTimedOut(connection) }
    if startingStream != nil {
      _ = startStream(connection)
      return
    }
    if let publisher = bodyPublisher {
      publisher.renewLease(connection)
      return finishPublishingBody(connection)
    }
    let isUnfinished = (bodyStarted != nil || connection.undecodedBytes > 0) && !isInputPaused(connection)
    if isUnfinished {
      let since = bodyStarted ?? unfinishedSince ?? edge.host.instant
      let hasStopped = edge.host.instant - connection.lastActive >= edge.settings.bodyPauseTimeout
      let allowed = bodyStarted == nil ? edge.settings.headTimeout : edge.settings.bodyTimeout
      if edge.host.instant - since >= allowed || hasStopped {
        return respondWithProblem(
          connection, reserveResponse(ResponseOptions(connection: .close)),
          Problem(.requestTimeout, "The request did not arrive completely in time. Send it again on a new connection."))
      }
      return edge.setTimer(connection, after: TimeSpan.seconds(1))
    }
    unfinishedSince = nil
    let idle = edge.host.instant - connection.lastActive
    if pendingResponses.isEmpty, connection.reader == nil, connection.output.isEmpty, idle >= edge.settings.idleTimeout {
      edge.close(connection)
    } else {
      edge.setTimer(connection, after: max(TimeSpan.seconds(1), TimeSpan(nanoseconds: edge.settings.idleTimeout.nanoseconds - idle.nanoseconds)))
    }
  }
}
