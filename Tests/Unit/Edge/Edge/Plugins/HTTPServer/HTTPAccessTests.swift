import Access
import Core
import EdgeKit
import MQTT
import ShardAPI
import Testing

@testable import Edge

@Suite("Access over HTTP")
struct HTTPAccessTests {
  /// Each operation, and who may do it. Others get 401 if they have not signed in, else 403.
  private static let operations: [(name: String, request: @Sendable (String) -> String, allowed: Set<String>)] = [
    ("publish", { post("/v1/topics/orders/1", "x", $0) }, ["writer"]),
    ("set a value", { post("/v1/topics/orders/1", "x", method: "PUT", $0) }, ["writer"]),
    ("clear a value", { request("/v1/topics/orders/1", method: "DELETE", $0) }, ["writer"]),
    ("read a value", { request("/v1/topics/orders/1", $0) }, ["reader"]),
    ("history", { request("/v1/history?topic=orders/1", $0) }, ["reader"]),
    ("poll", { request("/v1/events?topic=orders/%23", $0) }, ["reader"]),
    ("long-poll", { request("/v1/events?topic=orders/%23&wait=1&since=earliest", $0) }, ["reader"]),
    ("events", { request("/v1/events?topic=orders/%23", $0, eventStream) }, ["reader"]),
    ("a new consumer", { request("/v1/events?topic=orders/%23&consumer=c&since=earliest", $0) }, ["reader"]),
    ("presence", { request("/v1/presence?topic=orders/1", $0) }, ["reader"]),
    ("count subscribers", { request("/v1/subscribers?topic=orders/1", $0) }, ["reader", "writer"]),
    ("enter", { request("/v1/events?topic=news/1&enter=orders/1", $0, eventStream) }, ["reader"]),
    ("enter as another", { request("/v1/events?topic=news/1&enter=orders/1&member=m", $0, eventStream) }, []),
    ("public topics", { request("/v1/events?topic=news/%23", $0) }, ["", "reader", "writer", "viewer", "root"]),
    ("more than allowed", { request("/v1/events?topic=%23", $0) }, []),
    ("status", { request("/v1/cluster", $0) }, ["viewer", "root"]),
    ("status events", { request("/v1/cluster/events", $0) }, ["viewer", "root"]),
    ("metrics", { request("/metrics", $0) }, ["viewer", "root"]),
    ("dashboard", { request("/", $0) }, ["", "reader", "writer", "viewer", "root"]),
    ("drain", { post("/v1/cluster/nodes/a/drain", "", $0) }, ["root"]),
    ("list consumers", { request("/v1/consumers", $0) }, ["root"]),
    ("health", { request("/healthz", $0) }, ["", "reader", "writer", "viewer", "root"]),
    ("browser module", { request("/tidings.js", $0) }, ["", "reader", "writer", "viewer", "root"]),
  ]

  @Test("Every operation is allowed to exactly the clients whose rules name it")
  func operations() throws {
    let fixture = try AccessFixture()
    fixture.harness.publish("orders/1", "value")
    for operation in Self.operations {
      for user in ["", "reader", "writer", "viewer", "root"] {
        let header = user.isEmpty ? "Accept-Language: en" : try fixture.bearer(user)
        let client = try fixture.harness.connect(sending: operation.request(header))
        fixture.harness.pages.respondToAll("{}")
        fixture.harness.advance(by: .seconds(2))
        let status = Int(String(decoding: client.received.dropFirst(9).prefix(3), as: UTF8.self)) ?? 0
        if operation.allowed.contains(user) {
          #expect(status < 300 || status == 404, "\(user) \(operation.name): \(status)")
        } else {
          #expect(status == (user.isEmpty ? 401 : 403), "\(user) \(operation.name): \(status)")
        }
      }
    }
  }

