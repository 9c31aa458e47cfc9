internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Reading
internal import WebSocket

/// Signing in with `{"op":"auth","token":"…"}`, at any time. So a client can replace a token that expires without a new
/// connection.
extension WebSocketSession {
  private func token(in text: RawSpan) throws(JSONError) -> String? {
    var token: String?
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      if member.kind == .string, JSONText.member(member, in: text, isNamed: "token") {
        token = try JSONText.string(text, member.value)
      }
    }
    return token
  }

  /// `{"op":"grant","token":"…"}` adds or renews the grant for one topic. It counts for the operations that follow.
  func presentGrant(_ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ client: Client) throws(JSONError) {
    guard let token = try token(in: text) else {
      return sendError(
        client, OperationError(code: "bad-message", detail: "'grant' requires a 'token'."), id: id, reference: reference
      )
    }
    do throws(Problem) {
      let grant = try edge.grants.present(Bytes(token), for: client)
      send("granted", id: id, reference: reference, client) { json in
        guard let grant else { return }
        json.member("topic", text: grant.topic)
        json.member("expires", grant.expiresAt)
      }
    } catch { sendError(client, OperationError(ofGrant: error), id: id, reference: reference) }
  }

  func signIn(_ text: RawSpan, _ reference: Bytes?, _ client: Client) throws(JSONError) {
    let token = try token(in: text)
    guard edge.isAccessEnforced else { return confirmSignIn(reference, client) }
    guard let token else {
      return sendError(
        client, OperationError(code: "bad-message", detail: "'auth' requires a 'token'."), reference: reference)
    }
    isSigningIn = true
    pending.signInReference = reference
    if let result = edge.signIns.signIn(client, with: .token(Bytes(token))) { finishSignIn(result, client) }
  }

  /// The operator's application has answered.
  func signedIn(_ result: SignInResult, _ client: Client) {
    guard isSigningIn else { return }
    finishSignIn(result, client)
    // Operations that have arrived meanwhile need no further input.
    client.resumeInput(evenIfEmpty: true)
  }

  private func finishSignIn(_ result: SignInResult, _ client: Client) {
    let reference = pending.signInReference
    isSigningIn = false
    pending.signInReference = nil
    switch result {
    case .accepted(let access):
      do { try edge.signIns.use(access, for: client) } catch {
        return sendError(
          client, OperationError(code: "too-many-connections", detail: error.detail, refusal: nil), reference: reference
        )
      }
      confirmSignIn(reference, client)
      edge.signIns.enforceAccess(of: client)
    case .refused(let reason):
      sendError(client, OperationError(code: "unauthorized", detail: reason, refusal: nil), reference: reference)
    case .unavailable(let reason):
      sendError(client, OperationError(code: "unavailable", detail: reason, refusal: nil), reference: reference)
    }
  }

  private func confirmSignIn(_ reference: Bytes?, _ client: Client) {
    send("authenticated", reference: reference, client) { json in
      if let user = client.access.identity.user { json.member("user", user) }
      if let end = client.access.identity.expiresAt { json.member("expires", end) }
    }
  }

  func accessEnded(_ end: AccessEnd, _ client: Client) {
    if end == .disconnected {
      return client.closeWebSocket(.policyViolation, "an administrator has ended this connection")
    }
    sendError(client, OperationError(code: "unauthorized", detail: end.explanation, refusal: nil))
    client.closeWebSocket(.policyViolation, "access has ended")
  }
}

extension OperationError {
  init(ofGrant problem: Problem) {
    self.init(problem, fallback: problem.kind == .unavailable ? "unavailable" : "too-many")
    if problem.kind == .forbidden || problem.kind == .unauthorized { code = "grant-refused" }
    refusedFilters = problem.refusedFilters
  }
}
