internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON

/// Who has sent a request, and to which hub.
struct Caller {
  let hub: Hub
  /// Nil for an anonymous subscriber.
  let token: Bytes?
  let claims: Claims
  /// Their permissions only confine the client to its hub. Topic filters cannot express everything that `claims` can,
  /// so `claims` must be checked too.
  let credentials: Credentials
}

/// Finds and verifies the Mercure token of a request, for one action: publishing or subscribing.
final class Authorizer {
  private let action: Claims.Action
  /// The last result. A route usually runs right after its authenticator, and then need not verify the token again.
  private var last: (client: SlotKey, caller: Caller)?

  init(for action: Claims.Action) { self.action = action }

  func credentials(_ head: RequestHead) throws(Problem) -> Credentials? {
    last = try identify(head).map { (head.client.key, $0) }
    return last?.caller.credentials
  }

  func caller(of request: Request) throws(Problem) -> Caller {
    if let last = last.take(), last.client == request.client.key { return last.caller }
    guard let caller = try identify(request.requestHead) else { throw Problem.missingToken }
    return caller
  }

  private func identify(_ head: RequestHead) throws(Problem) -> Caller? {
    let edge = head.client.context
    let hub = try Hub.find(at: head.head.authority.map { head.headSpan.text($0) } ?? "", edge)
    if let token = try token(in: head, hub) {
      let caller = try verify(token, hub, at: edge.wallTime)
      if let error = caller.claims.unusable {
        // Warn the operator, because a subscriber would notice only that private updates are missing.
        edge.node.warn("selector-ignored", "A selector in a Mercure token allows nothing: \(error).", [:])
      }
      return caller
    }
    guard action == .subscribe, let proof = hub.anonymous else { return nil }
    let filters = [hub.topics.all(in: .public), hub.topics.all(in: .ids)]
    let credentials = proof.credentials(of: .anonymous, subscribe: filters)
    return Caller(hub: hub, token: nil, claims: Claims(), credentials: credentials)
  }

  private func token(in head: RequestHead, _ hub: Hub) throws(Problem) -> Bytes? {
    if let field = head.field(.authorization) {
      let words = field.split(separator: " ")
      guard words.count == 2, words[0].lowercased() == "bearer" else {
        throw Problem(.unauthorized, "The header Authorization must be 'Bearer TOKEN'.")
      }
      return Bytes(String(words[1]))
    }
    if let token = try head.query()["authorization"] { return token }
    // Accept a cookie for publishing only with an `Origin` header. Without one, another site may have sent the form.
    guard action == .subscribe || head.field(.origin) != nil else { return nil }
    return hub.cookies.compactMap(head.cookie).first
  }

  private func verify(_ token: Bytes, _ hub: Hub, at now: WallTime) throws(Problem) -> Caller {
    do {
      let keys = action == .publish ? hub.publisherKeys : hub.subscriberKeys
      let (json, proof) = try keys.verify(token: token, at: now)
      try Self.require("iss", in: json, among: hub.issuers)
      try Self.require("aud", in: json, among: hub.audiences)
      let text = try Self.claimsText(of: token)
      let claims = try Claims(json, text: text, for: action)
      let user = Self.user(in: json).map(ApplicationProof.Subject.user)
      // Applications also give publisher tokens to web pages. Only a token for all topics and without a user is treated
      // as the application's own server.
      let isServer = action == .publish && claims.selectors.all.contains { $0.text == Bytes("*") }
      let subject = user ?? (isServer ? .server : .nameless(text.text))
      let credentials =
        action == .publish
        ? proof.credentials(of: subject, publish: [hub.topics.all])
        : proof.credentials(of: subject, subscribe: [hub.topics.all])
      return Caller(hub: hub, token: token, claims: claims, credentials: credentials)
    } catch { throw Problem(.unauthorized, "The token is refused: \(error).") }
  }

  /// Laravel calls all its guests `anonymous`. They must not share the limits of one user.
  private static func user(in claims: JSONValue) -> String? {
    let name = claims["sub"]?.string ?? claims["sub"]?.integer?.description
    return name == "anonymous" ? nil : name
  }

  private static func require(_ name: String, in claims: JSONValue, among allowed: [String]) throws(TopicError) {
    let values = claims[name].map { $0.array ?? [$0] } ?? []
    guard allowed.isEmpty || values.compactMap(\.string).contains(where: allowed.contains) else {
      throw TopicError("this hub does not accept its '\(name)'")
    }
  }

  private static func claimsText(of token: Bytes) throws(TopicError) -> Bytes {
    let parts = token.array.split(separator: UInt8(ascii: "."))
    var text = ByteBuffer()
    guard parts.count == 3, Base64.append(decoded: Bytes(Array(parts[1])).bytes, variant: .urlSafe, into: &text)
    else { throw TopicError("it has no claims") }
    return text.freeze()
  }
}

extension RequestHead {
  func query() throws(Problem) -> Form { try Form(headSpan.extracting(head.query ?? 0..<0)) }
}

extension Problem {
  static var missingToken: Problem {
    Problem(.unauthorized, "Send a token of this hub, as 'Authorization: Bearer TOKEN' or in its cookie.")
  }
}

extension Request {
  /// The token is valid, but not for this topic (RFC 6750, section 3.1).
  func refuse(_ topic: Bytes, _ detail: String) {
    respond(client.accessProblem(detail, topic: topic)) {
      HTTPFieldEncoder.field("WWW-Authenticate", "Bearer error=\"insufficient_scope\"", into: &$0)
    }
  }

  func requireForm() throws(Problem) {
    let type = "application/x-www-form-urlencoded"
    guard field(.contentType)?.lowercased().hasPrefix(type) ?? true else {
      throw Problem(.unsupportedMediaType, "The body must have the type \(type).")
    }
  }
}
