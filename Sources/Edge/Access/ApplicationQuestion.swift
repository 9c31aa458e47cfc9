public import Core
internal import JSON

/// What a node asks the operator's application (`--access-url`) about a client, and what the answer means.
///
/// ```
///   POST {"user":"ann","password":"…"}   ─▶   200 {"sub":"ann","tidings":{"subscribe":["orders/#"]}}   Cache-Control: max-age=60
///   POST {"token":"…"}                   ─▶   401 or 403
///   POST {} with Cookie: sessionid=…
/// ```
public enum ApplicationQuestion {
  /// How long an answer is cached if it has no `max-age`.
  static let defaultAge = TimeSpan.seconds(60)
  /// Shorter times would ask the application about every request.
  static let minimumAge = TimeSpan.seconds(1)
  static let maximumAge = TimeSpan.seconds(24 * 3600)
  /// Larger passwords and tokens are refused without asking.
  static let maximumBytes = TokenVerifier.maximumBytes

  /// The body of the request, or nil if the application need not be asked: the credentials are too large, are not
  /// UTF-8, or are not a password, a token or a cookie.
  public static func body(for credentials: Credentials) -> Bytes? {
    switch credentials {
    case .password(let user, let password):
      guard let text = text(password), user.utf8.count <= maximumBytes else { return nil }
      return Bytes.object { json in
        json.member("user", user)
        json.member("password", text)
      }
    case .token(let token):
      guard let text = text(token) else { return nil }
      return Bytes.object { $0.member("token", text) }
    case .cookie(let cookie): return cookie.utf8.count <= maximumBytes ? Bytes("{}") : nil
    case .certificate, .application: return nil
    }
  }

  /// A cookie is sent as a browser would send it, so that the application's framework finds the session by itself.
  public static func headers(for credentials: Credentials) -> [(name: String, value: String)] {
    if case .cookie(let cookie) = credentials { [(name: "Cookie", value: cookie)] } else { [] }
  }

  private static func text(_ bytes: Bytes) -> String? {
    guard bytes.count <= maximumBytes else { return nil }
    return bytes.withUnsafeBytes { String(validating: $0, as: UTF8.self) }
  }

  /// Interprets the answer. The members of a successful one are those of a token's claims.
  public static func result(
    status: Int, body: Bytes, maximumAge: TimeSpan?, to credentials: Credentials, at now: WallTime
  ) -> CredentialResult {
    switch status {
    case 200: break
    case 401, 403:
      if case .cookie = credentials { return .refused("The application has refused the session cookie.") }
      return .refused("The application has refused the name, the password or the token.")
    default: return .unavailable("it answered with status \(status)")
    }
    var identity: Identity
    do throws(JSONError) {
      let claims = try JSONValue(parsing: body.bytes)
      guard claims.object != nil else { return .unavailable("its answer is not a JSON object") }
      if let end = claims["exp"]?.double, end * 1000 <= Double(now.milliseconds) {
        return .refused("Your access has expired.")
      }
      // The name as the client wrote it could differ from the one that the rules know, for example in upper case.
      if case .password = credentials, claims["sub"] == nil {
        return .unavailable("its answer has no 'sub' with the name of the user")
      }
      // Frameworks also give sessions to visitors who have not logged in. Without a name, such a visitor would count
      // as a user, and its account would be named after a hash of the cookie.
      if case .cookie = credentials, claims["sub"] == nil {
        return .unavailable("its answer about a cookie has no 'sub' with the name of the user")
      }
      // Some applications report an error with the status 200.
      guard claims["sub"] != nil || claims["tidings"] != nil else {
        return .unavailable("its answer has neither 'sub' nor 'tidings'")
      }
      do throws(TokenError) { identity = try Identity(claims: claims, at: now) } catch {
        return .unavailable("its answer cannot be used: \(error)")
      }
    } catch { return .unavailable("its answer is not JSON: \(error.description)") }
    if case .token(let token) = credentials {
      identity.isFromToken = true
      if identity.user == nil { identity.tokenDigest = Identity.digest(of: token.array) }
    }
    // Revocations treat a session like a token.
    if case .cookie = credentials { identity.isFromToken = true }
    return .accepted(identity, validFor: min(max(maximumAge ?? defaultAge, minimumAge), ApplicationQuestion.maximumAge))
  }
}
