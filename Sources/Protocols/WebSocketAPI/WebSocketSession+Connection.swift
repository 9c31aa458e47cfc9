internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ShardAPI
internal import ConsumerGroups
internal import WebSocket

/// The limits of one WebSocket.
enum WebSocketLimits {
  static let pendingPublishes = 1024
  static let pendingAcknowledgements = 1024
  /// The subscription changes that wait for an earlier one. With this many, or this many bytes of them, no further one
  /// is accepted.
  static let deferredOperations = 256
  static let deferredBytes = 1 << 20
  /// The consumer groups that one connection can join.
  static let workers = 64
  /// Bytes of an `id` or a `ref`.
  static let nameLength = 256
  /// The maximum message size on `/v1/echo`, which is for protocol tests. External test suites send up to 16 MiB.
  static let echoMessage = 32 << 20
}

/// How `tidings.v1` reacts to what happens on its connection.
extension WebSocketSession: ClientProtocol {
  var profile: ClientProfile { ClientProfile(service.transport, subscriber: self) }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: connectionStarted(client)
    case .timer: timerFired(client)
    case .notice(let notice): send(notice, client)
    case .probe: sendPing(client)
    case .silent:
      client.noteDisconnect(.keepAliveTimeout)
      client.closeWebSocket(.policyViolation, "no answer to a ping")
    case .signedIn(let result): signedIn(result, client)
    case .signInExpired:
      let detail = "Sign in with 'auth' right after connecting."
      sendError(client, OperationError(code: "unauthorized", detail: detail, refusal: .credentials))
      client.closeWebSocket(.policyViolation, "not signed in")
    case .accessExpires(let time): send(.expires(at: time), client)
    case .accessEnded(let end): accessEnded(end, client)
    case .drain: drain(client)
    case .outputSent: for (_, worker) in pending.workers { worker.resume() }
    case .ended: removeWorkers { _, _ in true }
    default: client.handleByDefault(event)
    }
  }

  private func connectionStarted(_ client: Client) {
    guard !isEcho else { return }
    client.markConnected()
    client.setTimer(after: edge.settings.heartbeat)
    send("welcome", client) { json in
      json.member("node", edge.settings.node.description)
      json.member("cluster", edge.settings.cluster.description)
      json.member("heartbeat", Int(edge.settings.heartbeat.milliseconds))
    }
  }

  func receive(_ bytes: inout MutableRawSpan, from client: Client) -> Int {
    lastInput = edge.runningTime
    let input = self.input ?? beginInput()
    defer { endInput(input) }
    var offset = 0
    while true {
      // Browsers compress even the message that signs in, so decompression is allowed before sign-in, with a lower
      // limit.
      if !isEcho { input.receiver.limitNextMessage(to: client.largestMessage) }
      switch input.receiver.next(&bytes, &offset, inflater: service.http.inflater) {
      case .needMore:
        return offset
      case .message(let message):
        input.receiver.read(message, in: bytes.bytes) {
          if isEcho { echo(message.kind, $0, client) } else { handleOperation(message.kind, $0, client) }
        }
      case let event:
        guard client.handleControl(event, in: bytes.bytes) else { return bytes.byteCount }
      }
      guard !client.isClosed, client.session === self else { return bytes.byteCount }
      if input.receiver.isBetweenMessages { client.releaseInput(upTo: offset) }
      if isInputPaused(client) || (offset < bytes.byteCount && client.yieldTurn()) { return offset }
    }
  }

  func isInputPaused(_ client: Client) -> Bool {
    isSigningIn || isWaitingForResults || client.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  func status(of client: Client) -> ClientStatus {
    var status = ClientStatus()
    // While the node lets the input wait, silence means nothing. The write timeout ends a client that receives nothing.
    status.lastInput = isInputPaused(client) || client.isWaitingForTurn ? edge.runningTime : lastInput
    return status
  }

  private func echo(_ kind: WebSocketMessageKind, _ message: RawSpan, _ client: Client) {
    if isCompressed, message.byteCount <= Deflater.largestMessage {
      edge.scratch.removeAll()
      service.echoDeflater.compress(message, into: &edge.scratch)
      edge.scratch.withBytes { WebSocketEncoder.append(kind.opcode, $0, isCompressed: true, into: &client.output.own) }
    } else {
      WebSocketEncoder.append(kind.opcode, message, into: &client.output.own)
    }
    client.scheduleWrite()
  }

  /// Sends a ping if the connection is idle and has no subscriptions. For subscribers, their shared stream does this.
  func timerFired(_ client: Client) {
    if client.output.isEmpty, edge.runningTime - lastInput >= edge.settings.heartbeat { sendPing(client) }
    client.setTimer(after: edge.settings.heartbeat)
  }

  private func sendPing(_ client: Client) {
    client.write { WebSocketEncoder.append(header: .ping, payloadCount: 0, into: &$0) }
  }

  func drain(_ client: Client) {
    if !isEcho { send("drain", client) { $0.member("reconnectAfter", edge.reconnectMilliseconds()) } }
    // Not 1012, "service restart": a draining node may not return.
    client.closeWebSocket(.goingAway, "this node is draining; connect to another node")
  }

  // MARK: Sending

  /// Sends an operation to this client alone. `id` and `reference` are the client's own names of its request, as JSON.
  func send(
    _ operation: StaticString, id: Bytes? = nil, reference: Bytes? = nil, _ client: Client,
    _ members: (inout JSONBuilder) -> Void = { _ in }
  ) {
    client.output.own.append(operation: operation) { json in
      json.member("id", json: id ?? Bytes())
      json.member("ref", json: reference ?? Bytes())
      members(&json)
    }
    client.scheduleWrite()
  }

  func send(_ notice: Notice, _ client: Client) { send(notice.name, client) { $0.members(of: notice.object) } }

  func sendError(_ client: Client, _ error: OperationError, id: Bytes? = nil, reference: Bytes? = nil) {
    if let reason = error.refusal { client.recordRefusal(reason, error.detail) }
    send("error", id: id, reference: reference, client) { json in
      json.member("code", error.code.description)
      json.member("detail", error.detail)
      if let outcome = error.outcome { json.member("outcome", outcome.rawValue) }
      if let seconds = error.retryAfterSeconds { json.member("retryAfter", seconds) }
      json.member(refused: error.refusedFilters)
      json.member(skipped: error.skippedFilters)
    }
  }

  // MARK: Results

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    guard let index = pending.publishes.index(ofRequest: number, { $0.sequence }) else { return }
    let finished = pending.finishPublish(at: index)
    let reference = finished.reference
    // Reading resumes when the response has been sent.
    if isWaitingForResults { isWaitingForResults = pending.isFull }
    switch outcome {
    case .accepted(let offset, let time), .duplicate(let offset, let time):
      var isDuplicate = false
      if case .duplicate = outcome { isDuplicate = true }
      send("published", reference: reference, client) { json in
        edge.renderer.addPosition(shard, offset, time, to: &json)
        json.member("duplicate", isDuplicate)
      }
    case .refused(let error): sendError(client, OperationError(Problem(ofPublish: error)), reference: reference)
    }
  }
}

extension ShardError {
  /// The error code in `tidings.v1`.
  var code: StaticString {
    switch self {
    case .headMoved: "precondition-failed"
    case .predecessorMissing: "predecessor-missing"
    case .topicClosed: "topic-closed"
    case .diskFull: "disk-full"
    case .memoryFull: "memory-full"
    case .userLimitReached: "user-full"
    case .journalFailed, .notLeader, .electing, .noQuorum, .unknownOutcome, .retryTooLate, .split: "unavailable"
    case .damaged: "damaged"
    case .invalid: "bad-request"
    case .overloaded, .tooManyReads, .notDelivered, .writeLimit, .keysFull: "overloaded"
    case .quotaExceeded: "quota-exceeded"
    case .noSuchConsumer: "no-such-consumer"
    case .consumerDiffers: "consumer-differs"
    case .noSuchGroup: "no-such-group"
    case .notInProgress: "not-in-progress"
    case .attemptIsOver: "attempt-over"
    case .incomplete, .feature: "unavailable"
    }
  }
}
