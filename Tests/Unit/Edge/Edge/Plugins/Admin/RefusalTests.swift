import Access
import Core
import EdgeKit
import HTTPServer
import JSON
import MQTTServer
import Redis
import ShardAPI
import Testing

@testable import Edge

@Suite("Refusals, traces and addresses")
struct RefusalTests {
  /// The refusals of an edge, oldest first, without their details.
  private static func recorded(_ harness: EdgeHarness) -> [String] {
    harness.edge.refusals.entries.sorted { $0.number < $1.number }.map { entry in
      let refusal = entry.refusal
      let client = entry.refusal.client
      return ["\(entry.count)", refusal.reason.name, client.transport, client.name, client.user, refusal.topic].filter {
        !$0.isEmpty
      }
      .joined(separator: " ")
    }
  }

  @Test("Each refusal is recorded once, whether the edge or the protocol has refused")
  func once() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let writer = try fixture.bearer("writer")
    for text in [
      post("/v1/topics/other", "1", writer), post("/v1/topics/other", "2", writer),
      post("/v1/topics/orders/%23", "1", writer), post("/v1/topics/orders/1", "1", writer, "Tidings-Close: true"),
      post("/v1/topics/orders/1", "2", writer),
      request("/v1/topics/news/nothing"), request("/v1/cluster", "Authorization: Bearer a.b.c"), "nonsense\r\n\r\n",
    ] { _ = try harness.connect(sending: text) }
    let device = try RawMQTTClient(harness, "lamp", user: "", password: try fixture.token("writer"))
    _ = device.subscribe([("a/#/b", options: 0)])
    for topic in ["other", "$x", "a/+"] {
      device.client.send(RawMQTTClient.publish(topic, identifier: UInt16(topic.count), "1"))
    }
    harness.settle()
    let socket = try harness.connect(sending: TestClient.upgrade)
    for frame in ["{", #"{"op":"publish","topic":"other","data":1}"#, #"{"op":"auth","token":"a.b.c"}"#] {
      socket.sendFrame(frame)
    }
    harness.settle()
    try harness.connect(speaking: .redis).send("CLIENT SETNAME cache\r\nGET a\r\nPUBLISH other 1\r\n")
    harness.settle()
    let expected = [
      "2 forbidden http writer other", "1 invalid http writer orders/#", "1 conflict http writer", "1 credentials http",
      "1 invalid http", "1 invalid mqtt lamp writer a/#/b", "1 forbidden mqtt lamp writer other",
      "1 forbidden mqtt lamp writer $x", "1 invalid mqtt lamp writer a/+", "1 invalid websocket",
      "1 forbidden websocket other", "1 credentials websocket", "1 invalid redis cache",
      "1 forbidden redis cache other",
    ]
    #expect(Self.recorded(harness) == expected)
  }

  @Test("A message that is refused only because its predecessor was refused is not recorded")
  func behindRefusedMessage() throws {
    let fixture = try AccessFixture()
    fixture.harness.shard(of: "orders/1").refusal = .predecessorMissing
    #expect(try fixture.status(post("/v1/topics/orders/1", "1", fixture.bearer("writer"))) == 424)
    #expect(Self.recorded(fixture.harness) == [])
  }

  @Test("Administrators learn who could not sign in and why, while a guesser gets one answer for all names")
  func signIns() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let secrets = [1, 2].map { (number: UInt64) in DeviceSecret.generate { number } }
    var stored = StoredAccess.empty
    stored.devices?.store(
      Device(name: Bytes("pump"), secret: DeviceSecret(of: Bytes(secrets[0])), permissions: Bytes(), created: .blank))
    stored.revocations?.store(
      StoredRevocation(name: Bytes("user:viewer"), issuedBefore: nil, reason: Bytes(), author: Bytes(), time: .blank))
    harness.edge.setStoredAccess(stored, restricts: true)
    let revoked = "viewer: The credentials are revoked; an administrator has stored: revoke user viewer"
    let isGuess = true
    let knows = false
    let cases: [(String, String, Bool, String)] = [
      ("pump", secrets[1], isGuess, "pump: The secret of the device is wrong"),
      ("pmup", secrets[0], isGuess, ": No device has the name 'pmup'."),
      (secrets[0], secrets[0], isGuess, ": No device has this name."),
      ("pump", "secret", isGuess, "pump: The password is not a device secret"),
      ("reader", "guess", isGuess, "reader: The password is wrong."), ("viewer", "secret", isGuess, revoked),
      ("", try fixture.token("viewer"), knows, revoked),
      ("", try fixture.token("root") + "A", knows, ": The token is refused"),
      ("", try fixture.token("root", expiresIn: -1), knows, "root: The token is refused: the token expired"),
    ]
    for (name, password, isGuess, expected) in cases {
      var encoded = ByteBuffer()
      Base64.append(encoded: Bytes("\(name):\(password)").bytes, into: &encoded)
      let client = try harness.connect(sending: request("/v1/cluster", "Authorization: Basic \(encoded.freeze().text)"))
      harness.pages.checkPasswords()
      harness.advance(by: .seconds(2))
      let last =
        harness.edge.refusals.entries.max { $0.number < $1.number }.map {
          "\($0.refusal.client.user): \($0.refusal.detail)"
        } ?? ""
      let answer = client.responses().first?.body ?? ""
      #expect(last.hasPrefix(expected) && answer.contains(PasswordCheck.wrong) == isGuess, "\(last) \(answer)")
    }
    try harness.connect(speaking: .redis).send("\(secrets[0])\r\nHELLO 3 \(try fixture.token("root"))\r\n")
    harness.settle()
    #expect(harness.edge.refusals.entries.count { $0.refusal.detail.contains("'…'") } == 2)
  }

  @Test("A visit meets each client once, also in several steps")
  func visits() throws {
    let harness = try EdgeHarness(shards: 1)
    let clients = try (0..<384).map { _ in try harness.connect() }
    var slots = [Int]()
    var isFinished = false
    ClientVisits(harness.edge.registry).visit(from: 10) { client in
      slots.append(Int(client.key.index))
      return true
    } then: {
      isFinished = true
    }
    for _ in 0..<3 { harness.advance(by: .milliseconds(10)) }
    let isExact = slots == Array(10..<clients.count)
    #expect(isFinished && isExact, "\(slots.count) clients")
  }

  @Test("A flood from one machine displaces no other client, is counted completely, and causes one line in ten seconds")
  func flood() throws {
    let harness = try AccessFixture().harness
    try harness.connect(from: "2001:db8:1::1", speaking: LinePlugin.listener).send("SUB needle\n")
    harness.settle()
    for round in 0..<15 {
      let flooder = try harness.connect(from: "2001:db8:2::\(round)", speaking: LinePlugin.listener)
      flooder.send((0..<110).map { "SUB flood/\(round)/\($0)\n" }.joined())
      harness.advance(by: .milliseconds(500))
    }
    let log = harness.edge.refusals
    let topics = harness.edge.refusals.entries.map(\.refusal.topic)
    #expect(
      topics.count < RefusalLog.capacity && topics.contains("needle") && topics.contains("flood/14/99")
        && !topics.contains("flood/0/0"))
    harness.advance(by: .seconds(20))
    let logged = harness.pages.loggedRefusals.map(\.count)
    #expect(log.total(of: .forbidden) == 1651 && logged.count == 2 && logged.reduce(0, +) == 1651)
  }

  private static func connect(_ bytes: [UInt8], from host: String = "10.0.0.1", step: Int) throws -> String {
    let harness = try EdgeHarness(shards: 1) { $0.trustedProxies = [AddressRange("10.0.0.0/8")].compactMap(\.self) }
    let client = try harness.connect(from: host, speaking: .redis, hasProxyHeader: true)
    let input = bytes + Array("PING\r\n".utf8)
    for start in stride(from: 0, to: input.count, by: step) where !client.hasEnded {
      client.send(Array(input[start...].prefix(step)))
      harness.settle()
    }
    harness.advance(by: .seconds(11))
    return client.readText() == "+PONG\r\n"
      ? harness.edge.connections[slot: 0]?.address.text ?? "closed" : Self.recorded(harness).joined()
  }

  @Test("A trusted proxy says the address with the PROXY protocol, and nobody else can", arguments: [1, 1000])
  func proxyProtocol(step: Int) throws {
    let start = Array("\r\n\r\n\0\r\nQUIT\n".utf8)
    let refused = "1 invalid redis"
    let v6: [UInt8] = [0x20, 1, 0xd, 0xb8] + [UInt8](repeating: 0, count: 11) + [7]
    let texts = [
      ("PROXY TCP4 192.0.2.7 10.0.0.2 51234 1883\r\n", "192.0.2.7:51234"),
      ("PROXY TCP6 2001:db8::7 ::1 1 2\r\n", "[2001:db8::7]:1"),
      ("PROXY UNKNOWN\r\n", "10.0.0.1:4000"), ("", refused), ("PROXY TCP4 192.0.2.7 10.0.0.2 65536 1\r\n", refused),
      ("PROXY UNKNOWN " + String(repeating: "x", count: 100) + "\r\n", refused), ("PROXY         \r\n", refused),
    ]
    let binaries: [([UInt8], String)] = [
      ([0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 2, 1, 0, 0, 80, 4, 0, 0], "192.0.2.7:256"),
      ([0x21, 0x21, 0, 36] + v6 + v6 + [0, 1, 0, 2], "[2001:db8::7]:1"), ([0x20, 0, 0, 0], "10.0.0.1:4000"),
      ([0x21, 0x21, 0, 1, 0], refused), ([0x31, 0x11, 0, 0], refused), ([0x21, 0x11, 0xff, 0xff], refused),
      ([0x21, 0x11, 0, 99], refused),
    ]
    for (bytes, expected) in texts.map({ (Array($0.utf8), $1) }) + binaries.map({ (start + $0, $1) }) {
      #expect(try Self.connect(bytes, step: step) == expected, "\(bytes)")
    }
    let stranger = try [[], Array(texts[0].0.utf8)].map { try Self.connect($0, from: "192.0.2.9", step: step) }
    #expect(stranger == ["192.0.2.9:4000", refused])
  }

  @Test(
    "Each request through a trusted proxy has its own address, which the client cannot forge",
    arguments: [ForwardedHeader.xForwardedFor, .forwarded])
  func headers(header: ForwardedHeader) throws {
    let harness = try EdgeHarness(shards: 1) {
      $0.trustedProxies = [AddressRange("10.0.0.0/8")].compactMap(\.self)
      $0.http.forwardedHeader = header
    }
    let proxy = try harness.connect(from: "10.0.0.1")
    let stranger = try harness.connect(from: "192.0.2.9")
    let cases = [
      ("6.6.6.6, 192.0.2.7, 10.0.0.5", #"for="6.6.6.6, For=192.0.2.7;proto=https, by=x;for=10.0.0.5"#, "192.0.2.7"),
      ("[2001:db8::7]:443", #"for="[2001:db8::7]:443""#, "[2001:db8::7]:443"),
      ("2001:db8::8", #"for="[2001:db8::8]""#, "2001:db8::8"),
      ("192.0.2.8", #"host="a;for=6.6.6.6";for=192.0.2.8;x="\",for=6.6.6.6;\\""#, "192.0.2.8"),
      // An address with only one of its brackets is none.
      ("[2001:db8::77:443", #"for="[2001:db8::77:443""#, "10.0.0.1:4000"),
      ("22001:db8::7]:443", #"for="22001:db8::7]:443""#, "10.0.0.1:4000"),
      ("6.6.6.6, unknown", "for=6.6.6.6, for=_hidden", "10.0.0.1:4000"),
    ]
    for (plain, standard, expected) in cases {
      let (first, second) = header == .forwarded ? ("6.6.6.6", standard) : (plain, "for=6.6.6.6")
      for client in [proxy, stranger] {
        client.send(request("/healthz", "X-Forwarded-For: \(first)", "Forwarded: \(second)"))
      }
      harness.settle()
      #expect([0, 1].map { harness.edge.connections[slot: $0]?.address.text } == [expected, "192.0.2.9:4000"])
    }
  }

  /// The values of a field in a JSON text, in their order.
  private static func values(of name: String, in text: String) -> [String] {
    text.split(separator: "\"\(name)\":\"").dropFirst().map { String($0.prefix { $0 != "\"" }) }
  }

  @Test("A trace shows what its client or topic does and nothing else, and the edge has no observer after its end")
  func traces() throws {
    let harness = try EdgeHarness(shards: 1)
    func call(_ method: String, _ target: String) throws -> String {
      let admin = try harness.connect(sending: request("/v1/traces" + target, method: method))
      harness.advance(by: .milliseconds(10))
      return admin.responses().first.map { "\($0.status) \($0.body)" } ?? ""
    }
    let lamp = try RawMQTTClient(harness, "lamp")
    let other = try RawMQTTClient(harness, "other")
    for device in [lamp, other] { _ = device.subscribe([("commands/+", options: 0)]) }
    let ids = try ["?client=lamp&for=1m", "?topic=commands/%23&for=1m"].flatMap {
      Self.values(of: "id", in: try call("POST", $0))
    }
    harness.publish("commands/all", "on")
    _ = lamp.subscribe([("+/lamp", options: 1)])
    other.client.send(
      RawMQTTClient.publish("commands/lamp", identifier: 1, "off") + RawMQTTClient.publish("elsewhere", "1"))
    harness.settle()
    lamp.client.send(RawMQTTClient.publish("$x", "1") + [0xe0, 0])
    harness.advance(by: .seconds(61))
    _ = try RawMQTTClient(harness, "lamp")
    let pages = try ids.map { try call("GET", "/\($0)") }
    #expect(
      Self.values(of: "event", in: pages[0]) == ["delivered", "subscribed", "delivered", "refused", "disconnected"],
      "\(pages[0])")
    #expect(
      Self.values(of: "payload", in: pages[1]) == ["on", "off", "off", "off"] && pages[1].contains("To 2 subscribers"),
      "\(pages[1])")
    #expect(harness.edge.observer == nil && !harness.edge.examinesPublishes)

    let first = try call("GET", "/\(ids[0])?limit=4")
    let rest = try call("GET", "/\(ids[0])?after=" + Self.values(of: "next", in: first).joined())
    #expect(Self.values(of: "event", in: rest) == ["disconnected"] && !rest.contains("next"))
    // Traces that have ended make room.
    #expect(
      try (0..<9).map { _ in try call("POST", "?user=ann").prefix(3) } == Array(repeating: "201", count: 8) + ["429"])
  }
}
