import Access
import Core
import EdgeKit
import HTTPServer
import MQTTServer
import Reading
import Redis
import Testing

@testable import Edge

/// What the edge does for every protocol, whether or not the protocol has a line for it.
@Suite("Every protocol")
struct EveryProtocolTests {
  /// The transports that the plug-ins have registered. One that `Speaker` does not know fails all tests. Durable
  /// Streams is counted as "sse" and "longpoll", but has its own code for both.
  static let transports =
    ((try? EdgeHarness().edge.report().transports.map(\.name)) ?? ["none"]) + ["stream-sse", "stream-longpoll"]
  private static let rules = "anyone subscribe news\nusers manage news, messages 10/s"
  private static let count = 600

  private let harness: EdgeHarness

  init() throws {
    let control = try AccessFixture.control(Self.rules)
    harness = try EdgeHarness(shards: 1) {
      $0.access = SharedAccess(control)
      $0.fanout.readerBuffer = 16 << 10
      $0.fanout.recentCacheBytes = 16 << 10
      $0.reading.window = 16 << 10
      $0.reading.pageBytes = 16 << 10
    }
  }

  /// Returns a subscriber that has read nothing of many messages.
  private func fallBehind(_ transport: String) throws -> Speaker {
    let speaker = try Speaker(transport, subscribingTo: "news", harness)
    speaker.client.isStalled = true
    for number in 0..<Self.count { harness.publish("news", "<\(number)>" + String(repeating: "x", count: 1000)) }
    return speaker
  }

  @Test("A client without a permission is refused, and receives nothing", arguments: transports)
  func refused(transport: String) throws {
    let speaker = try Speaker(transport, subscribingTo: "secrets", harness)
    harness.publish("secrets", "<0>")
    #expect(speaker.readAll().isEmpty && harness.edge.counters.requestsRefused == 1)
    let recorded = harness.edge.refusals.entries.map {
      [$0.refusal.reason.name, $0.refusal.topic, $0.refusal.client.address.text, "\($0.count)"]
    }
    #expect(recorded == [["forbidden", "secrets", "192.0.2.1:4000", "1"]])
  }

  @Test("A slow reader gets everything in order, and little waits for it", arguments: transports)
  func slowReader(transport: String) throws {
    let speaker = try fallBehind(transport)
    let gauges = harness.edge.report().clients
    #expect(gauges.queuedBytes + gauges.streamBytes < 100 << 10)
    #expect(speaker.readAll() == Array(0..<Self.count))
  }

  @Test("A client whose permission is revoked while it catches up gets nothing further", arguments: transports)
  func revoked(transport: String) throws {
    let speaker = try fallBehind(transport)
    harness.edge.setAccess(try AccessFixture.control("anyone subscribe other"))
    harness.settle()
    let numbers = speaker.readAll()
    #expect(numbers == Array(0..<numbers.count) && numbers.count < Self.count / 4)
  }

  @Test("A client is told about a gap, or is disconnected before it", arguments: transports)
  func gap(transport: String) throws {
    let speaker = try fallBehind(transport)
    harness.shards[0].expire(before: Offset(UInt64(Self.count - 5)))
    let numbers = speaker.readAll()
    if transport.hasPrefix("stream-") {
      // Durable Streams tells the client, and sends nothing after the gap.
      #expect(numbers == Array(0..<numbers.count) && numbers.count < Self.count)
      #expect(speaker.text.contains(transport == "stream-sse" ? "event: tidings.gap" : "HTTP/1.1 410"))
    } else if speaker.text.contains("gap") {
      #expect(numbers.last == Self.count - 1 && numbers.count < Self.count)
    } else {
      #expect(numbers == Array(0..<numbers.count) && numbers.count < Self.count && speaker.client.hasEnded)
    }
  }

  /// Redis has no words for it, and a disconnect would cost its client the messages of other channels. See
  /// `RedisTests`.
  @Test(
    "A client learns that its topic is closed, after the last message", arguments: transports.filter { $0 != "redis" })
  func closed(transport: String) throws {
    let speaker = try Speaker(transport, subscribingTo: "news", harness)
    _ = try harness.connect(
      sending: post("/v1/topics/news", "<0>", "Tidings-Close: true", "Authorization: Bearer \(try Speaker.token())"))
    #expect(speaker.readAll() == [0])
    let isMarked = ["tidings-close", "Stream-Closed: true"].contains { speaker.text.contains($0) }
    #expect(speaker.client.hasEnded || speaker.text.split(separator: "<0>").last?.contains("close") == true || isMarked)
  }

  @Test("A user cannot publish more than its limit", arguments: transports.filter { !Speaker.onlyReceive.contains($0) })
  func rateLimit(transport: String) throws {
    try Speaker(transport, publishing: 100, to: "news", harness)
    #expect((10..<50).contains(harness.shards[0].log.count))
  }

