internal import Access
internal import Consumers
internal import Core
internal import HTTP
internal import Reading
internal import Security

/// Who sends a request, and whether it may be made. Each request can have other credentials, because a proxy sends the requests of many users over
/// one connection.
extension HTTPSession {
  /// Browsers accept the prefix only from this host, and only over HTTPS. So no other host of the site can plant the token of another user.
  private static func cookieName(isSecure: Bool) -> String { isSecure ? "__Host-tidings-token" : "tidings-token" }
  /// Browsers ignore cookies of more than 4,096 bytes, with their name and attributes.
  static let maximumCookieBytes = 3900

  /// Finds out who has sent the request whose head has just arrived.
  func signIn(_ connection: Connection) {
    signInProblem = nil
    guard edge.access.isEnforced, route?.isPublic != true else { return }
    switch credentials(connection) {
    case .success(let sent):
      guard let found = sent ?? (isForeignPage ? nil : edge.host.credentials(of: connection.socket)) else {
        connection.access = edge.access.everybody
        return
      }
      guard let result = edge.access.signIn(connection, with: found, forwardedFor: forwardedFor) else {
        isSigningIn = true
        return
      }
      use(result, connection)
    case .failure(let problem): signInProblem = problem
    }
  }

  private func use(_ result: SignInResult, _ connection: Connection) {
    switch result {
    case .accepted(let access):
      if let reason = edge.access.apply(access, to: connection) { signInProblem = Problem(.tooManyRequests, reason) }
    // Browsers keep sending a cookie that is no longer valid. What everybody may read must remain available.
    case .refused where head.first(.authorization) == nil && head.first(.cookie) != nil: connection.access = edge.access.everybody
    case .refused(let reason): signInProblem = Problem(.unauthorized, reason)
    case .unavailable(let reason): signInProblem = Problem(.unavailable, reason)
    }
    if signInProblem != nil { connection.access = edge.access.everybody }
  }

  /// The password was checked. The request continues where it was interrupted.
  func signedIn(_ result: SignInResult, _ connection: Connection) {
    guard isSigningIn else { return }
    isSigningIn = false
    use(result, connection)
    // The request can be complete already, so there may be no further input.
    edge.receive(UnsafeMutableRawBufferPointer(start: nil, count: 0), on: connection)
    edge.resumeReading(connection)
  }

  /// All lines of `X-Forwarded-For`.
  var forwardedFor: String? {
    guard head.fields.contains(.xForwardedFor) else { return nil }
    return head.fields.all(.xForwardedFor).map { headSpan.text($0) }.joined(separator: ",")
  }

  /// Whether a page has sent the request that may not act as the browser's user. Browsers add cookies, passwords and certificates by themselves.
  private var isForeignPage: Bool {
    guard let origin = head.first(.origin) else { return false }
    return !edge.settings.origins.allowsUserCredentials(origin: headSpan.text(origin), host: head.authority.map { headSpan.text($0) })
  }

  /// The credentials of the current request: the header `Authorization`, or else the cookie of `/v1/session`.
  private func credentials(_ connection: Connection) -> Result<Credentials?, Problem> {
    let span = headSpan
    if let field = head.first(.authorization) {
      let text = span.text(field)
      let scheme = text.prefix { $0 != " " }
      let value = text.dropFirst(scheme.count).drop { $0 == " " }
      switch scheme.lowercased() {
      case "bearer": return .success(.token(Bytes(String(value))))
      case "basic":
        guard !isForeignPage else { return .success(nil) }
        var decoded = ByteBuffer()
        guard Array(value.utf8).withUnsafeBytes({ Base64.append(decoded: $0, into: &decoded) }) else { break }
        let pair = decoded.freeze()
        guard let colon = pair.withUnsafeBytes({ $0.firstIndex(of: UInt8(ascii: ":")) }) else { break }
        return .success(.password(user: pair.slice(0..<colon).text, password: pair.slice(colon + 1..<pair.count)))
      default: break
      }
      return .failure(Problem(.badRequest, "The header Authorization must be 'Bearer TOKEN' or 'Basic' with a name and a password."))
    }
    guard head.fields.contains(.cookie), !isForeignPage else { return .success(nil) }
    // Behind a proxy, not every request shows that it came over HTTPS.
    let token = cookieValue(Self.cookieName(isSecure: true)) ?? (usesHTTPS(connection) ? nil : cookieValue(Self.cookieName(isSecure: false)))
    return .success(token.map { .token($0) })
  }

  private func cookieValue(_ name: String) -> Bytes? {
    guard let cookies = head.first(.cookie) else { return nil }
    let start = Array("\(name)=".utf8)
    for part in Array(headSpan.text(cookies).utf8).split(separator: UInt8(ascii: ";")) {
      let cookie = part.drop { $0 == UInt8(ascii: " ") }
      if cookie.count > start.count, cookie.starts(with: start) { return Bytes(Array(cookie.dropFirst(start.count))) }
    }
    return nil
  }

  /// Whether the request is known to have come over HTTPS, which a proxy may have decrypted.
  private func usesHTTPS(_ connection: Connection) -> Bool {
    if edge.host.isEncrypted(connection.socket) { return true }
    return [head.first(.origin), head.first(.xForwardedProto)].contains { field in
      field.map { headSpan.text($0).utf8.starts(with: "https".utf8) } ?? false
    }
  }

  /// Why the node does not answer to the name in `Host`; nil if it does.
  func hostProblem(of route: Route, _ connection: Connection) -> Problem? {
    guard let hosts = edge.settings.hosts, let name = head.authority else { return nil }
    let isAllowed = headBytes.withUnsafeBytes { hosts.allows(UnsafeRawBufferPointer(rebasing: $0[name]), isFromBrowser: { isFromBrowser }) }
    // With TLS, the browser has checked the name against the certificate.
    if isAllowed || edge.host.isEncrypted(connection.socket) { return nil }
    switch route {
    case .alive, .ready: return nil
    default: return Problem(.forbidden, "This node does not answer to the name in the header Host. To allow the name, add it to --hosts.")
    }
  }

