internal import Core
public import EdgeKit
internal import HTTP
public import WebSocket

extension Request {
  /// Turns the connection into a WebSocket. `accept` creates the new protocol. It gets the index of the chosen
  /// subprotocol, which is the client's first that is among `protocols`, and the agreed compression.
  public func upgrade(
    protocols: [StaticString], allowsCompression: Bool,
    _ accept: (_ chosen: Int?, DeflateAgreement?) throws(Problem) -> any ClientProtocol
  ) throws(Problem) {
    var handshake = WebSocketHandshake(protocols: protocols, allowsCompression: allowsCompression)
    session.headBytes.withBytes { head in
      for field in session.head.fields.lines {
        handshake.addField(name: head.extracting(field.name), value: head.extracting(field.value))
      }
    }
    let result = Result { () throws(WebSocketHandshakeError) in
      guard session.head.minorVersion >= 1 else { throw .upgradeMissing }
      return try handshake.makeResponse()
    }
    switch result {
    case .success(let acceptance):
      let next = try accept(acceptance.protocolIndex, acceptance.compression)
      client.write { buffer in
        HTTPResponseEncoder.start(.switchingProtocols, into: &buffer)
        handshake.append(fieldsOf: acceptance, into: &buffer)
        HTTPResponseEncoder.end(into: &buffer)
      }
      client.clearTimer()
      client.speak(next)
      next.handle(.started, client)
    case .failure(let error):
      client.recordRefusal(.invalid, "\(error.reason)")
      let closing = ResponseOptions(connection: .close, origin: options.origin)
      client.write { buffer in
        http.append(
          Problem(.badRequest, "\(error.reason)"), as: HTTPStatus(rawValue: UInt16(error.status)), closing,
          into: &buffer
        ) {
          if error.status == 426 { $0.append("Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n") }
        }
      }
      client.closeWhenSent()
    }
  }

  /// Refuses unknown query parameters, including those of `/v1/events`. If they were ignored, a client that subscribed
  /// with them would wait for messages forever.
  public func refuseParametersOfWebSocket(except known: String? = nil) throws(Problem) {
    try parameters { name, _ throws(Problem) in
      if name == known || name == "access_token" || name == "_" { return }
      throw Problem(
        .badRequest,
        "Unknown parameter '\(name.prefix(64))'. On a WebSocket, subscribe with messages instead of parameters.")
    }
  }
}

/// Frames that every protocol over WebSocket sends.
extension ClientCommands {
  /// Answers a ping, a close frame or a violation of the protocol in `input`. Returns whether the WebSocket stays open.
  public func handleControl(_ event: WebSocketEvent, in input: RawSpan) -> Bool {
    switch event {
    case .ping(let range):
      write { WebSocketEncoder.append(.pong, input.extracting(range), into: &$0) }
      return true
    case .pong, .message, .needMore: return true
    case .close(let close):
      noteDisconnect(.clientLeft)
      WebSocketEncoder.append(closeReply: close.code, into: &output.own)
      closeWhenSent()
    case .failed(let failure): closeForProtocolError(failure.code, failure.reason)
    case .finished: break
    }
    return false
  }

  public func closeWebSocket(_ code: WebSocketCloseCode, _ reason: StaticString) {
    WebSocketEncoder.append(close: code, reason: reason, into: &output.own)
    closeWhenSent()
  }

  /// Closes the connection because the client violated the protocol.
  public func closeForProtocolError(_ code: WebSocketCloseCode, _ reason: StaticString) {
    context.counters.protocolErrors += 1
    noteDisconnect(.protocolError)
    recordRefusal(
      code == .messageTooBig ? .tooLarge : .invalid, "The client has violated the WebSocket protocol: \(reason).")
    closeWebSocket(code, reason)
  }
}
