internal import Core
internal import HTTP
internal import MQTT
internal import WebSocket

/// The protocol that a WebSocket is opened for.
enum WebSocketProtocol {
  case tidings
  case mqtt
  case echo

  var protocols: [StaticString] {
    switch self {
    case .tidings: ["tidings.v1"]
    case .mqtt: ["mqtt", "mqttv3.1"]
    case .echo: []
    }
  }

  /// Returns a problem if the client did not offer a suitable subprotocol.
  func problem(offered: Bool, accepted: Bool) -> Problem? {
    switch self {
    case .tidings: offered && !accepted ? Problem(.badRequest, "This address supports only the subprotocol tidings.v1. Request it, or none.") : nil
    // The client must offer the subprotocol ([MQTT-6.0.0-3]).
    case .mqtt: accepted ? nil : Problem(.badRequest, "This address supports only MQTT over WebSocket. Request the subprotocol mqtt.")
    case .echo: nil
    }
  }
}

extension HTTPSession {
  func upgrade(_ connection: Connection, _ options: ResponseOptions, to kind: WebSocketProtocol) {
    let span = headSpan
    var handshake = WebSocketHandshake(protocols: kind.protocols, allowsCompression: kind != .mqtt)
    headBytes.withUnsafeBytes { bytes in
      for field in head.fields.lines {
        handshake.addField(name: UnsafeRawBufferPointer(rebasing: bytes[field.name]), value: UnsafeRawBufferPointer(rebasing: bytes[field.value]))
      }
    }
    do throws(WebSocketHandshakeError) {
      guard head.minorVersion >= 1 else { throw .upgradeMissing }
      let acceptance = try handshake.makeResponse()
      if let problem = kind.problem(offered: head.fields.contains(.secWebSocketProtocol), accepted: acceptance.protocolIndex != nil) {
        return respondWithProblem(connection, reserveResponse(options), problem)
      }
      if kind != .echo, let problem = Self.unknownParameter(head.query, in: span) {
        return respondWithProblem(connection, reserveResponse(options), problem)
      }
      HTTPResponseEncoder.start(.switchingProtocols, into: &connection.output.own)
      handshake.append(fieldsOf: acceptance, into: &connection.output.own)
      HTTPResponseEncoder.end(into: &connection.output.own)
      edge.scheduleWrite(connection)
      let client: any ClientProtocol =
        switch kind {
        case .mqtt: MQTTSession(edge, framing: MQTTFraming(maximumMessage: edge.settings.mqtt.maximumPacketSize))
        // Each message is compressed once for all connections, with a window of 15 bits. A client with a smaller window
        // could not decompress it, and receives uncompressed frames.
        case .tidings, .echo:
          WebSocketSession(
            edge, isCompressed: acceptance.compression?.serverWindowBits == 15, allowsCompression: acceptance.compression != nil,
            isEcho: kind == .echo)
        }
      if edge.access.isEnforced { (client as? MQTTSession)?.pending.forwardedFor = forwardedFor }
      edge.clearTimer(connection)
      connection.client = client
      connection.notify(.started)
    } catch {
      let sequence = reserveResponse(ResponseOptions(connection: .close, isHead: false, origin: options.origin))
      sendResponse(connection, sequence) { options, buffer in
        var body = ByteBuffer()
        Problem(HTTPStatus(rawValue: UInt16(error.status)) ?? .badRequest, "\(error.reason)").append(into: &body)
        body.withUnsafeBytes {
          edge.http.appendResponse(HTTPStatus(rawValue: UInt16(error.status)) ?? .badRequest, "application/problem+json", $0, options, into: &buffer)
          {
            buffer in
            if error.status == 426 { buffer.append("Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n") }
          }
        }
      }
    }
  }

  /// Returns a problem if the query has an unknown parameter. The parameters of `/v1/events` are also unknown here: a
  /// client that used them would wait for messages that never arrive.
  private static func unknownParameter(_ query: Range<Int>?, in span: RawSpan) -> Problem? {
    ReadParameters.pairs(of: query, in: span) { name, _ in
      if name == "access_token" || name == "_" { return nil }
      return Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'. On a WebSocket, subscribe with messages instead of parameters.")
    }
  }
}