  private var isFromBrowser: Bool {
    let span = headSpan
    guard let agent = head.fields.first(named: "user-agent", in: span) else { return head.fields.contains(.origin) }
    return head.fields.contains(.origin) || span.text(agent).utf8.starts(with: "Mozilla/".utf8)
  }

  /// Why the current request is refused, whatever it contains; nil if it may be made.
  func refusal(of route: Route, _ connection: Connection) -> Problem? {
    if let signInProblem, !route.isPublic { return signInProblem }
    guard let privilege = route.requiredPrivilege, edge.access.isEnforced, !connection.access.permissions.allows(privilege) else { return nil }
    return connection.accessProblem("This requires the grant '\(privilege == .admin ? "admin" : "status")'.")
  }

  /// Says how to sign in. Browsers ask for a name and a password only if the answer says `Basic`. On other pages, that would disturb their users.
  func appendChallenge(into buffer: inout ByteBuffer) {
    if route?.isForPeople == true, edge.access.control?.hasPasswords == true {
      HTTPFieldEncoder.field("WWW-Authenticate", "Basic realm=\"Tidings\", charset=\"UTF-8\"", into: &buffer)
    } else {
      HTTPFieldEncoder.field("WWW-Authenticate", "Bearer realm=\"Tidings\"", into: &buffer)
    }
  }

  /// `POST /v1/session`: stores the client's token in a cookie, for `EventSource` and WebSockets of browsers, which cannot send headers. With
  /// `?stream=`, that event stream continues with this token.
  func startSession(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    // Without access control, a page that signs in works as well.
    guard edge.access.isEnforced else { return sendCookie("", maximumAge: 0, connection, sequence) }
    guard case .success(.token(let token)) = credentials(connection), connection.access.identity.isSignedIn else {
      return respondWithProblem(connection, sequence, Problem(.unauthorized, "Send the header 'Authorization: Bearer TOKEN'."))
    }
    guard token.count <= Self.maximumCookieBytes else {
      let detail = "The token has \(token.count) bytes. Browsers store cookies of up to \(Self.maximumCookieBytes) bytes."
      return respondWithProblem(connection, sequence, Problem(.badRequest, detail))
    }
    var stream: UInt64?
    let problem = ReadParameters.pairs(of: head.query, in: headSpan) { name, value in
      stream = name == "stream" ? UInt64(value) : nil
      return stream == nil ? Problem(.badRequest, "The only parameter is 'stream', with the value from the event 'auth-expires'.") : nil
    }
    if let problem { return respondWithProblem(connection, sequence, problem) }
    if let stream { edge.nodeServices.replaceToken(ofStream: stream, by: token) }
    let expiry = connection.access.identity.expiresAt.map { max(0, ($0.milliseconds - edge.host.wallTime.milliseconds) / 1000) }
    sendCookie(token.text, maximumAge: expiry, connection, sequence)
  }

  /// `DELETE /v1/session`: removes the cookie.
  func endSession(_ connection: Connection, _ options: ResponseOptions) {
    sendCookie("", maximumAge: 0, connection, reserveResponse(options))
  }

  private func sendCookie(_ value: String, maximumAge: Int64?, _ connection: Connection, _ sequence: UInt32) {
    // Scripts cannot read the cookie, and pages of other sites cannot make browsers send it.
    let isSecure = usesHTTPS(connection)
    let cookie =
      "\(Self.cookieName(isSecure: isSecure))=\(value); Path=/; HttpOnly; SameSite=Strict" + (isSecure ? "; Secure" : "")
      + (maximumAge.map { "; Max-Age=\($0)" } ?? "")
    sendResponse(connection, sequence) { options, buffer in
      edge.http.appendResponse(.noContent, "text/plain", UnsafeRawBufferPointer(start: nil, count: 0), options, into: &buffer) {
        HTTPFieldEncoder.field("Set-Cookie", text: cookie, into: &$0)
        HTTPFieldEncoder.field("Cache-Control", "no-store", into: &$0)
      }
    }
  }

  func mayContinue(_ connection: Connection) -> Bool {
    waitingReader?.filters.allSatisfy { connection.allows(.subscribe, $0.bytes) } != false
  }

  /// Each request is checked, so only a long-poll ends. A request that is being answered was allowed when it was made.
  func accessEnded(_ end: AccessEnd, _ connection: Connection) {
    if startingStream != nil { return startStream(connection).handle(.accessEnded(end), connection) }
    if isLongPolling { longPollTimedOut(connection) }
  }
}

extension Route {
  /// Whether the route is the same for everybody, so that credentials do not matter.
  var isPublic: Bool {
    switch self {
    // A page must be able to remove a cookie that is no longer valid.
    case .endSession: true
    case .alive, .ready, .readyForMaintenance, .preflight, .options, .unknown, .malformedPath, .notAllowed, .echo, .echoSocket: true
    case .page(let page): page != .index
    default: false
    }
  }

  var requiredPrivilege: Permissions.Privilege? {
    switch self {
    case .cluster, .clusterEvents, .metrics, .page(.index): .status
    case .admin, .consumers, .owned, .removeOwned, .backup: .admin
    default: nil
    }
  }

  /// Whether people open the address in a browser, which then asks for a name and a password.
  var isForPeople: Bool {
    switch self {
    case .page, .cluster, .clusterEvents, .metrics: true
    default: false
    }
  }
}
