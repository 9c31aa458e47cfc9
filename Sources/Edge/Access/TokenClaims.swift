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
      throw TokenError("'sub' is neither a string nor an integer")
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
      guard !texts.isEmpty else { continue }
      // An item that is no string matches nothing, but still counts: `["acme", 5]` is not a claim with one value.
      self.claims[Bytes(member.name)] = member.value.array?.map { $0.string ?? "" } ?? texts
    }
    permissions = try TokenPermissions.permissions(in: claims)
  }
}

/// What the claims allow by themselves.
///
/// ```
///   "tidings": {"publish": ["orders/+"], "subscribe": ["orders/#"], "status": true, "connections": 10, "writes": "1GiB/day"}
/// ```
private enum TokenPermissions {
  static func permissions(in claims: JSONValue) throws(TokenError) -> [Permission] {
    guard let own = claims["tidings"] else { return [] }
    guard let members = own.object?.members else { throw TokenError("'tidings' is not an object") }
    guard own["topic"] == nil else { throw TokenError("it is a grant for one topic, and cannot be used to sign in") }
    var permissions: [Permission] = []
    for member in members {
      if member.name == "writes" {
        guard let limit = member.value.string.flatMap(UserLimit.init(writes:)) else {
          throw TokenError("'writes' must be a text such as '100MiB/day', or 'unlimited'")
        }
        permissions.append(.limit(limit))
      } else if member.name == "connections" || member.name == "messages", member.value.double == nil {
        throw TokenError("'\(member.name)' must be a number")
      } else if let isAllowed = member.value.boolean {
        if isAllowed { permissions.append(try permission(member.name, on: nil)) }
      } else if let limit = member.value.double {
        permissions.append(.limit(try TokenPermissions.limit(member.name, limit)))
      } else {
        permissions += try Self.permissions(member.name, on: member.value)
      }
    }
    return permissions
  }

  private static func permissions(_ verb: String, on filters: JSONValue) throws(TokenError) -> [Permission] {
    guard let entries = filters.array else { throw TokenError("permissions must be lists of filters") }
    var permissions: [Permission] = []
    for entry in entries {
      guard let filter = entry.string else { throw TokenError("permissions must be lists of filters") }
      permissions.append(try permission(verb, on: filter))
    }
    return permissions
  }

  private static func limit(_ name: String, _ value: Double) throws(TokenError) -> UserLimit {
    guard value >= 1, value <= Double(UserLimits.highest) else { throw TokenError("'\(name)' must be at least 1") }
    switch name {
    case "connections": return .connections(Int(value))
    case "messages": return .messages(Int(value))
    default: throw TokenError("'\(name)' cannot be a number")
    }
  }

  private static func permission(_ verb: String, on filter: String?) throws(TokenError) -> Permission {
    if filter == nil, let privilege = Permissions.Privilege(rawValue: verb) { return .privilege(privilege) }
    guard let filter, let makePermission = Permission.withFilter(named: verb) else {
      throw TokenError("'\(verb)' is not a permission")
    }
    do throws(TopicError) { return makePermission(try FilterTemplate(filter)) } catch {
      throw TokenError("'\(filter)' is not a filter: \(error)")
    }
  }
}
