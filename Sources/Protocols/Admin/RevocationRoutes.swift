internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ManagedAccess
internal import Security

/// `/v1/revocations`: administrators revoke users, tokens and the grants for topics on all nodes.
enum RevocationRoutes {
  private typealias List = AccessLists<StoredRevocation>

  /// How far the clock of an application's server may be ahead, in milliseconds.
  private static let clockDifference: Int64 = 300_000

  static func list(_ request: Request) throws(Problem) { try List.list(request, write) }

  static func add(_ request: Request) throws(Problem) {
    let body = try List.body(of: request, fields: ["user", "token", "topic", "before", "reason"])
    let now = request.edge.wallTime
    // A revocation for a topic always has a time.
    let isNow = body["before"]?.string == "now" || (body["before"] == nil && body["topic"] != nil)
    let revocation = StoredRevocation(
      name: try name(in: body), issuedBefore: isNow ? NextSecond.after(now) : time(in: body),
      reason: Bytes(try body.text("reason", atMost: StoredRevocation.maximumReasonLength) ?? ""),
      author: request.client.access.publicName ?? Bytes(), time: now)
    try requirePermission(for: revocation, request.client)
    guard body["before"] == nil || (revocation.issuedBefore != nil && revocation.kind != .token) else {
      throw Problem(.badRequest, "'before' needs a 'user', and must be 'now' or a time such as 2026-01-31T12:00:00Z.")
    }
    try requireHarmless(revocation, request.client)
    guard isNow else { return try store(revocation, request) }
    NextSecond(request) { () throws(Problem) in try store(revocation, request) }.wait()
  }

  /// The time in the field `before`; nil if the field is missing or invalid.
  private static func time(in body: JSONValue) -> WallTime? {
    guard let time = body["before"]?.string.flatMap({ WallTime(timestamp: $0) }) else { return nil }
    // For a topic, round up to a whole second. The application already refuses new grants, so the only risk is to miss
    // one that was issued in the same second.
    return body["topic"] != nil && time.milliseconds % 1000 != 0 ? NextSecond.after(time) : time
  }

  private static func requirePermission(for revocation: StoredRevocation, _ client: Client) throws(Problem) {
    guard client.isAdministrator || revocation.topic.map({ client.allows(.manage, $0) }) == true else {
      throw client.accessProblem(
        "Without the permission 'admin', you can only revoke a user's grants for a 'topic' on which you have the permission 'manage'."
      )
    }
  }

  /// Refuses a revocation that would lock its author out, or stay for long in the table that all applications share.
  private static func requireHarmless(_ revocation: StoredRevocation, _ client: Client) throws(Problem) {
    if let before = revocation.issuedBefore {
      guard client.isAdministrator || before.milliseconds <= revocation.time.milliseconds + clockDifference else {
        throw Problem(
          .badRequest, "Without the permission 'admin', 'before' cannot be in the future. Leave it out, or send 'now'.")
      }
    } else if client.access.identity.user.map({ StoredRevocation.name(.user, $0) }) == revocation.name {
      throw Problem(
        .conflict,
        "You cannot revoke your own user, because you could not undo it. Use 'before', or sign in as another administrator."
      )
    }
  }

  private static func store(_ revocation: StoredRevocation, _ request: Request) throws(Problem) {
    let subject = revocation.topic.map { "the grants for \($0.text) of user" } ?? revocation.kind.rawValue
    let command =
      "revoke \(subject) \(revocation.subject)" + (revocation.issuedBefore.map { " before \($0.timestamp)" } ?? "")
    try List.change(.add(revocation), command, request) { stored in
      request.respond(json: { write(stored ?? revocation, &$0) })
    }
  }

  static func remove(_ request: Request) throws(Problem) {
    var named: [(String, String)] = []
    try request.parameters { parameter, value throws(Problem) in
      named.append((parameter, value))
      if StoredRevocation.Kind(rawValue: parameter) == nil { throw Problem(unknownParameter: parameter) }
    }
    let name = try name(among: named)
    try List.remove(.remove(name), "undo the revocation of \(name.text)", request)
  }

