internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import Security

/// Who sends a request, and whether it may be made. Each request can have other credentials, because a proxy sends the
/// requests of many users over one connection.
extension HTTPSession {
  /// Finds out who has sent the request whose head has just arrived.
  func signIn(_ client: Client) {
    signInProblem = nil
    // Keep the grants while earlier requests wait for their shards, because those requests are checked again
    // afterwards.
    if responses.isEmpty { edge.grants.dropAll(of: client) }
    // A public route needs no credentials, but they decide how large a body may be.
    guard edge.isAccessEnforced, !route.traits.contains(.isPublic) || head.hasBody else { return }
    switch credentials(client) {
    case .success(let sent):
      guard
        let found = sent
          ?? (route.authenticator != nil || isForeignPage ? nil : edge.socketFacts.credentials(of: client))
      else {
        edge.signIns.signOut(client)
        return
      }
      guard let result = edge.signIns.signIn(client, with: found) else {
        state.signInStarted()
        return
      }
      use(result, client)
    case .failure(let problem):
      signInProblem = problem
      edge.signIns.signOut(client)
    }
  }

  private func use(_ result: SignInResult, _ client: Client) {
    switch result {
    case .accepted(let access):
      do {
        try edge.signIns.use(access, for: client)
        if !route.traits.contains(.presentsGrants) { try presentGrants(client) }
        signInProblem = nil
      } catch { signInProblem = error }
    // Browsers keep sending a cookie that is no longer valid. What everybody may read must remain available.
    case .refused where route.authenticator == nil && head.first(.authorization) == nil && head.first(.cookie) != nil:
      edge.signIns.signOut(client)
    case .refused(let reason): signInProblem = Problem(.unauthorized, reason).asRecorded
    case .unavailable(let reason): signInProblem = Problem(.unavailable, reason).asRecorded
    }
    if signInProblem != nil { edge.signIns.signOut(client) }
  }

  private func presentGrants(_ client: Client) throws(Problem) {
    let span = headSpan
    guard let field = head.fields.first(named: "tidings-grant", in: span) else { return }
    try edge.grants.present(list: Bytes(copying: span.extracting(field)), for: client)
  }

  /// The password was checked. The request continues where it was interrupted.
  func signedIn(_ result: SignInResult, _ client: Client) {
    guard case .signingIn = state.phase else { return }
    state.signedIn()
    use(result, client)
    // The request can be complete already, so there may be no further input.
    client.resumeInput(evenIfEmpty: true)
  }

  /// Whether the request comes from a web page that may not act as the browser's user. Browsers add cookies, passwords
  /// and certificates automatically, so such a request must not use them.
  var isForeignPage: Bool {
    guard let origin = head.first(.origin) else { return !route.traits.contains(.isForPeople) && isFromOtherSite }
    return !http.settings.origins.allowsUserCredentials(
      origin: headSpan.text(origin), host: head.authority.map { headSpan.text($0) })
  }

  /// Detects links and images on other sites, whose requests have no `Origin`. Such a site cannot read the response,
  /// but the request can have an effect, such as moving the cursor of a consumer.
  private var isFromOtherSite: Bool { head.first(.secFetchSite).map { headSpan.text($0) == "cross-site" } ?? false }

