import Access
import Core
import EdgeKit
import Security
import ShardAPI
import Testing

@testable import Edge

@Suite("Limits of users")
struct AccessLimitTests {
  private static let rules =
    "users subscribe a, publish a, connections 2, messages 10/s\nuser big connections 3, messages 100/s\nanyone subscribe a"

  @Test("A user has at most as many connections as its highest limit, however it signs in, and can use them again")
  func connections() throws {
    let fixture = try AccessFixture(Self.rules)
    let harness = fixture.harness
    for (user, limit) in [("ann", 2), ("big", 3)] {
      let streams = try (0..<limit).map { _ in
        try harness.connect(
          sending: request("/v1/events?topic=a", eventStream, try fixture.bearer(user, expiresIn: 1000)))
      }
      #expect(streams.allSatisfy { $0.readText().hasPrefix("HTTP/1.1 200") })
      let refused = try #require(
        try harness.connect(sending: request("/v1/events?topic=a", try fixture.bearer(user))).responses().first)
      #expect(
        refused.status == 429 && refused.body.contains("user:\(user) has reached its limit 'connections \(limit)'"))
      #expect(try RawMQTTClient(harness, "c", user: "", password: try fixture.token(user)).connectCode() == 0x97)
      // Others are not affected, nor is a request of the same user on a connection that it has.
      #expect(try fixture.status(request("/v1/events?topic=a", try fixture.bearer("other"))) == 200)
      #expect(try fixture.status(request("/v1/events?topic=a")) == 200)
      streams[0].close()
      harness.settle()
      #expect(try fixture.status(request("/v1/events?topic=a", try fixture.bearer(user))) == 200)
    }
  }

  @Test("A connection that a proxy shares between users counts for the one that has sent the last request")
  func sharedConnection() throws {
    let fixture = try AccessFixture(Self.rules)
    let client = try fixture.harness.connect()
    for user in ["ann", "bob", "ann", "bob", "ann"] {
      client.send(request("/v1/events?topic=a", try fixture.bearer(user)))
    }
    fixture.harness.settle()
    #expect(client.responses().map(\.status) == [200, 200, 200, 200, 200])
    let others = try (0..<2).map { _ in try fixture.status(request("/v1/events?topic=a", try fixture.bearer("bob"))) }
    #expect(others == [200, 200])
  }

  @Test("A user that publishes too fast over HTTP or WebSocket is told so, and can continue a second later")
  func rates() throws {
    let fixture = try AccessFixture(Self.rules)
    let harness = fixture.harness
    let client = try harness.connect()
    let publish = post("/v1/topics/a", "x", try fixture.bearer("ann"))
    client.send(String(repeating: publish, count: 12))
    harness.settle()
    #expect(client.responses().map(\.status) == [Int](repeating: 200, count: 10) + [429, 429])
    let socket = try harness.connect(sending: TestClient.upgrade)
    socket.sendFrame("{\"op\":\"auth\",\"token\":\"\(try fixture.token("ann"))\"}")
    socket.sendFrame("{\"op\":\"publish\",\"ref\":1,\"topic\":\"a\",\"data\":\"x\"}")
    harness.settle()
    #expect(socket.messages().last?.contains("\"code\":\"overloaded\"") == true)
    harness.advance(by: .seconds(1))
    // A batch may be larger than the limit, but then the user must wait for longer.
    let batch = "[" + [String](repeating: "{\"topic\":\"a\",\"data\":1}", count: 30).joined(separator: ",") + "]"
    client.send(post("/v1/publish", batch, try fixture.bearer("ann")))
    harness.advance(by: .seconds(1))
    client.send(publish)
    harness.advance(by: .seconds(3))
    client.send(publish)
    harness.settle()
    let answers = client.responses()
    #expect(answers.map(\.status) == [200, 429, 200], "\(answers.map(\.body))")
  }

  @Test(
    "A user that has used up its writes is refused what stores something, but can still read, acknowledge and delete")
  func writes() throws {
    let fixture = try AccessFixture("users subscribe a, publish a, writes 10kB/day")
    let ann = try fixture.bearer("ann")
    #expect(try fixture.status(request("/v1/events?topic=a&consumer=old", ann)) == 200)
    #expect(try fixture.status(post("/v1/topics/a", String(repeating: "x", count: 11_000), ann)) == 200)
    let refused = try #require(try fixture.harness.connect(sending: post("/v1/topics/a", "x", ann)).responses().first)
    #expect(refused.status == 429 && refused.body.contains("writes 10kB/day"))
    #expect(refused["Retry-After"].flatMap { Int($0) } ?? 0 > 8640)
    #expect(try fixture.status(post("/v1/publish", "[{\"topic\":\"a\",\"data\":1}]", ann)) == 429)
    #expect(try fixture.status(request("/v1/events?topic=a&consumer=new", ann)) == 429)
    #expect(try fixture.status(request("/v1/events?topic=a&consumer=old", ann)) == 200)
    #expect(try fixture.status(request("/v1/consumers/old", method: "DELETE", ann)) == 204)
    #expect(try fixture.status(post("/v1/topics/a", "x", try fixture.bearer("bob"))) == 200)
  }

  @Test("A device that has used up its writes still connects and gets its commands, and its operator learns its name")
  func mqttWrites() throws {
    let fixture = try AccessFixture("users subscribe #, publish a, writes 10kB/day")
    let token = try fixture.token("ann")
    #expect(
      try fixture.status(post("/v1/topics/a", String(repeating: "x", count: 11_000), try fixture.bearer("ann"))) == 200)
    let client = try RawMQTTClient(fixture.harness, "c", user: "", password: token, expiry: 100, will: "a")
    #expect(client.connectCode() == 0)
    #expect(client.subscribe([("b", 1)]).first?.last == 1)
    client.client.send(RawMQTTClient.publish("a", identifier: 1, "x"))
    #expect(client.packets().first?.contains(0x97) == true)
    #expect(fixture.harness.shard(of: "a").log.count == 1)
    fixture.harness.publish("b", "reboot")
    #expect(client.packets().first?.suffix(6).elementsEqual("reboot".utf8) == true)

    func refused() -> [String] {
      RefusedAccounts.recent(in: [fixture.harness.edge.report().refusedAccounts], at: fixture.harness.edge.now).map {
        "\($0.limit) \($0.account)"
      }
    }
    #expect(refused() == ["writes user:ann"])
  }

  private func bearer(claims: String) throws -> String {
    "Authorization: Bearer \(try #require(try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes(claims))))"
  }

  @Test("Guest tokens and clients without a token share one limit on writes, from whatever address")
  func anonymousWrites() throws {
    let fixture = try AccessFixture("anyone publish a, writes 10kB/day")
    func publish(_ header: String, from address: String) throws -> Int? {
      let client = try fixture.harness.connect(from: address)
      client.send(post("/v1/topics/a", String(repeating: "x", count: 11_000), header))
      fixture.harness.settle()
      return client.responses().first?.status
    }
    #expect(try publish(bearer(claims: #"{"jti":"1"}"#), from: "203.0.113.66") == 200)
    #expect(try publish(bearer(claims: #"{"jti":"2"}"#), from: "198.51.100.7") == 429)
    #expect(try publish("Accept: */*", from: "198.51.100.8") == 429)
    #expect(try publish(fixture.bearer("ann"), from: "203.0.113.66") == 200)
  }

  @Test("Guest tokens are charged as one owner, and still have idempotency keys of their own")
  func anonymousKeys() throws {
    let fixture = try AccessFixture("anyone publish a")
    var keys: [Bytes] = []
    fixture.harness.afterRequest = { request in
      guard case .publish(let batch) = request.operation else { return }
      batch.records.withUnsafeBytes { keys.append(Bytes(copying: RecordView(trusting: $0.baseAddress!).key)) }
    }
    for claims in [#"{"jti":"1"}"#, #"{"jti":"2"}"#, #"{"tidings":{"server":true}}"#] {
      #expect(try fixture.status(post("/v1/topics/a", "x", bearer(claims: claims), "Idempotency-Key: k")) == 200)
    }
    #expect(keys.map { Owner(of: $0) == .anonymous } == [true, true, false] && Set(keys).count == 3)
  }

  @Test("The users of a tenant share its limits, and other tenants do not notice")
  func tenants() throws {
    let fixture = try AccessFixture("users subscribe a, publish a, messages 2/s per org, connections 3 per org")
    func member(_ user: String, of org: String) throws -> String {
      try bearer(claims: #"{"sub":"\#(user)","org":"\#(org)"}"#)
    }
    let clients = try ["ann", "bob", "cat", "dan"].map {
      try fixture.harness.connect(sending: post("/v1/topics/a", "x", try member($0, of: "acme")))
    }
    let answers = clients.compactMap { $0.responses().first }
    #expect(answers.map(\.status) == [200, 200, 429, 429])
    #expect(answers[2].body.contains("org=acme has reached its limit 'messages 2/s per org'"))
    #expect(answers[3].body.contains("org=acme has reached its limit 'connections 3 per org'"))
    #expect(try fixture.status(post("/v1/topics/a", "x", member("eve", of: "other"))) == 200)
    clients[0].close()
    fixture.harness.advance(by: .seconds(1))
    #expect(try fixture.status(post("/v1/topics/a", "x", member("dan", of: "acme"))) == 200)
  }

  @Test("At the limit on writes, a current value can be cleared with a small request, but not without end")
  func clearing() throws {
    let fixture = try AccessFixture("users publish a, writes 10kB/day")
    let ann = try fixture.bearer("ann")
    #expect(try fixture.status(post("/v1/topics/a", String(repeating: "x", count: 11_000), ann)) == 200)
    let client = try RawMQTTClient(fixture.harness, "c", user: "", password: try fixture.token("ann"))
    #expect(client.connectCode() == 0)
    // An empty retained message with QoS 0.
    for _ in 0..<100 { client.client.send([0x31, 4, 0, 1, UInt8(ascii: "a"), 0]) }
    fixture.harness.settle()
    #expect((10...25).contains(fixture.harness.shard(of: "a").log.count), "1,250 bytes of records")
  }

  @Test(
    "The status tells of a token that publishes without a limit, unless the operator has decided so",
    arguments: [false, true])
  func unlimitedToken(hasDecided: Bool) throws {
    let fixture = try AccessFixture("users subscribe a" + (hasDecided ? ", writes unlimited" : ""))
    #expect(
      try fixture.status(post("/v1/topics/a", "x", bearer(claims: #"{"sub":"ann","tidings":{"publish":["a"]}}"#)))
        == 200)
    let notices = fixture.harness.edge.report().plugins.notices
    #expect(notices.contains { $0.hasPrefix("user:ann has published to a without a limit") } == !hasDecided)
  }

  @Test("Wills and subscriptions beyond the limit on writes are bounded too")
  func sessionWrites() throws {
    let fixture = try AccessFixture("users subscribe #, publish a, writes 10kB/day")
    let token = try fixture.token("ann")
    #expect(
      try fixture.status(post("/v1/topics/a", String(repeating: "x", count: 11_000), try fixture.bearer("ann"))) == 200)
    let client = try RawMQTTClient(fixture.harness, "c", user: "", password: token, expiry: 100)
    #expect(client.connectCode() == 0)
    let codes = (0..<3).map { client.subscribe([("\($0)" + String(repeating: "b", count: 900), 1)]).first?.last }
    #expect(codes == [1, 1, 0x97])
    #expect(try RawMQTTClient(fixture.harness, "d", user: "", password: token, will: "a").connectCode() == 0x97)
    #expect(try RawMQTTClient(fixture.harness, "d", user: "", password: token, expiry: 100).connectCode() == 0)
  }

  @Test("A user gains nothing by connecting again, and a client that has gone does not keep its connection for long")
  func reconnecting() throws {
    let fixture = try AccessFixture(Self.rules)
    let log = fixture.harness.shard(of: "a")
    for _ in 0..<10 {
      let client = try RawMQTTClient(fixture.harness, "c", user: "", password: try fixture.token("ann"))
      _ = client.packets()
      client.client.send((1...100).flatMap { RawMQTTClient.publish("a", identifier: UInt16($0), "message \($0)") })
      fixture.harness.settle()
      client.client.finishSending()
    }
    #expect(log.log.count < 100, "\(log.log.count) messages at once")
    fixture.harness.advance(by: .seconds(15))
    #expect(try fixture.status(request("/v1/events?topic=a", try fixture.bearer("ann"))) == 200)
  }

  @Test("An MQTT client that publishes too fast loses nothing: its messages wait", arguments: [false, true])
  func mqttRates(isWebSocket: Bool) throws {
    let fixture = try AccessFixture(Self.rules)
    let harness = fixture.harness
    let client = try RawMQTTClient(harness, "c", user: "", password: try fixture.token("ann"))
    _ = client.packets()
    client.client.send((1...300).flatMap { RawMQTTClient.publish("a", identifier: UInt16($0), "message \($0)") })
    harness.settle()
    let log = harness.shard(of: "a")
    #expect((10..<200).contains(log.log.count), "\(log.log.count) messages at once")
    for _ in 0..<15 {
      let before = log.log.count
      harness.advance(by: .seconds(1))
      #expect(log.log.count - before < 110)
    }
    #expect((100...290).contains(log.log.count), "\(log.log.count) messages after 15 seconds")
    harness.advance(by: .seconds(30))
    #expect(log.log.count == 300)
    #expect(client.packets().filter { $0[0] == 0x40 }.count == 300)
  }
}
