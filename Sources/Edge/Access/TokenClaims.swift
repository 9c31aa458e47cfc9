internal import Core
internal import JSON
internal import Security

/// Who a client is, and what it may do, as JSON: the claims of a token (RFC 7519), or the answer of the operator's
/// application.
enum TokenClaims {
  /// How much the clock of the sender can be ahead.
  static let clockTolerance = TimeSpan.seconds(60)

  /// A text, or the texts of a list.
  static func texts(_ value: JSONValue?) -> [String] {
    if let text = value?.string { return [text] }
    return value?.array?.compactMap(\.string) ?? []
  }

  /// Many applications number their users.
  static func user(_ value: JSONValue?) throws(TokenError) -> String? {
    guard let value else { return nil }
    guard let user = value.string ?? value.integer.map({ "\($0)" }) else {
      throw TokenError("'sub' is neither a text nor an integer")
    }
    return user
  }

  static func checkStart(of claims: JSONValue, at now: WallTime) throws(TokenError) {
    if let start = try time(claims, "nbf"), start.milliseconds > now.milliseconds + Int64(clockTolerance.milliseconds) {
      throw TokenError("the token is not valid before \(start.timestamp)")
    }
  }

  static func time(_ claims: JSONValue, _ name: String) throws(TokenError) -> WallTime? {
    guard let value = claims[name] else { return nil }
    // A limit that cannot be read must not count as no limit.
    guard let seconds = value.double, abs(seconds) < 1e12 else { throw TokenError("'\(name)' is not a time") }
    return WallTime(milliseconds: Int64(seconds * 1000))
  }
}

extension Identity {
  init(claims: JSONValue, at now: WallTime) throws(TokenError) {
    self.init(user: try TokenClaims.user(claims["sub"]))
    tokenID = claims["jti"]?.string
    issuedAt = try TokenClaims.time(claims, "iat")
    expiresAt = try TokenClaims.time(claims, "exp")
    if let expiresAt, expiresAt <= now { throw TokenError("the token expired at \(expiresAt.timestamp)") }
    try TokenClaims.checkStart(of: claims, at: now)
    for member in claims.object?.members ?? [] {
      let texts = TokenClaims.texts(member.value)
      if !texts.isEmpty { self.claims[Bytes(member.name)] = texts }
    }
    grants = try TokenGrants.grants(in: claims)
  }
}

/// What the claims allow by themselves.
///
/// ```
///   "tidings": {"publish": ["orders/+"], "subscribe": ["orders/#"], "status": true, "connections": 10, "writes": "1GiB/day"}
/// ```
private enum TokenGrants {
  static func grants(in claims: JSONValue) throws(TokenError) -> [Grant] {
    guard let own = claims["tidings"] else { return [] }
    guard let members = own.object?.members else { throw TokenError("'tidings' is not an object") }
    guard own["topic"] == nil else { throw TokenError("it is the grant for a topic, with which nobody can sign in") }
    var grants: [Grant] = []
    for member in members {
      if member.name == "writes" {
        guard let limit = member.value.string.flatMap(UserLimit.init(writes:)) else {
          throw TokenError("'writes' must be a text such as '100MiB/day', or 'unlimited'")
        }
        grants.append(.limit(limit))
      } else if let isAllowed = member.value.boolean {
        if isAllowed { grants.append(try grant(member.name, on: nil)) }
      } else if let limit = member.value.double {
        grants.append(.limit(try TokenGrants.limit(member.name, limit)))
      } else {
        grants += try Self.grants(member.name, on: member.value)
      }
    }
    return grants
  }

  private static func grants(_ verb: String, on filters: JSONValue) throws(TokenError) -> [Grant] {
    guard let entries = filters.array else { throw TokenError("grants must be lists of filters") }
    var grants: [Grant] = []
    for entry in entries {
      guard let filter = entry.string else { throw TokenError("grants must be lists of filters") }
      grants.append(try grant(verb, on: filter))
    }
    return grants
  }

  private static func limit(_ name: String, _ value: Double) throws(TokenError) -> UserLimit {
    guard value >= 1, value <= Double(UserLimits.highest) else { throw TokenError("'\(name)' must be at least 1") }
    switch name {
    case "connections": return .connections(Int(value))
    case "messages": return .messages(Int(value))
    default: throw TokenError("'\(name)' cannot be a number")
    }
  }

  private static func grant(_ verb: String, on filter: String?) throws(TokenError) -> Grant {
    switch (verb, filter) {
    case ("status", nil): return .privilege(.status)
    case ("admin", nil): return .privilege(.admin)
    default:
      guard let filter, let makeGrant = Grant.withFilter(named: verb) else {
        throw TokenError("'\(verb)' cannot be allowed")
      }
      do throws(TopicError) { return makeGrant(try FilterTemplate(filter)) } catch {
        throw TokenError("'\(filter)' is not a filter: \(error)")
      }
    }
  }
}