  /// The credentials of the current request: the header `Authorization`, or else the cookie of `/v1/session`, or else
  /// the application's cookie.
  func credentials(_ client: Client) -> Result<Credentials?, Problem> {
    if let authenticator = route.authenticator {
      return Result { () throws(Problem) in try authenticator(RequestHead(session: self, client: client)) }
    }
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
        guard Base64.append(decoded: Bytes(Array(value.utf8)).bytes, into: &decoded) else { break }
        let pair = decoded.freeze()
        guard let colon = pair.withUnsafeBytes({ $0.firstIndex(of: UInt8(ascii: ":")) }) else { break }
        return .success(.password(user: pair.slice(0..<colon).text, password: pair.slice(colon + 1..<pair.count)))
      default: break
      }
      return .failure(
        Problem(.badRequest, "The header Authorization must be 'Bearer TOKEN' or 'Basic' with a name and a password."))
    }
    guard head.fields.contains(.cookie), !isForeignPage else { return .success(nil) }
    // Behind a proxy, not every request shows that it came over HTTPS.
    let token =
      cookieValue(SessionCookie.name(isSecure: true))
      ?? (usesHTTPS(client) ? nil : cookieValue(SessionCookie.name(isSecure: false)))
    return .success(token.map { Credentials.token($0) } ?? applicationCookie(client))
  }

  func cookieValue(_ name: String) -> Bytes? { cookieValues(name).first }

  /// A browser can have several cookies with the same name, for different domains or paths.
  func cookieValues(_ name: String) -> [Bytes] {
    guard let cookies = head.first(.cookie) else { return [] }
    let start = Array("\(name)=".utf8)
    var values: [Bytes] = []
    for part in Array(headSpan.text(cookies).utf8).split(separator: UInt8(ascii: ";")) {
      let cookie = part.drop { $0 == UInt8(ascii: " ") }
      guard cookie.count > start.count, cookie.starts(with: start) else { continue }
      values.append(Bytes(Array(cookie.dropFirst(start.count))))
    }
    return values
  }

  /// Whether the request is known to have come over HTTPS, which a proxy may have decrypted. For a WebSocket, Traefik
  /// reports that as `wss`.
  func usesHTTPS(_ client: Client) -> Bool {
    if edge.socketFacts.isEncrypted(client) { return true }
    return [head.first(.origin), head.first(.xForwardedProto)].contains { field in
      let text = field.map { headSpan.text($0).lowercased() } ?? ""
      return text.hasPrefix("https") || text.hasPrefix("wss")
    }
  }

  /// Throws unless the node answers to the name in `Host`.
  func checkHost(_ client: Client) throws(Problem) {
    guard let hosts = http.settings.hosts, let name = head.authority else { return }
    let isAllowed = headBytes.withUnsafeBytes {
      hosts.allows($0.slice(name), isFromBrowser: { isFromBrowser })
    }
    // With TLS, the browser has checked the name against the certificate.
    if isAllowed || edge.socketFacts.isEncrypted(client) || route.traits.contains(.acceptsAnyHost) { return }
    throw Problem(
      .forbidden,
      "This node does not answer to the Host \(quoted(headSpan.text(name))). To allow the name, add it to --hosts.")
  }

  /// Room for the longest name in DNS, with a scheme and a port.
  private static let maximumQuoteBytes = 270

  /// Puts a host or an origin into the text of a refusal, which the node keeps.
  func quoted(_ name: String) -> String { "'\(String(Bytes(name), cutAt: Self.maximumQuoteBytes))'" }

  var isFromBrowser: Bool {
    let span = headSpan
    guard let agent = head.fields.first(named: "user-agent", in: span) else { return head.fields.contains(.origin) }
    return head.fields.contains(.origin) || span.text(agent).utf8.starts(with: "Mozilla/".utf8)
  }

  /// Whether a browser's `EventSource` has sent the request. A script that wants to read errors, such as our library,
  /// also accepts `application/problem+json`.
  var isFromEventSource: Bool {
    guard head.method == .get, let accept = head.first(.accept) else { return false }
    let eventStream: StaticString = "text/event-stream"
    let span = headSpan
    return span.extracting(accept).isEqual(to: eventStream) && isFromBrowser
  }

  /// Throws if the current request is refused, whatever it contains.
  func requireAccessToRoute(_ client: Client) throws(Problem) {
    if let signInProblem, !route.traits.contains(.isPublic) { throw signInProblem }
    guard let privilege = route.privilege, edge.isAccessEnforced, !client.access.permissions.allows(privilege) else {
      return
    }
    throw client.accessProblem("This requires the permission '\(privilege.rawValue)'.")
  }

  /// Appends `WWW-Authenticate`. `Basic` makes a browser show a password dialog, so only routes for people offer it.
  func appendChallenge(into buffer: inout ByteBuffer) {
    if route.traits.contains(.isForPeople), edge.accessControl?.hasPasswords == true {
      HTTPFieldEncoder.field("WWW-Authenticate", "Basic realm=\"Tidings\", charset=\"UTF-8\"", into: &buffer)
    } else if route.authenticator != nil, signInProblem != nil {
      HTTPFieldEncoder.field("WWW-Authenticate", "Bearer realm=\"Tidings\", error=\"invalid_token\"", into: &buffer)
    } else {
      HTTPFieldEncoder.field("WWW-Authenticate", "Bearer realm=\"Tidings\"", into: &buffer)
    }
  }
}