  private static func name(in body: JSONValue) throws(Problem) -> Bytes {
    var named: [(String, String)] = []
    for kind in StoredRevocation.Kind.allCases {
      if let text = try body.text(kind.rawValue, atMost: StoredRevocation.maximumSubjectLength) {
        named.append((kind.rawValue, text))
      }
    }
    return try name(among: named)
  }

  /// The key of a revocation in its table. The fields must name a user, a token, or a user and a topic.
  private static func name(among fields: [(kind: String, subject: String)]) throws(Problem) -> Bytes {
    let limit = StoredRevocation.maximumSubjectLength
    let named = fields.filter { $0.kind != "topic" }
    let topics = fields.filter { $0.kind == "topic" }
    guard named.count == 1, let kind = StoredRevocation.Kind(rawValue: named[0].kind),
      (1...limit).contains(named[0].subject.utf8.count)
    else {
      throw Problem(
        .badRequest,
        "Give either 'user', the name of a user, or 'token', the claim 'jti' of a token. It can have 1 to \(limit) bytes."
      )
    }
    if let topic = topics.first.map({ Bytes($0.subject) }) {
      let root = topic.array.suffix(2).elementsEqual("/#".utf8) ? topic.slice(0..<topic.count - 2) : topic
      guard kind == .user, topics.count == 1, topic.count <= Topic.maximumLength,
        Topic.validationError(root.bytes) == nil
      else {
        throw Problem(
          .badRequest,
          "'topic' needs a 'user', and must be a topic such as rooms/7, or a topic with its subtopics, such as rooms/7/#."
        )
      }
      return StoredRevocation.name(ofTopic: topic, user: named[0].subject)
    }
    // Refuse a whole token given by mistake. It would revoke nothing, and all administrators could read it in the list.
    guard kind == .user || !TokenVerifier.isToken(Bytes(named[0].subject)) else {
      throw Problem(
        .badRequest,
        "'token' must be the claim 'jti' of the token, not the token itself. If it has none, revoke its user with 'before'."
      )
    }
    return StoredRevocation.name(kind, named[0].subject)
  }

  private static func write(_ revocation: StoredRevocation, _ json: inout JSONBuilder) {
    if revocation.kind == .token {
      json.member("token", revocation.subject)
    } else {
      json.member("user", revocation.subject)
    }
    if let topic = revocation.topic { json.member("topic", text: topic) }
    if let before = revocation.issuedBefore { json.member("before", before) }
    if !revocation.reason.isEmpty { json.member("reason", text: revocation.reason) }
    if !revocation.author.isEmpty { json.member("by", text: revocation.author) }
    json.member("time", revocation.time)
  }
}

/// Delays a revocation until the next second begins.
///
/// Most tokens give their issue time in whole seconds. A revocation in the middle of a second would either miss the
/// older tokens of that second, or also revoke the new token that the client fetches when it is disconnected.
private final class NextSecond: RequestProtocol {
  let request: Request
  let profile: ClientProfile
  private let start: WallTime
  /// Nil when it has run.
  private var then: (() throws(Problem) -> Void)?

  static func after(_ time: WallTime) -> WallTime { WallTime(milliseconds: (time.milliseconds / 1000 + 1) * 1000) }

  init(_ request: Request, then: @escaping () throws(Problem) -> Void) {
    self.request = request
    self.then = then
    profile = request.client.session.profile
    start = Self.after(request.edge.wallTime)
  }

  private var remainingMilliseconds: Int { Int(clamping: start.milliseconds - request.edge.wallTime.milliseconds) }

  func wait() {
    request.client.speak(self)
    request.client.setTimer(after: .milliseconds(remainingMilliseconds))
  }

  private func proceed() {
    guard let then else { return }
    self.then = nil
    do throws(Problem) { try then() } catch { request.respond(error) }
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    // A clock that was set back further must not delay the revocation.
    case .timer where (1...1000).contains(remainingMilliseconds):
      client.setTimer(after: .milliseconds(remainingMilliseconds))
    case .timer: proceed()
    case .ended:
      // Revoke even if the caller has disconnected without waiting for the answer.
      handleWhileWaiting(event, client)
      proceed()
    case .drain: break
    default: handleWhileWaiting(event, client)
    }
  }
}