  @Test("A node that drains has no subscribers left", arguments: transports)
  func drain(transport: String) throws {
    let speaker = try Speaker(transport, subscribingTo: "news", harness)
    harness.edge.drain(over: .seconds(1))
    harness.advance(by: .seconds(5))
    #expect(speaker.client.hasEnded && harness.edge.connectionCount == 0)
  }
}

/// The least that a client of each transport must say. Messages contain their number in angle brackets.
private struct Speaker {
  struct UnknownTransport: Error {}

  /// The transports whose clients publish over another one.
  static let onlyReceive = ["sse", "ndjson", "longpoll", "stream-sse"]

  let client: TestClient
  private let harness: EdgeHarness
  /// The request that a client of polls repeats, without its cursor.
  private var poll: String?
  /// The header in which it gets its cursor, and the parameter in which it returns it.
  private var cursor = (header: "Tidings-Cursor", parameter: "cursor")

  static func token() throws -> String {
    try #require(try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes("{\"sub\":\"ann\"}")))
  }

  init(_ transport: String, subscribingTo topic: String, _ harness: EdgeHarness) throws {
    self.harness = harness
    client = try Self.connect(transport, harness)
    switch transport {
    case "http", "longpoll":
      poll = "/v1/events?topic=\(topic)&limit=20" + (transport == "http" ? "" : "&wait=30")
      client.send(request(poll!))
    case "sse": client.send(request("/v1/events?topic=\(topic)", eventStream))
    case "ndjson": client.send(request("/v1/events?topic=\(topic)", "Accept: application/x-ndjson"))
    case "stream-sse": client.send(request("/v1/streams/\(topic)?live=sse&offset=now"))
    case "stream-longpoll":
      poll = "/v1/streams/\(topic)?live=long-poll"
      cursor = ("Stream-Next-Offset", "offset")
      client.send(request(poll! + "&offset=now"))
    case "websocket": client.sendFrame("{\"op\":\"subscribe\",\"id\":1,\"topic\":\"\(topic)\"}")
    case "mqtt": client.send(RawMQTTClient.packet(0x82, [0, 1, 0] + RawMQTTClient.text(topic) + [0]))
    case "redis": client.send("SUBSCRIBE \(topic)\r\n")
    case "lines": client.send("SUB \(topic)\n")
    default: throw UnknownTransport()
    }
    harness.settle()
  }

  @discardableResult init(_ transport: String, publishing count: Int, to topic: String, _ harness: EdgeHarness) throws {
    self.harness = harness
    client = try Self.connect(transport, harness)
    let token = try Self.token()
    let payload = String(repeating: "x", count: 100)
    let connection = try #require(harness.edge.connections[slot: 0])
    guard case .accepted(let access) = connection.edge.signIns.signIn(connection, with: .token(Bytes(token))) else {
      throw UnknownTransport()
    }
    try connection.edge.signIns.use(access, for: connection)
    for _ in 0..<count {
      switch transport {
      case "http": client.send(post("/v1/topics/\(topic)", payload, "Authorization: Bearer \(token)"))
      case "redis": client.send("PUBLISH \(topic) \(payload)\r\n")
      case "websocket": client.sendFrame("{\"op\":\"publish\",\"topic\":\"\(topic)\",\"data\":\"\(payload)\"}")
      case "mqtt": client.send(RawMQTTClient.publish(topic, payload))
      case "stream-longpoll":
        client.send(post("/v1/streams/\(topic)", payload, "Content-Type: text/plain", "Authorization: Bearer \(token)"))
      case "lines": client.send("PUB \(topic) \(payload)\n")
      default: throw UnknownTransport()
      }
      harness.settle()
    }
  }

  private static func connect(_ transport: String, _ harness: EdgeHarness) throws -> TestClient {
    let listeners: [String: ListenerProtocol] = ["mqtt": .mqtt, "redis": .redis, "lines": LinePlugin.listener]
    let client = try harness.connect(buffer: 4096, speaking: listeners[transport] ?? .http)
    if transport == "websocket" { client.send(TestClient.upgrade) }
    if transport == "mqtt" {
      client.send(RawMQTTClient.packet(0x10, RawMQTTClient.text("MQTT") + [5, 2, 0, 0, 0] + RawMQTTClient.text("a")))
    }
    harness.settle()
    return client
  }

  var text: String { String(decoding: client.received, as: UTF8.self) }

  /// Reads until nothing follows, and returns the numbers of the messages.
  func readAll() -> [Int] {
    client.isStalled = false
    harness.settle()
    var cursors: Set<String> = []
    while let poll, let next = client.responses().last?[cursor.header], cursors.insert(next).inserted {
      client.send(request(poll + "&\(cursor.parameter)=" + next))
      harness.settle()
    }
    return client.received.split(separator: UInt8(ascii: "<")).dropFirst().compactMap {
      Int(String(decoding: $0.prefix { $0 != UInt8(ascii: ">") }, as: UTF8.self))
    }
  }
}
