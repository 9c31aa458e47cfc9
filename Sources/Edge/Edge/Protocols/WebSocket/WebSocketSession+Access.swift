internal import Access
internal import Core
internal import Reading
internal import Security
internal import WebSocket
internal import JSON

/// Signing in with `{"op":"auth","token":"…"}`, at any time. So a client can replace a token that expires without a new connection.
extension WebSocketSession {
  func signIn(_ text: RawSpan, _ reference: Bytes?, _ connection: Connection) throws(JSONError) {
    var token: String?
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      if member.kind == .string, JSONText.member(member, in: text, isNamed: "token") { token = try JSONText.string(text, member.value) }
    }
    guard edge.access.isEnforced else { return confirmSignIn(reference, connection) }
    guard let token else {
      return sendError(connection, OperationError(code: "bad-message", detail: "'auth' requires a 'token'."), reference: reference)
    }
    (isSigningIn, pending.signInReference) = (true, reference)
    if let result = edge.access.signIn(connection, with: .token(Bytes(token))) { finishSignIn(result, connection) }
  }

  /// The operator's application has answered.
  func signedIn(_ result: SignInResult, _ connection: Connection) {
    guard isSigningIn else { return }
    finishSignIn(result, connection)
    guard !connection.isClosed else { return }
    // Operations that have arrived meanwhile need no further input.
    edge.receive(UnsafeMutableRawBufferPointer(start: nil, count: 0), on: connection)
    edge.resumeReading(connection)
  }

  private func finishSignIn(_ result: SignInResult, _ connection: Connection) {
    let reference = pending.signInReference
    (isSigningIn, pending.signInReference) = (false, nil)
    switch result {
    case .accepted(let access):
      if let reason = edge.access.apply(access, to: connection) {
        return sendError(connection, OperationError(code: "too-many-connections", detail: reason), reference: reference)
      }
      confirmSignIn(reference, connection)
      edge.access.enforce(on: connection)
    case .refused(let reason): sendError(connection, OperationError(code: "unauthorized", detail: reason), reference: reference)
    case .unavailable(let reason): sendError(connection, OperationError(code: "unavailable", detail: reason), reference: reference)
    }
  }

  private func confirmSignIn(_ reference: Bytes?, _ connection: Connection) {
    send(connection) { buffer in
      buffer.append("{\"op\":\"authenticated\"")
      if let reference {
        buffer.append(",\"ref\":")
        buffer.append(reference)
      }
      if let user = connection.access.identity.user {
        buffer.append(",\"user\":")
        buffer.append(jsonText: user)
      }
      if let end = connection.access.identity.expiresAt {
        buffer.append(",\"expires\":\"")
        buffer.append(timestamp: end)
        buffer.append(UInt8(ascii: "\""))
      }
      buffer.append(UInt8(ascii: "}"))
    }
  }

  func accessEnded(_ end: AccessEnd, _ connection: Connection) {
    sendError(connection, OperationError(code: "unauthorized", detail: end.explanation))
    connection.closeWebSocket(.policyViolation, "access has ended")
  }
}