  @Test("A password is checked once; further requests with it need no check, and requests stay in order")
  func passwords() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let basic = "Authorization: Basic d3JpdGVyOnNlY3JldA==" // writer:secret
    let client = try harness.connect(
      sending: post("/v1/topics/orders/1", "a", basic) + post("/v1/topics/orders/2", "b", basic))
    #expect(client.responses().isEmpty)
    harness.pages.checkPasswords()
    harness.settle()
    #expect(client.responses().map(\.status) == [200, 200])
    client.send(post("/v1/topics/orders/3", "c", basic))
    harness.settle()
    #expect(client.responses().map(\.status) == [200])
    #expect(harness.shards.reduce(0) { $0 + $1.log.count } == 3)
    // Nor do they after a change of the rules, which then apply.
    try fixture.setRules("user writer publish orders/1")
    client.send(post("/v1/topics/orders/1", "d", basic) + post("/v1/topics/orders/2", "e", basic))
    harness.settle()
    #expect(client.responses().map(\.status) == [200, 403])
  }

  @Test("A wrong password is answered late, for existing and for unknown users")
  func wrongPasswords() throws {
    for name in ["d3JpdGVyOndyb25n", "bm9ib2R5OnNlY3JldA=="] { // writer:wrong, nobody:secret
      let harness = try AccessFixture().harness
      let client = try harness.connect(sending: post("/v1/topics/orders/1", "a", "Authorization: Basic \(name)"))
      harness.pages.checkPasswords()
      harness.settle()
      #expect(client.responses().isEmpty)
      harness.advance(by: .seconds(3))
      let response = try #require(client.responses().first)
      #expect(response.status == 401 && response.body.contains("The name or the password is wrong."))
    }
  }

  @Test("Somebody who guesses passwords does not delay other users")
  func guessing() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    func signIn(_ pair: String) throws -> TestClient {
      var encoded = ByteBuffer()
      Base64.append(encoded: Bytes(pair).bytes, into: &encoded)
      return try harness.connect(
        sending: post("/v1/topics/orders/1", "a", "Authorization: Basic \(encoded.freeze().text)"))
    }
    let guesses = try (0..<100).map { try signIn("reader:\($0)") }
    let right = try (0..<50).map { _ in try signIn("writer:secret") }
    harness.pages.checkPasswords()
    harness.settle()
    #expect(right.allSatisfy { $0.responses().first?.status == 200 })
    #expect(harness.pages.passwordChecks.isEmpty, "the same password is checked once")
    harness.advance(by: .seconds(2))
    #expect(guesses.compactMap { $0.responses().first?.status } == [401, 401, 401, 401, 401], "the others wait")
  }

  @Test("Clients that have not signed in can read, but not change what others rely on")
  func anonymousReaders() throws {
    let fixture = try AccessFixture()
    let reader = try fixture.bearer("reader")
    #expect(try fixture.status(request("/v1/events?topic=news/1&consumer=billing&since=earliest", reader)) == 200)
    #expect(try fixture.status(request("/v1/events?topic=news/1")) == 200)
    #expect(try fixture.status(request("/v1/events?consumer=billing")) == 401)
    #expect(
      try fixture.status(post("/v1/consumers/billing/ack", "{\"cursor\":\"v1~\(EdgeHarness.cluster)~0.1\"}")) == 401)
    #expect(try fixture.status(request("/v1/events?topic=news/1&enter=news/1&member=ann", eventStream)) == 401)
    // An image on a page of another site makes the browser send this, with the user's password.
    #expect(try fixture.status(request("/v1/events?consumer=billing", reader, "Sec-Fetch-Site: cross-site")) == 403)
  }

  @Test("A request that is being answered when the rules change gets its answer", arguments: ["", "&wait=50"])
  func requestInProgress(wait: String) throws {
    let fixture = try AccessFixture()
    fixture.harness.delays = SeededGenerator(seed: 1)
    let client = try fixture.harness.connect()
    client.send(request("/v1/events?topic=orders/1\(wait)", try fixture.bearer("reader")))
    fixture.harness.turn()
    #expect(client.received.isEmpty)
    try fixture.setRules("anyone subscribe news/#")
    #expect(client.responses().count == 1)
  }

  @Test("A token ends with its key, also on open connections")
  func removedKey() throws {
    let fixture = try AccessFixture()
    let stream = try fixture.harness.connect(
      sending: request("/v1/events?topic=orders/1", eventStream, try fixture.bearer("reader")))
    let keys = try TokenKeys(secret: Bytes("another secret of 32 bytes or more"))
    fixture.harness.edge.setAccess(
      AccessControl(
        AccessPolicy(try AccessFile(parsing: AccessFixture.rules)), passwords: PasswordFile(),
        tokens: TokenVerifier(keys)))
    fixture.harness.settle()
    #expect(stream.hasEnded)
  }

  @Test(
    "An event loop refuses a revoked user before it has read its messages, and ends the user's streams afterwards",
    arguments: [true, false])
  func revokedOnAnotherLoop(byFile: Bool) throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let bearer = try fixture.bearer("reader")
    let stream = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, bearer))
    let proxy = try harness.connect(sending: request("/v1/cluster", bearer))
    #expect(proxy.responses().map(\.status) == [403])
    if byFile {
      harness.edge.settings.access.replace(try AccessFixture.control(AccessFixture.rules + "\nrevoke user reader"))
    } else {
      var stored = StoredAccess.empty
      stored.revocations?.store(
        StoredRevocation(name: Bytes("user:reader"), issuedBefore: nil, reason: Bytes(), author: Bytes(), time: .blank))
      harness.edge.settings.access.replace(stored, restricts: true)
    }
    proxy.send(request("/v1/cluster", bearer))
    harness.settle()
    #expect(proxy.responses().last?.status == 401)
    #expect(try fixture.status(request("/v1/cluster", bearer)) == 401)
    harness.edge.accessChanged()
    harness.settle()
    #expect(stream.hasEnded)
  }

  @Test("A user is identified by the bytes of its name")
  func similarNames() throws {
    let fixture = try AccessFixture("user Kate admin")
    #expect(try fixture.status(request("/v1/cluster", try fixture.bearer("Kate"))) != 403)
    // The first letter is the sign for kelvin, which Unicode treats as a K.
    #expect(try fixture.status(request("/v1/cluster", try fixture.bearer("\u{212A}ate"))) == 403)
  }

  @Test("The log tells who could not sign in, at most every ten seconds, and never what was sent instead of a name")
  func reports() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    // reader:wrong
    for _ in 0..<3 { _ = try harness.connect(sending: request("/v1/cluster", "Authorization: Basic cmVhZGVyOndyb25n")) }
    harness.pages.checkPasswords()
    harness.advance(by: .seconds(2))
    // secret:secret
    _ = try harness.connect(sending: request("/v1/cluster", "Authorization: Basic c2VjcmV0OnNlY3JldA=="))
    harness.pages.checkPasswords()
    harness.advance(by: .seconds(5))
    #expect(harness.pages.loggedRefusals.map(\.count) == [3])
    #expect(harness.pages.loggedRefusals.first?.last.client.user == "reader")
    harness.advance(by: .seconds(10))
    #expect(harness.pages.loggedRefusals.map(\.count) == [3, 1])
    #expect(harness.pages.loggedRefusals.last?.last.client.user == "")
  }

  @Test("Each request has its own sender, also on a connection that a proxy shares between users")
  func sharedConnection() throws {
    let fixture = try AccessFixture()
    let client = try fixture.harness.connect(
      sending: post("/v1/topics/orders/1", "a", try fixture.bearer("writer")) + post("/v1/topics/orders/1", "b")
        + post("/v1/topics/orders/1", "c", try fixture.bearer("reader")))
    #expect(client.responses().map(\.status) == [200, 401, 403])
  }

  @Test("Expired, foreign and damaged credentials are refused, also for what everybody may do")
  func damagedCredentials() throws {
    let fixture = try AccessFixture()
    let cases = [
      (try fixture.bearer("reader", expiresIn: -1), 401), ("Authorization: Bearer x.y.z", 401),
      ("Authorization: Basic !", 400),
      ("Authorization: Digest a", 400), ("Authorization: Basic bm9jb2xvbg==", 400),
    ]
    for (header, status) in cases {
      let client = try fixture.harness.connect(sending: request("/v1/events?topic=news/1", header))
      #expect(client.responses().first?.status == status, "\(header)")
    }
  }

  @Test("A browser exchanges its token for a cookie that scripts cannot read, and signs in with it")
  func cookies() throws {
    let fixture = try AccessFixture()
    let client = try fixture.harness.connect(
      sending: post("/v1/session", "", try fixture.bearer("reader", expiresIn: 100), "Origin: https://h"))
    let response = try #require(client.responses().first)
    let cookie = try #require(response["Set-Cookie"])
    #expect(response.status == 204 && cookie.hasSuffix("; Path=/; HttpOnly; SameSite=Strict; Secure; Max-Age=100"))
    client.send(request("/v1/events?topic=orders/1", "Cookie: a=b; \(cookie.prefix { $0 != ";" })"))
    client.send(request("/v1/session", method: "DELETE"))
    client.send(post("/v1/session", ""))
    fixture.harness.settle()
    let others = client.responses()
    #expect(others.map(\.status) == [200, 204, 401])
    #expect(others[1]["Set-Cookie"]?.contains("Max-Age=0") == true)
    // With a cookie that is no longer valid, a browser can do what everybody may. It can be removed, and one that
    // browsers would ignore is refused.
    let stale = "Cookie: tidings-token=expired"
    #expect(try fixture.status(request("/v1/events?topic=news/1", stale)) == 200)
    #expect(try fixture.status(request("/v1/events?topic=orders/1", stale)) == 401)
    #expect(try fixture.status(request("/v1/session", method: "DELETE", stale)) == 204)
    #expect(try fixture.status(post("/v1/session", "", try fixture.bearer(String(repeating: "a", count: 4000)))) == 400)
  }

  @Test("A consumer can be read and moved only by its owner")
  func consumers() throws {
    let fixture = try AccessFixture()
    fixture.harness.publish("orders/1", "a")
    #expect(
      try fixture.status(request("/v1/events?topic=orders/%23&consumer=c&since=earliest", try fixture.bearer("reader")))
        == 200)
    let cursor = "v1~\(EdgeHarness.cluster)~0.1"
    for (user, read, moved) in [("reader", 200, 200), ("writer", 404, 404)] {
      #expect(try fixture.status(request("/v1/events?consumer=c", try fixture.bearer(user))) == read)
      #expect(
        try fixture.status(post("/v1/consumers/c/ack", "{\"cursor\":\"\(cursor)\"}", try fixture.bearer(user))) == moved
      )
    }
  }

  @Test("When rules or tokens end, streams and long-polls end at once, and what remains allowed goes on")
  func endOfAccess() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let stream = try harness.connect(
      sending: request("/v1/events?topic=orders/1", eventStream, try fixture.bearer("reader")))
    let news = try harness.connect(
      sending: request("/v1/events?topic=news/1", eventStream, try fixture.bearer("reader")))
    let poll = try harness.connect(sending: request("/v1/events?topic=orders/1&wait=50", try fixture.bearer("reader")))
    let status = try harness.connect(sending: request("/v1/cluster/events", try fixture.bearer("viewer")))
    let short = try harness.connect(
      sending: request("/v1/events?topic=orders/1", eventStream, try fixture.bearer("reader", expiresIn: 5)))
    harness.advance(by: .seconds(3))
    #expect(!stream.hasEnded && !short.hasEnded)
    harness.advance(by: .seconds(4))
    #expect(!stream.hasEnded && short.hasEnded)
    try fixture.setRules("anyone subscribe news/#")
    harness.publish("orders/1", "secret")
    harness.publish("news/1", "public")
    harness.advance(by: .seconds(1))
    #expect([stream, poll, status, news].map(\.hasEnded) == [true, false, true, false])
    #expect(poll.responses().map(\.status) == [204])
    #expect(!String(decoding: stream.received + poll.received, as: UTF8.self).contains("secret"))
    #expect(news.events().map(\.data).contains("public"))
  }
}
