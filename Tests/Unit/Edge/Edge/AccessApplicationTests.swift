import Access
import Core
import EdgeKit
import Hosting
import Linux
import Testing

@testable import Edge

/// An edge that asks the operator's application who its clients are.
private struct Fixture {
  let harness: EdgeHarness

  init(_ rules: String = "anyone subscribe news/#\nclaim groups=staff subscribe orders/#", hasPasswords: Bool = false)
    throws
  {
    let control =
      try hasPasswords
      ? AccessFixture.control(rules, asksApplication: true)
      : AccessControl(AccessPolicy(AccessFile(parsing: rules)), asksApplication: true)
    harness = try EdgeHarness { $0.access = SharedAccess(control) }
  }

  func answer(_ status: Int, _ body: String = "", maximumAge: TimeSpan? = nil) {
    harness.pages.answer(status, body, maximumAge: maximumAge, at: harness.loop.wallTime)
    harness.settle()
  }

  /// Streams with different tokens, which wait for the application.
  func waitingStreams(_ numbers: Range<Int>) throws -> [TestClient] {
    _ = try SystemResources.raiseDescriptorLimit()
    defer { harness.settle() }
    return try numbers.map { number in
      let client = try harness.connect()
      client.send(request("/v1/events?topic=news/1", eventStream, "Authorization: Bearer u\(number)"))
      return client
    }
  }

  /// The same streams, after answers that are valid for 10 s.
  func streams(_ numbers: Range<Int>) throws -> [TestClient] {
    let clients = try waitingStreams(numbers)
    for _ in clients {
      harness.pages.answer(200, #"{"sub":"ann"}"#, maximumAge: .seconds(10), at: harness.loop.wallTime)
    }
    harness.settle()
    return clients
  }
}

@Suite("Access decided by the operator's application")
struct AccessApplicationTests {
  private let token = "Authorization: Bearer t-1"

  @Test("The application says who a client is and what it may do, and is asked once for many requests")
  func questions() throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let clients = try (0..<5).map { _ in
      try harness.connect(sending: post("/v1/topics/a", "x", token) + request("/v1/events?topic=orders/1", token))
    }
    #expect(harness.pages.questions == [#"{"token":"t-1"}"#])
    fixture.answer(200, #"{"sub":"ann","groups":["staff"],"tidings":{"publish":["a"]}}"#)
    #expect(clients.map { $0.responses().map(\.status) } == [[Int]](repeating: [200, 200], count: 5))
    #expect(try harness.connect(sending: post("/v1/topics/b", "x", token)).responses().map(\.status) == [403])
    #expect(harness.pages.questions.isEmpty)
    let device = try RawMQTTClient(harness, "d", user: "ann", password: "secret")
    harness.settle()
    #expect(harness.pages.questions == [#"{"user":"ann","password":"secret"}"#])
    fixture.answer(200, #"{"sub":"ann"}"#)
    #expect(device.packets().first?[3] == 0)
  }

  @Test("Who is refused waits a second for the answer, and an application that does not answer is no refusal")
  func refusals() throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let answers = [
      (401, "", 401), (403, "", 401), (500, "", 503), (200, "no JSON", 503), (200, #"{"tidings":{"fly":["a"]}}"#, 503),
    ]
    for (status, body, expected) in answers {
      let client = try harness.connect(sending: request("/v1/events?topic=news/1", token))
      fixture.answer(status, body)
      if expected == 401 { #expect(client.responses().isEmpty) }
      harness.advance(by: .seconds(2))
      #expect(client.responses().map(\.status) == [expected], "\(status) \(body)")
    }
  }

  @Test(
    "While a client is connected, the application is asked again when its answer is out of date, and can take access back"
  )
  func renewal() throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let staff = #"{"sub":"ann","groups":["staff"]}"#
    let stream = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, token))
    fixture.answer(200, staff, maximumAge: .seconds(10))
    harness.advance(by: .seconds(8))
    #expect(harness.pages.questions.isEmpty)
    harness.advance(by: .seconds(4))
    #expect(harness.pages.questions.count == 1)
    // While the application does not answer, clients that it knew continue.
    fixture.answer(500)
    harness.advance(by: .seconds(8))
    #expect(!stream.hasEnded && harness.pages.questions.count == 1)
    fixture.answer(200, staff, maximumAge: .seconds(10))
    harness.advance(by: .seconds(12))
    #expect(!stream.hasEnded)
    fixture.answer(200, #"{"sub":"ann","groups":["guests"]}"#, maximumAge: .seconds(10))
    #expect(stream.hasEnded)
  }

