internal import Access
internal import Core
internal import EdgeKit
internal import HTTP

/// Keeps a token in a cookie, for `EventSource` and WebSockets of browsers, which cannot send headers.
enum SessionCookie {
  /// Browsers accept a `__Host-` cookie only from this exact host and only over HTTPS, so another host of the same site
  /// cannot plant another user's token.
  static func name(isSecure: Bool) -> String { isSecure ? "__Host-tidings-token" : "tidings-token" }
  /// Browsers ignore cookies of more than 4,096 bytes, with their name and attributes.
  static let maximumBytes = 3900

  /// `POST /v1/session`: stores the client's token. With `?stream=`, that event stream continues with this token.
  static func start(_ request: Request) throws(Problem) {
    let edge = request.edge
    let client = request.client
    // Succeed without access control too, so that a page that signs in works on such a node.
    guard edge.isAccessEnforced else { return end(request) }
    guard case .success(.token(let token)) = request.session.credentials(client), client.access.identity.isSignedIn
    else {
      throw Problem(.unauthorized, "Send the header 'Authorization: Bearer TOKEN'.")
    }
    guard token.count <= maximumBytes else {
      throw Problem(
        .badRequest, "The token has \(token.count) bytes. Browsers store cookies of up to \(maximumBytes) bytes.")
    }
    var stream: StreamID?
    try request.parameters { name, value throws(Problem) in
      stream = name == "stream" ? StreamID(value) : nil
      if stream == nil {
        throw Problem(.badRequest, "The only parameter is 'stream', with the value from the event 'auth-expires'.")
      }
    }
    let age = client.access.identity.expiresAt.map { max(0, ($0.milliseconds - edge.wallTime.milliseconds) / 1000) }
    guard let stream else { return send(token.text, maximumAge: age, request) }
    // If the stream cannot be renewed, it ends with its old token. The browser then needs the cookie to reconnect.
    StreamRenewal.send(to: stream, grants: [], with: request) { _ in send(token.text, maximumAge: age, request) }
  }

  /// `DELETE /v1/session`: removes the cookie.
  static func end(_ request: Request) { send("", maximumAge: 0, request) }

  private static func send(_ value: String, maximumAge: Int64?, _ request: Request) {
    // Scripts cannot read the cookie, and pages of other sites cannot make browsers send it.
    let isSecure = request.session.usesHTTPS(request.client)
    let cookie =
      "\(name(isSecure: isSecure))=\(value); Path=/; HttpOnly; SameSite=Strict" + (isSecure ? "; Secure" : "")
      + (maximumAge.map { "; Max-Age=\($0)" } ?? "")
    request.respond(.noContent) { HTTPFieldEncoder.field("Set-Cookie", text: cookie, into: &$0) }
  }
}
