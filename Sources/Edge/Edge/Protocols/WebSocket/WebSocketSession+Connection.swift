internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import WebSocket

/// The limits of one WebSocket.
enum WebSocketLimits {
  static let pendingPublishes = 1024
  static let pendingAcknowledgements = 1024
  /// The subscription changes that wait for an earlier one. With this many, or this many bytes of them, no further one is accepted.
  static let deferredOperations = 256
  static let deferredBytes = 1 << 20
  /// Bytes of an `id` or a `ref`.
  static let nameLength = 256
  /// The maximum message size on `/v1/echo`, which is for protocol tests. External test suites send up to 16 MiB.
  static let echoMessage = 32 << 20
}

/// How `tidings.v1` reacts to what happens on its connection.
extension WebSocketSession: NotifyingProtocol, PresenceConfirming {
  var transport: Transport { .webSocket }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    switch event {
    case .started: connectionStarted(connection)
    case .timer: timerFired(connection)
    case .presence(let members): sendNotice("presence", members, connection)
    case .signedIn(let result): signedIn(result, connection)
    case .accessExpires(let time): send(.expires(at: time), connection)
    case .accessEnded(let end): accessEnded(end, connection)
    case .drain: drain(connection)
    default: connection.handleByDefault(event)
    }
  }

  private func connectionStarted(_ connection: Connection) {
    guard !isEcho else { return }
    edge.setTimer(connection, after: edge.settings.heartbeat)
    send(connection) { buffer in
      buffer.append("{\"op\":\"welcome\",\"node\":\"")
      buffer.append(text: edge.settings.node.description)
      buffer.append("\",\"cluster\":\"")
      buffer.append(text: edge.settings.cluster.description)
      buffer.append("\",\"heartbeat\":")
      buffer.append(decimal: edge.settings.heartbeat.milliseconds)
      buffer.append(UInt8(ascii: "}"))
    }
  }

  func receive(_ bytes: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int {
    let input = self.input ?? beginInput()
    defer { endInput(input) }
    var offset = 0
    while true {
      switch input.receiver.next(bytes, &offset, inflater: edge.webSockets.inflater) {
      case .needMore:
        return offset
      case .message(let message):
        if isEcho { echo(message, connection) } else { handleOperation(message, connection) }
      case .ping(let range): connection.sendPong(bytes[range])
      case .pong: break
      case .close(let close):
        connection.replyToClose(close.code)
        return bytes.count
      case .failed(let failure):
        connection.closeForProtocolError(failure.code, failure.reason)
        return bytes.count
      case .finished:
        return bytes.count
      }
      guard !connection.isClosed, connection.client === self else { return bytes.count }
      if isInputPaused(connection) { return offset }
    }
  }

  func isInputPaused(_ connection: Connection) -> Bool {
    isSigningIn || isWaitingForResults || connection.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  var heldBytes: Int { pending.deferredBytes }

  private func echo(_ message: WebSocketMessage, _ connection: Connection) {
    if isCompressed {
      edge.scratch.removeAll()
      edge.webSockets.echoDeflater.compress(message.bytes, into: &edge.scratch)
      edge.scratch.withUnsafeBytes { WebSocketEncoder.append(message.kind.opcode, $0, isCompressed: true, into: &connection.output.own) }
    } else {
      WebSocketEncoder.append(message.kind.opcode, message.bytes, into: &connection.output.own)
    }
    edge.scheduleWrite(connection)
  }

  /// Sends a ping if the connection is idle and has no subscriptions. For subscribers, their `Audience` does this.
  func timerFired(_ connection: Connection) {
    if connection.output.isEmpty, edge.host.instant - connection.lastActive >= edge.settings.heartbeat {
      WebSocketEncoder.append(header: .ping, payloadCount: 0, into: &connection.output.own)
      edge.scheduleWrite(connection)
    }
    edge.setTimer(connection, after: edge.settings.heartbeat)
  }

  func drain(_ connection: Connection) {
    if !isEcho {
      let milliseconds = edge.reconnectMilliseconds()
      send(connection) { buffer in
        buffer.append("{\"op\":\"drain\",\"reconnectAfter\":")
        buffer.append(decimal: milliseconds)
        buffer.append(UInt8(ascii: "}"))
      }
    }
    connection.closeWebSocket(.goingAway, "this node is draining; connect to another node")
  }

  // MARK: Sending

  /// Sends a text message to this connection alone.
  func send(_ connection: Connection, _ body: (inout ByteBuffer) -> Void) {
    WebSocketEncoder.append(.text, sizeHint: 200, into: &connection.output.own, body: body)
    edge.scheduleWrite(connection)
  }

  func sendError(_ connection: Connection, _ error: OperationError, id: Bytes? = nil, reference: Bytes? = nil) {
    send(connection) { buffer in
      buffer.append("{\"op\":\"error\"")
      if let id, !id.isEmpty {
        buffer.append(",\"id\":")
        buffer.append(id)
      }
      if let reference, !reference.isEmpty {
        buffer.append(",\"ref\":")
        buffer.append(reference)
      }
      buffer.append(",\"code\":\"")
      buffer.append(error.code)
      buffer.append("\",\"detail\":")
      buffer.append(jsonText: error.detail)
      if let outcome = error.outcome {
        buffer.append(",\"outcome\":\"")
        buffer.append(text: outcome.rawValue)
        buffer.append(UInt8(ascii: "\""))
      }
      buffer.append(UInt8(ascii: "}"))
    }
  }

  // MARK: Results

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {
    guard let index = pending.publishes.index(ofRequest: number, { $0.sequence }) else { return }
    let finished = pending.finishPublish(at: index)
    let reference = finished.reference
    // Reading resumes when the response has been sent.
    if isWaitingForResults { isWaitingForResults = pending.isFull }
    switch outcome {
    case .accepted(let offset, let time), .duplicate(let offset, let time):
      var isDuplicate = false
      if case .duplicate = outcome { isDuplicate = true }
      send(connection) { buffer in
        buffer.append("{\"op\":\"published\"")
        if !reference.isEmpty {
          buffer.append(",\"ref\":")
          buffer.append(reference)
        }
        edge.fanout.renderer.appendPosition(shard, offset, time, into: &buffer)
        buffer.append(isDuplicate ? ",\"duplicate\":true}" : ",\"duplicate\":false}")
      }
    case .refused(let error):
      let problem = Problem(error)
      sendError(connection, OperationError(code: error.code, detail: problem.detail, outcome: error.outcome), reference: reference)
    }
  }
}

extension ShardError {
  /// Whether retrying is pointless.
  var isPermanent: Bool {
    switch self {
    case .journalFailed, .damaged, .invalid: true
    default: false
    }
  }

  /// The error code in `tidings.v1`.
  var code: StaticString {
    switch self {
    case .headMoved: "precondition-failed"
    case .topicClosed: "topic-closed"
    case .streamRefused: "conflict"
    case .diskFull: "disk-full"
    case .retainedFull: "retained-full"
    case .journalFailed, .notLeader, .electing, .noQuorum, .unknownOutcome, .retryTooLate: "unavailable"
    case .damaged: "damaged"
    case .invalid: "bad-request"
    case .overloaded: "overloaded"
    case .quotaExceeded: "quota-exceeded"
    case .noSuchConsumer: "no-such-consumer"
    case .consumerDiffers: "consumer-differs"
    case .feature: "unavailable"
    }
  }
}
