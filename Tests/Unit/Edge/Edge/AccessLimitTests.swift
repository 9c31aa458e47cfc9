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
      #expect(refused.status == 429 && refused.body.contains("You already have \(limit) connections to this node"))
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
      RefusedPayers.recent(in: [fixture.harness.edge.report().refusedPayers], at: fixture.harness.edge.now).map {
        "\($0.limit) \($0.payer)"
      }
    }
    #expect(refused() == ["writes user:ann"])
  }

  @Test("The writes of guests count for their token and for their address")
  func guestWrites() throws {
    let fixture = try AccessFixture("anyone publish a, writes 10kB/day")
    func publish(token number: Int, from address: String) throws -> Int? {
      let token = try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes("{\"jti\":\"\(number)\"}"))
      let client = try fixture.harness.connect(from: address)
      client.send(post("/v1/topics/a", String(repeating: "x", count: 11_000), "Authorization: Bearer \(token ?? "")"))
      fixture.harness.settle()
      return client.responses().first?.status
    }
    #expect(try publish(token: 1, from: "203.0.113.66") == 200)
    #expect(try publish(token: 2, from: "203.0.113.66") == 429)
    #expect(try publish(token: 1, from: "198.51.100.7") == 429)
    #expect(try publish(token: 2, from: "198.51.100.7") == 200)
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

  @Test("A message names its payer once the upgrade is finished. Until then, the edge has the limit of 0.3.0")
  func payers() throws {
    let fixture = try AccessFixture("anyone publish a\nuser importer writes unlimited\nuser application server")
    let harness = fixture.harness
    func payer(_ headers: String...) throws -> Payer? {
      var found: Payer?
      harness.afterRequest = { if case .publish(let batch) = $0.operation { found = batch.entries.first?.payer } }
      let request = "POST /v1/topics/a HTTP/1.1\r\nHost: x\r\n" + headers.map { $0 + "\r\n" }.joined()
      #expect(try fixture.status(request + "Content-Length: 1\r\n\r\nx") == 200)
      return found
    }
    func guest(_ number: Int) throws -> String {
      let token = try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes("{\"jti\":\"\(number)\"}"))
      return "Authorization: Bearer \(try #require(token))"
    }
    let access = ClientAccess(.anonymous, .everything, UserLimits([], isServer: false))
    var settings = harness.edge.clusterSettings
    settings.level = .first
    harness.edge.use(settings)
    #expect(try payer(fixture.bearer("ann")) == nil)
    #expect(access.writeLimit(on: harness.edge) == Rate(100 << 20, per: .day))

    settings.level = .second
    harness.edge.use(settings)
    #expect(access.writeLimit(on: harness.edge) == nil)
    let payers = try [
      payer(fixture.bearer("ann")), payer(fixture.bearer("bob")), payer(), payer(guest(1)), payer(guest(2)),
    ]
    #expect(!payers.contains(nil) && Set(payers).count == 3, "the guests of one machine are one payer")
    #expect(try payer(fixture.bearer("importer")) == nil && payer(fixture.bearer("application")) == nil)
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
