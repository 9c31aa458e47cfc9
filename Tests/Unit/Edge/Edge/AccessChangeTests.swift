import Access
import Core
import EdgeKit
import MQTTSessions
import ConsumerGroups
import Testing

@testable import Edge
@testable import MQTTServer
@testable import Presence

private func text(_ bytes: some Sequence<UInt8>) -> String { String(decoding: Array(bytes), as: UTF8.self) }

@Suite("Losing some topics")
struct PartialRevocationTests {
  private let fixture: AccessFixture
  private var harness: EdgeHarness { fixture.harness }

  init() throws { fixture = try AccessFixture() }

  private func revokeOrders() throws {
    harness.publish("news/1", "before")
    try fixture.setRules("anyone subscribe news/#")
    harness.publish("orders/1", "secret")
    harness.publish("news/1", "after")
  }

  private func expectOnlyNews(in received: String, notice: String) {
    #expect(
      ["before", "secret", "after", notice].map { received.ranges(of: $0).count } == [1, 0, 1, 1], "\(received)")
  }

  @Test(
    "An event stream is told which topics it has lost, and continues with the others",
    arguments: [("text/event-stream", "event: tidings.revoked\ndata: "), ("application/x-ndjson", "{\"revoked\":")])
  func eventStreams(type: String, start: String) throws {
    let path = "/v1/events?topic=orders/%23&topic=news/1&presence=orders/7"
    let client = try harness.connect(sending: request(path, "Accept: \(type)", try fixture.bearer("reader")))
    try revokeOrders()
    expectOnlyNews(in: text(client.received), notice: start + #"{"topics":["orders/#","orders/7"]}"#)
    #expect(!client.hasEnded && harness.presence.registry.watchers.isEmpty)
  }

  @Test("A stream that loses a topic before its response has begun does not watch or enter it")
  func whileStarting() throws {
    for shard in harness.shards { shard.isSilent = true }
    let path = "/v1/events?topic=orders/7&topic=news/1&presence=orders/7&enter=orders/7"
    let client = try harness.connect(sending: request(path, eventStream, try fixture.bearer("reader")))
    #expect(client.received.isEmpty)
    try fixture.setRules("anyone subscribe news/#")
    harness.advance(by: .seconds(1))
    #expect(text(client.received).hasPrefix("HTTP/1.1 200") && harness.presence.registry.watchers.isEmpty)
  }

  @Test("An upload ends when its user loses the permission, and subscribers are told that it was interrupted")
  func interruptedUpload() throws {
    let head = request(
      "/v1/topics/orders/7", method: "POST", "Tidings-Split: lines", "Transfer-Encoding: chunked",
      try fixture.bearer("writer"))
    let client = try harness.connect(sending: head + "4\r\none\n\r\n")
    try fixture.setRules("anyone subscribe news/#")
    client.send("4\r\ntwo\n\r\n")
    harness.advance(by: .seconds(1))
    let stored = harness.shards.flatMap(\.log).map { text($0.withUnsafeBytes { Array($0) }) }.joined()
    #expect(["one", "two", "tidings.interrupted"].map { stored.ranges(of: $0).count } == [1, 0, 1] && client.hasEnded)
  }

  @Test(
    "A stream that is still reading old messages receives none of a lost topic afterwards", arguments: 1...12,
    ["since=earliest", "last=1"])
  func whileReading(turns: Int, start: String) throws {
    harness.publish("orders/1", "secret")
    harness.publish("news/1", "old")
    harness.delays = SeededGenerator(seed: UInt64(turns))
    let client = try harness.connect()
    client.send(request("/v1/events?topic=orders/%23&topic=news/1&\(start)", eventStream, try fixture.bearer("reader")))
    for _ in 0..<turns { harness.turn() }
    try fixture.setRules("anyone subscribe news/#")
    let received = text(client.received)
    guard let notice = received.firstRange(of: "tidings.revoked") else { return #expect(client.hasEnded) }
    #expect(!received[notice.upperBound...].contains("secret") && received.ranges(of: "data: old").count == 1)
  }

  @Test("The stream of a consumer ends, because it would skip the messages of the lost topics")
  func consumer() throws {
    let client = try harness.connect(
      sending: request("/v1/events?topic=orders/1&topic=news/1&consumer=c", eventStream, try fixture.bearer("reader")))
    try revokeOrders()
    #expect(client.hasEnded && !text(client.received).contains("after"))
  }

  @Test("A WebSocket keeps its other topics. A subscription without any has ended")
  func webSocket() throws {
    let client = try harness.connect(sending: TestClient.upgrade)
    client.sendFrame(#"{"op":"auth","token":"\#(try fixture.token("reader"))"}"#)
    client.sendFrame(#"{"op":"subscribe","id":"a","topics":["orders/#","news/1"]}"#)
    client.sendFrame(#"{"op":"subscribe","id":"b","topics":["orders/1"]}"#)
    harness.settle()
    try revokeOrders()
    expectOnlyNews(in: client.messages().joined(), notice: #"{"op":"revoked","topics":["orders/#","orders/1"]}"#)
    client.sendFrame(#"{"op":"subscribe","id":"b","topics":["news/2"]}"#)
    harness.settle()
    #expect(client.messages().last?.contains("\"subscribed\"") == true)
  }

  @Test("An MQTT client that resumes its session can change its subscriptions without waiting for the CONNACK")
  func beforeConnack() throws {
    func connect() throws -> RawMQTTClient {
      try RawMQTTClient(harness, "r", user: "", password: try fixture.token("reader"), isClean: false, expiry: 100)
    }
    _ = try connect().subscribe([("orders/#", 0)])
    harness.advance(by: .seconds(2))
    let client = try connect()
    client.client.send(RawMQTTClient.packet(0xa2, [0, 9, 0] + RawMQTTClient.text("orders/#")))
    #expect(client.subscribe([("news/1", 0)]).map { $0[0] } == [0x20, 0xb0, 0x90])
    try revokeOrders()
    expectOnlyNews(in: text(client.packets().joined()), notice: "after")
  }

  @Test(
    "An MQTT client keeps its other subscriptions, and is disconnected when it has lost all",
    arguments: [0, 1] as [UInt8])
  func mqtt(qos: UInt8) throws {
    let client = try RawMQTTClient(harness, "r", user: "", password: try fixture.token("reader"))
    _ = client.subscribe([("orders/#", qos), ("$share/g/orders/1", qos), ("news/1", qos)])
    try revokeOrders()
    expectOnlyNews(in: text(client.packets().joined()), notice: #"{"topics":["$share/g/orders/1","orders/#"]}"#)
    try fixture.setRules("anyone status")
    #expect(client.packets().map { [$0[0], $0[2]] } == [[0xe0, 0x87]])
  }
}

@Suite("A new token on an open connection")
struct TokenRenewalTests {
  private let fixture: AccessFixture
  private var harness: EdgeHarness { fixture.harness }
  private let old: String
  /// Only the first of these new tokens can replace the old one.
  private static let tokens: [(String, Int64, Bool)] = [("ann", 900, true), ("eve", 900, false), ("ann", -1, false)]
  private let method = [0x15] + RawMQTTClient.text("token")

  init() throws {
    fixture = try AccessFixture("users subscribe orders/#")
    old = try fixture.token("ann", expiresIn: 90)
  }

  private func publishAfterExpiry() {
    harness.advance(by: .seconds(60))
    harness.publish("orders/1", "a coffee")
  }

  @Test(
    "An event stream is told before its token expires, and continues if its user sends a new one", arguments: tokens)
  func eventStreams(user: String, seconds: Int64, isAccepted: Bool) throws {
    let cookie = "Cookie: tidings-token=\(old)"
    let client = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, cookie))
    let other = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, cookie))
    harness.advance(by: .seconds(40))
    #expect(text(client.received).ranges(of: "event: tidings.auth-expires\ndata: {\"at\":\"").count == 1)
    let stream = try #require(text(client.received).firstMatch(of: /"stream":"([^"]+)"/)).1
    _ = try fixture.status(
      post("/v1/session?stream=\(stream)", "", cookie, try fixture.bearer(user, expiresIn: seconds)))
    publishAfterExpiry()
    #expect(text(client.received).contains("a coffee") == isAccepted && client.hasEnded != isAccepted)
    #expect(other.hasEnded, "the stream of somebody who has stolen the old token")
  }

  @Test("A token that expires during a pause of the node ends its stream as soon as the node continues")
  func expiryInPause() throws {
    let cookie = "Cookie: tidings-token=\(old)"
    let client = try harness.connect(sending: request("/v1/events?topic=orders/1", eventStream, cookie))
    harness.loop.pause(for: .seconds(600))
    harness.settle()
    harness.publish("orders/1", "a coffee")
    #expect(client.hasEnded)
    #expect(!text(client.received).contains("a coffee"))
  }

  @Test("An idle device is disconnected when the grace for its old secret ends")
  func replacedSecret() throws {
    func store(_ device: Access.Device) {
      var stored = StoredAccess.empty
      stored.devices?.store(device)
      harness.edge.setStoredAccess(stored, restricts: true)
    }
    let secret = DeviceSecret.generate { 1 }
    var device = Access.Device(
      name: Bytes("pump"), secret: DeviceSecret(of: Bytes(secret)), permissions: Bytes(), created: .blank)
    store(device)
    let pump = try RawMQTTClient(harness, "pump", user: "pump", password: secret)
    harness.advance(by: .seconds(20))
    device.rotate(to: .blank, grace: .seconds(5), at: harness.loop.wallTime)
    store(device)
    harness.advance(by: .seconds(4))
    #expect(!pump.client.hasEnded)
    harness.advance(by: .seconds(3))
    #expect(pump.client.hasEnded)
  }

  @Test("An event stream is also told if its connection has served another request shortly before the token expires")
  func reusedConnection() throws {
    let cookie = "Cookie: tidings-token=\(try fixture.token("ann", expiresIn: 50))"
    let client = try harness.connect(sending: request("/v1/access", cookie))
    harness.advance(by: .seconds(2))
    client.send(request("/v1/events?topic=orders/1", eventStream, cookie))
    harness.advance(by: .seconds(3))
    #expect(text(client.received).ranges(of: "event: tidings.auth-expires").count == 1)
  }

  @Test(
    "An MQTT client is told before its token expires, and publishes a new one, which is not stored", arguments: tokens)
  func published(user: String, seconds: Int64, isAccepted: Bool) throws {
    let client = try RawMQTTClient(harness, "c", user: "", password: old)
    _ = client.subscribe([("orders/1", 0)])
    harness.advance(by: .seconds(40))
    #expect(client.packets().map { text($0).contains("$tidings/auth-expires") } == [true])
    client.client.send(
      RawMQTTClient.publish("$tidings/auth", identifier: 7, try fixture.token(user, expiresIn: seconds)))
    #expect(client.packets().map { Array($0.dropFirst(2).prefix(3)) } == [isAccepted ? [0, 7] : [0, 7, 0x87]])
    #expect(harness.shards.allSatisfy { $0.log.isEmpty })
    publishAfterExpiry()
    #expect(text(client.packets().joined()).contains("a coffee") == isAccepted)
  }

  @Test(
    "[MQTT-4.12.0-5] [MQTT-4.12.1-2] An MQTT 5 client sends a new token with AUTH, and is disconnected if it is refused",
    arguments: tokens)
  func authentication(user: String, seconds: Int64, isAccepted: Bool) throws {
    let client = try RawMQTTClient(
      harness, "c", user: nil, password: nil, properties: method + [0x16] + RawMQTTClient.text(old))
    #expect(client.packets().first?.contains(method) == true)
    _ = client.subscribe([("orders/1", 0)])
    let data = [0x16] + RawMQTTClient.text(try fixture.token(user, expiresIn: seconds))
    client.client.send(RawMQTTClient.packet(0xf0, [0x19] + RawMQTTClient.withLength(method + data)))
    #expect(client.packets().map { [$0[0], $0[2]] } == [isAccepted ? [0xf0, 0] : [0xe0, 0x87]])
    harness.advance(by: .seconds(40))
    publishAfterExpiry()
    #expect(text(client.packets().joined()).contains("a coffee") == isAccepted)
  }

  @Test("An MQTT client whose token or grant cannot be examined yet is not told that it is not authorized")
  func withoutKeys() throws {
    let client = try RawMQTTClient(
      harness, "c", user: nil, password: nil, properties: method + [0x16] + RawMQTTClient.text(old))
    harness.edge.setAccess(try AccessFixture.control(AccessFixture.rules, isWaitingForKeys: true))
    harness.settle()
    _ = client.packets()
    for topic in ["$tidings/auth", "$tidings/grant"] {
      client.client.send(RawMQTTClient.publish(topic, identifier: 7, "a.b.c"))
      #expect(client.packets().map { [$0[0], $0[4]] } == [[0x40, 0x80]], "\(topic)")
    }
    let grant = [0x26] + RawMQTTClient.text("tidings-grant") + RawMQTTClient.text("a.b.c")
    let answers = client.subscribe([("room", 0), ("$share/g/room", 0)], properties: grant)
    #expect(answers.map { Array($0.suffix(2)) } == [[0x80, 0x80]])
    client.client.send(
      RawMQTTClient.packet(0xf0, [0x19] + RawMQTTClient.withLength(method + [0x16] + RawMQTTClient.text("a.b.c"))))
    #expect(client.packets().map { [$0[0], $0[2]] } == [[0xe0, 0x89]])
  }

  @Test("Packets that follow a refused AUTH create no subscription")
  func afterRefusal() throws {
    let client = try RawMQTTClient(
      harness, "c", user: nil, password: nil, properties: method + [0x16] + RawMQTTClient.text(old))
    _ = client.packets()
    client.client.send(
      RawMQTTClient.packet(0xf0, [0x19] + RawMQTTClient.withLength(method + [0x16] + RawMQTTClient.text("a.b.c"))))
    #expect(client.subscribe([("$share/g/orders/1", 1)]).map { $0[0] } == [0xe0])
    #expect(harness.groups.all.isEmpty)
  }

  @Test("A weaker token also applies to a consumer that is just being created", arguments: 0...8)
  func whileCreatingConsumer(turns: Int) throws {
    try fixture.setRules("user ann subscribe orders/#")
    let client = try harness.connect(sending: TestClient.upgrade)
    client.sendFrame(#"{"op":"auth","token":"\#(old)"}"#)
    client.sendFrame(#"{"op":"subscribe","id":"a","topics":["orders/1"],"consumer":"new"}"#)
    for _ in 0..<turns { harness.turn() }
    client.sendFrame(#"{"op":"auth","token":"\#(try fixture.token("eve"))"}"#)
    harness.settle()
    harness.publish("orders/1", "a coffee")
    #expect(!text(client.received).contains("a coffee"))
  }
}
