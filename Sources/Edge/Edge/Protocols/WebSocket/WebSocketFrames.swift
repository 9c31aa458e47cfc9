internal import Core
internal import WebSocket

/// Frames that every protocol over WebSocket sends.
extension Connection {
  func sendPong(_ payload: Slice<UnsafeMutableRawBufferPointer>) {
    WebSocketEncoder.append(.pong, UnsafeRawBufferPointer(rebasing: payload), into: &output.own)
    edge.scheduleWrite(self)
  }

  /// Replies to the close frame of the client, and closes the connection.
  func replyToClose(_ code: WebSocketCloseCode?) {
    WebSocketEncoder.append(closeReply: code, into: &output.own)
    edge.closeWhenSent(self)
  }

  func closeWebSocket(_ code: WebSocketCloseCode, _ reason: StaticString) {
    WebSocketEncoder.append(close: code, reason: reason, into: &output.own)
    edge.closeWhenSent(self)
  }

  /// Closes the connection because the client violated the protocol.
  func closeForProtocolError(_ code: WebSocketCloseCode, _ reason: StaticString) {
    edge.counters.protocolErrors += 1
    closeWebSocket(code, reason)
  }
}
