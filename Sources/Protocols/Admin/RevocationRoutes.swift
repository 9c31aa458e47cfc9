internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ManagedAccess

/// `/v1/revocations`: administrators revoke users and tokens on all nodes.
enum RevocationRoutes {
  private typealias List = AccessLists<StoredRevocation>

  static func list(_ request: Request) throws(Problem) { try List.list(request, write) }

  static func add(_ request: Request) throws(Problem) {
    let body = try List.body(of: request, fields: ["user", "token", "before", "reason"])
    var named: [(String, String)] = []
    for field in ["user", "token"] {
      if let text = try body.text(field, atMost: StoredRevocation.maximumSubjectLength) { named.append((field, text)) }
    }
    let (access, now) = (request.client.access, request.edge.wallTime)
    let before = body["before"]?.string.flatMap { $0 == "now" ? now : WallTime(timestamp: $0) }
    let revocation = StoredRevocation(
      name: try name(among: named), issuedBefore: before, reason: Bytes(try body.text("reason", atMost: StoredRevocation.maximumReasonLength) ?? ""),
      author: access.publicName ?? Bytes(), time: now)
    guard body["before"] == nil || (before != nil && revocation.kind == .user) else {
      throw Problem(.badRequest, "'before' needs a 'user', and must be 'now' or a time such as 2026-01-31T12:00:00Z.")
    }
    guard before != nil || access.identity.user.map({ StoredRevocation.name(.user, $0) }) != revocation.name else {
      throw Problem(.conflict, "You cannot revoke your own user, because you could not undo it. Use 'before', or sign in as another administrator.")
    }
    try List.change(.add(revocation), revocation.rule.text, request) { stored in request.respond(json: { write(stored ?? revocation, &$0) }) }
  }

  static func remove(_ request: Request) throws(Problem) {
    var named: [(String, String)] = []
    try request.parameters { parameter, value in
      named.append((parameter, value))
      return StoredRevocation.Kind(rawValue: parameter) == nil ? Problem(unknownParameter: parameter) : nil
    }
    let name = try name(among: named)
    try List.remove(.remove(name), "undo the revocation of \(name.text)", request)
  }

  private static func name(among named: [(kind: String, subject: String)]) throws(Problem) -> Bytes {
    let limit = StoredRevocation.maximumSubjectLength
    guard named.count == 1, let kind = StoredRevocation.Kind(rawValue: named[0].kind), (1...limit).contains(named[0].subject.utf8.count) else {
      throw Problem(.badRequest, "Give either 'user', the name of a user, or 'token', the claim 'jti' of a token. It can have 1 to \(limit) bytes.")
    }
    // It would revoke nothing, and all administrators could read it in the list.
    guard kind == .user || !TokenVerifier.isToken(Bytes(named[0].subject)) else {
      throw Problem(.badRequest, "'token' must be the claim 'jti' of the token, not the token itself. If it has none, revoke its user with 'before'.")
    }
    return StoredRevocation.name(kind, named[0].subject)
  }

  private static func write(_ revocation: StoredRevocation, _ json: inout JSONBuilder) {
    if revocation.kind == .user { json.member("user", revocation.subject) } else { json.member("token", revocation.subject) }
    if let before = revocation.issuedBefore { json.member("before", before) }
    if !revocation.reason.isEmpty { json.member("reason", text: revocation.reason) }
    if !revocation.author.isEmpty { json.member("by", text: revocation.author) }
    json.member("time", revocation.time)
  }
}