  @Test(
    "A WebSocket signs in while the application is asked, and what the client sends meanwhile runs with the new rights")
  func webSocket() throws {
    let fixture = try Fixture()
    let socket = try fixture.harness.connect(sending: TestClient.upgrade)
    socket.sendFrame(#"{"op":"auth","ref":1,"token":"t-1"}"#)
    socket.sendFrame(#"{"op":"publish","ref":2,"topic":"a","data":"x"}"#)
    fixture.harness.settle()
    #expect(socket.messages().count == 1 && fixture.harness.pages.questions == [#"{"token":"t-1"}"#])
    fixture.answer(200, #"{"sub":"ann","tidings":{"publish":["a"]}}"#, maximumAge: .seconds(5))
    #expect(
      socket.messages().dropFirst().map { $0.contains("authenticated") || $0.contains("published") } == [true, true])
    // What the application takes back does not return when the rules change.
    fixture.harness.advance(by: .seconds(7))
    fixture.answer(403)
    fixture.harness.edge.setAccess(
      AccessControl(AccessPolicy(try AccessFile(parsing: "anyone subscribe news/#")), asksApplication: true))
    fixture.harness.settle()
    #expect(socket.hasEnded)
  }

  @Test("If the same credentials belong to somebody else, connections of the earlier user end")
  func changedUser() throws {
    let fixture = try Fixture()
    let stream = try fixture.harness.connect(sending: request("/v1/events?topic=news/1", eventStream, token))
    fixture.answer(200, #"{"sub":"ann"}"#, maximumAge: .seconds(5))
    fixture.harness.advance(by: .seconds(7))
    fixture.answer(200, #"{"sub":"bob"}"#, maximumAge: .seconds(5))
    #expect(stream.hasEnded)
  }

  @Test(
    "Unknown tokens do not keep out a user whose password the node knows, and connected clients are asked about first")
  func flood() throws {
    let fixture = try Fixture("anyone subscribe news/#\nuser reader subscribe orders/#", hasPasswords: true)
    let harness = fixture.harness
    let flood = try fixture.waitingStreams(0..<PendingChecks.maximum + 100)
    #expect(flood.flatMap { $0.responses().map(\.status) } == [Int](repeating: 503, count: 100))
    let reader = try harness.connect(
      sending: request("/v1/events?topic=orders/1", "Authorization: Basic cmVhZGVyOnNlY3JldA=="))
    #expect(harness.pages.questions.count < 100)
    harness.pages.checkPassword()
    harness.settle()
    #expect(reader.responses().map(\.status) == [200])
  }

  @Test("Invented tokens from one machine neither keep out a client of another, nor make it wait for them")
  func otherMachine() throws {
    let fixture = try Fixture()
    _ = try fixture.waitingStreams(0..<PendingChecks.maximum + 100)
    let client = try fixture.harness.connect(from: "192.0.2.2")
    client.send(request("/v1/events?topic=news/1", token))
    fixture.harness.settle()
    for _ in 0..<2 { fixture.answer(401) }
    #expect(client.responses().isEmpty && fixture.harness.pages.questions.last == #"{"token":"t-1"}"#)
  }

  @Test("An answer that names neither a user nor permissions signs nobody in")
  func errorAsSuccess() throws {
    let fixture = try Fixture()
    let client = try fixture.harness.connect(sending: request("/v1/events?topic=news/1", token))
    fixture.answer(200, #"{"error":"invalid session"}"#)
    #expect(client.responses().map(\.status) == [503])
  }

  @Test("While the application fails, its last answer keeps connections alive, and admits no new ones")
  func failingApplication() throws {
    let fixture = try Fixture()
    let stream = try fixture.streams(0..<1)[0]
    fixture.harness.advance(by: .seconds(12))
    fixture.answer(500)
    let client = try fixture.harness.connect(sending: request("/v1/events?topic=news/1", "Authorization: Bearer u0"))
    #expect(client.responses().isEmpty)
    fixture.answer(500)
    #expect(client.responses().map(\.status) == [503] && !stream.hasEnded)
  }

  @Test("A new client can sign in while more connected ones are due to be asked about than new ones may wait")
  func manyRenewals() throws {
    let fixture = try Fixture()
    let streams = try fixture.streams(0..<1) + fixture.streams(1..<PendingChecks.maximum + 1)
    fixture.harness.advance(by: .seconds(12))
    let client = try fixture.harness.connect(sending: request("/v1/events?topic=news/1", token))
    #expect(client.responses().isEmpty && fixture.harness.pages.questions.last == #"{"token":"t-1"}"#)
    #expect(!streams.contains { $0.hasEnded })
  }

  @Test(
    "A slow application is asked about the oldest answers first, and a refusal ends only the connections with these credentials"
  )
  func orderOfRenewals() throws {
    let fixture = try Fixture()
    let count = PendingChecks.Kind.renewal.maximumRunning
    let groups = try (0..<3).map { group in
      defer { fixture.harness.advance(by: .seconds(2)) }
      return try fixture.streams(group * count..<(group + 1) * count)
    }
    fixture.harness.advance(by: .seconds(10))
    for refused in groups.indices {
      for _ in 0..<count { fixture.answer(403) }
      #expect(groups.map { $0.count { $0.hasEnded } } == groups.indices.map { $0 <= refused ? count : 0 })
    }
  }

  @Test("While the application is slow, the old answer about a client that has gone is not used for a new one")
  func outdatedAnswer() throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let others = try fixture.streams(1..<1 + PendingChecks.Kind.renewal.maximumRunning)
    harness.advance(by: .seconds(2))
    try fixture.streams(0..<1)[0].close()
    harness.advance(by: .seconds(12))
    let client = try harness.connect(sending: request("/v1/events?topic=news/1", "Authorization: Bearer u0"))
    #expect(client.responses().isEmpty && harness.pages.questions.count == others.count + 1)
  }

  @Test("Clients that have gone while they waited leave their places to others")
  func abandonedQuestions() {
    var checks = PendingChecks()
    func add(_ number: Int) -> Bool {
      let credentials = Credentials.token(Bytes("t\(number)"))
      return checks.add(
        .application(credentials), CredentialDigest(credentials, key: Bytes("key")),
        for: SlotKey(index: UInt32(number), generation: 0),
        from: .unknown, at: .zero)
    }
    let accepted = (0..<2000).count(where: add)
    checks.removeUnneeded { $0.index >= 10 }
    let acceptedLater = (2000..<4000).count(where: add)
    #expect(accepted == PendingChecks.maximum && acceptedLater == 10)
  }

  @Test("The application is not asked about clients that have gone")
  func goneClients() throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let client = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, token))
    fixture.answer(200, #"{"sub":"ann","groups":["staff"]}"#, maximumAge: .seconds(10))
    client.close()
    harness.advance(by: .seconds(15))
    #expect(harness.pages.questions.isEmpty)
    // Nor is its old answer used for a new client.
    _ = try harness.connect(sending: request("/v1/events?topic=orders/1", token))
    #expect(harness.pages.questions.count == 1)
  }

  @Test(
    "The application takes access back completely, and the user can be revoked on the node as well",
    arguments: [true, false])
  func withdrawal(byApplication: Bool) throws {
    let fixture = try Fixture()
    let harness = fixture.harness
    let stream = try harness.connect(sending: request("/v1/events?topic=news/1", eventStream, token))
    fixture.answer(200, #"{"sub":"ann"}"#, maximumAge: .seconds(1))
    if byApplication {
      harness.advance(by: .seconds(3))
      fixture.answer(403)
    } else {
      let rules = try AccessFile(parsing: "anyone subscribe news/#\nrevoke user ann")
      harness.edge.setAccess(AccessControl(AccessPolicy(rules), asksApplication: true))
      harness.settle()
    }
    #expect(stream.hasEnded)
  }
}
