internal import Access
internal import Core
internal import EdgeKit
internal import Security

/// How far a client is with signing in.
struct RedisSignIn {
  /// Where the credentials came from, which decides the reply.
  enum Request {
    case certificate
    case auth
    case hello(RESPVersion, name: Bytes?)
  }

  /// Whether `start` has run.
  var hasStarted = false
  /// Set while credentials are being checked.
  var request: Request?
  /// Whether the client has sent GRANT. It then knows that it can lose a single channel.
  var usesGrants = false
}

/// AUTH, HELLO, GRANT and certificates.
extension RedisSession {
  func signInExpired(_ client: Client) {
    // A client with a certificate need not have sent anything.
    if !signIn.hasStarted { _ = start(client) }
    guard !hasEnded, client.mustSignIn else { return }
    client.recordRefusal(.credentials, "The client has not signed in in time.")
    end(with: RedisError(code: "NOAUTH", "Authentication required."), client)
  }

  /// Runs before the first command, when the TLS handshake is complete. Returns whether the command can run now.
  func start(_ client: Client) -> Bool {
    let edge = redis.edge
    signIn.hasStarted = true
    if let reason = edge.unavailability {
      client.recordRefusal(.unavailable, reason)
      end(with: RedisError(code: "LOADING", reason), client)
    } else if edge.isAccessEnforced, let certificate = edge.socketFacts.credentials(of: client) {
      check(certificate, for: .certificate, client)
    } else if !client.mustSignIn {
      client.markConnected()
    }
    return pause == .nothing && !hasEnded
  }

  func auth(_ request: RedisRequest, _ client: Client) throws(RedisError) {
    guard request.count <= 3 else { throw .syntax }
    check(credentials(request, user: request.count == 3 ? 1 : nil, password: request.count - 1), for: .auth, client)
  }

  /// GRANT is an extension of Tidings. It presents the grant for the topic of one channel.
  func grant(_ request: RedisRequest, _ client: Client) throws(RedisError) {
    do { try redis.edge.grants.present(Bytes(copying: request[1]), for: client) } catch let problem {
      throw RedisError(code: problem.kind == .forbidden ? "NOPERM" : "ERR", problem.detail)
    }
    signIn.usesGrants = true
    reply(client) { $0.append("+OK\r\n") }
  }

  func hello(_ request: RedisRequest, _ client: Client) throws(RedisError) {
    var version = version
    var name = name
    var credentials = Credentials?.none
    if request.count > 1 {
      guard let number = Int(redisNumber: request[1]) else {
        throw RedisError("Protocol version is not an integer or out of range")
      }
      guard let chosen = RESPVersion(rawValue: number) else {
        throw RedisError(code: "NOPROTO", "unsupported protocol version")
      }
      version = chosen
    }
    var at = 2
    while at < request.count {
      switch request.keyword(at) {
      case "auth" where at + 2 < request.count:
        credentials = self.credentials(request, user: at + 1, password: at + 2)
        at += 3
      case "setname" where at + 1 < request.count:
        name = try Self.clientName(request[at + 1])
        at += 2
      default: throw RedisError("Syntax error in HELLO option '\(request.text(at))'")
      }
    }
    if let credentials { return check(credentials, for: .hello(version, name: name), client) }
    guard !client.mustSignIn else {
      throw RedisError(
        code: "NOAUTH",
        "HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the "
          + "client and select the RESP protocol version at the same time")
    }
    greet(version, name: name, client)
  }

  private func greet(_ version: RESPVersion, name: Bytes?, _ client: Client) {
    self.name = name
    // A subscriber needs the stream of its new version.
    if exchange(&self.version, with: version) != version, !subscriptions.isEmpty { client.subscriptions.resume() }
    reply(client) { output in
      output.appendMap(of: 7, version)
      for text in ["server", "redis", "version", RedisService.version, "proto"] { output.append(string: text) }
      output.append(integer: version.rawValue)
      output.append(string: "id")
      output.append(integer: id)
      for text in ["mode", "standalone", "role", "master", "modules"] { output.append(string: text) }
      output.appendHead("*", 0)
    }
  }

  /// A password alone belongs to the user `default`, as in Redis. A token is sent as the password.
  private func credentials(_ request: RedisRequest, user: Int?, password: Int) -> Credentials {
    .password(
      user: user.map { request[$0].text } ?? "default",
      password: Bytes(copying: request[password]))
  }

  private func check(_ credentials: Credentials, for request: RedisSignIn.Request, _ client: Client) {
    signIn.request = request
    if let result = redis.edge.signIns.signIn(client, with: credentials) {
      signedIn(result, client)
    } else {
      pause = .answer
    }
  }

  func signedIn(_ result: SignInResult, _ client: Client) {
    guard let request = signIn.request.take() else { return }
    var refusal: RedisError?
    switch result {
    case .accepted(let access):
      do { try redis.edge.signIns.use(access, for: client) } catch { refusal = RedisError(error.detail) }
    case .refused: refusal = RedisError(code: "WRONGPASS", "invalid username-password pair or user is disabled.")
    case .unavailable(let reason): refusal = RedisError(reason)
    }
    switch (request, refusal) {
    case (.certificate, let refusal?): return end(with: refusal, client)
    case (_, let refusal?): reply(client) { $0.append(error: refusal) }
    case (.certificate, nil): break
    case (.auth, nil): reply(client) { $0.append("+OK\r\n") }
    case (.hello(let version, let name), nil): greet(version, name: name, client)
    }
    if refusal == nil { client.markConnected() }
    // The client may have become another user.
    if !hasEnded, !subscriptions.isEmpty { redis.edge.signIns.enforceAccess(of: client) }
  }
}
