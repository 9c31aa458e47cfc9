import Access
import Core
import EdgeKit
import HTTPServer
import MQTTServer
import Redis
import Testing

@testable import Edge

@Suite("What a client gets before it signs in")
struct StrangerTests {
  private let fixture: AccessFixture
  private var harness: EdgeHarness { fixture.harness }

  init() throws { fixture = try AccessFixture("user writer publish a") }

  @Test("It has ten seconds on every protocol", arguments: [ListenerProtocol.http, .mqtt, .redis, LinePlugin.listener])
  func time(listener: ListenerProtocol) throws {
    let client = try harness.connect(speaking: listener)
    harness.advance(by: .seconds(9))
    #expect(!client.hasEnded)
    harness.advance(by: .seconds(2))
    #expect(client.hasEnded)
  }

  @Test("Refused requests gain no time, while health checks and users keep their connections")
  func requests() throws {
    let texts = [
      post("/v1/topics/a", "x"), request("/healthz"), post("/v1/topics/a", "x", try fixture.bearer("writer")),
    ]
    let clients = try texts.map { _ in try harness.connect() }
    for _ in 0..<8 {
      for (client, text) in zip(clients, texts) where !client.hasEnded { client.send(text) }
      harness.advance(by: .seconds(4))
    }
    #expect(clients.map { $0.responses().count } == [3, 8, 8])
    #expect(clients.map(\.hasEnded) == [true, false, false])
  }

  @Test("If the time ends while the node cannot check credentials, a request gets 503", arguments: [0, 1, 20])
  func lateNode(missingBytes: Int) throws {
    harness.edge.setStoredAccess(.unknown, restricts: false)
    let text = post("/v1/topics/a", "x", try fixture.bearer("writer"))
    let client = try harness.connect()
    harness.advance(by: .seconds(9))
    client.send(text + String(text.dropLast(missingBytes)))
    harness.settle()
    harness.advance(by: .seconds(6))
    #expect(client.responses().map(\.status) == [503, 503])
    #expect(client.hasEnded)
  }

  @Test("A busy node reads what has come in time, but a client that keeps it busy cannot stay")
  func busyNode() throws {
    let control = try AccessFixture.control("user writer publish a")
    let harness = try EdgeHarness {
      $0.access = SharedAccess(control)
      $0.inputTime = .zero
    }
    let flooder = try harness.connect(from: "192.0.2.2", speaking: .redis)
    flooder.send(String(repeating: "x\n", count: 1000))
    let clients = try (0..<50).map { _ in try harness.connect() }
    for client in clients { client.send(post("/v1/topics/a", "x", try fixture.bearer("writer"))) }
    for _ in 0..<30 {
      harness.loop.move(by: .milliseconds(500))
      harness.turn()
    }
    #expect(flooder.hasEnded)
    #expect(clients.contains { $0.received.isEmpty })
    harness.settle()
    #expect(clients.allSatisfy { $0.responses().map(\.status) == [200] })
  }

  @Test("Strangers from many addresses delay a user no more than one does")
  func manyAddresses() throws {
    let control = try AccessFixture.control("user writer publish a")
    let harness = try EdgeHarness {
      $0.access = SharedAccess(control)
      $0.inputTime = .zero
    }
    let text = post("/v1/topics/a", "x", try fixture.bearer("writer"))
    let user = try harness.connect(sending: text)
    #expect(user.responses().map(\.status) == [200])
    let strangers = try (1...100).map { try harness.connect(from: "192.0.2.\($0)") }
    for stranger in strangers { stranger.send(request("/healthz")) }
    harness.turn()
    user.send(text)
    for _ in 0..<10 { harness.turn() }
    #expect(user.responses().map(\.status) == [200])
    #expect(strangers.contains { $0.received.isEmpty })
  }

  @Test("A trusted proxy keeps its idle connections")
  func proxy() throws {
    let control = try AccessFixture.control("user writer publish a")
    let harness = try EdgeHarness {
      $0.access = SharedAccess(control)
      $0.trustedProxies = [AddressRange("10.0.0.0/8")].compactMap(\.self)
    }
    let client = try harness.connect(from: "10.0.0.1")
    harness.advance(by: .seconds(60))
    #expect(!client.hasEnded)
  }

  @Test("One wrong password after the other gains no time")
  func guesses() throws {
    let client = try harness.connect(speaking: .redis)
    harness.advance(by: .seconds(9))
    client.send((0..<100).map { "AUTH writer guess\($0)\r\n" }.joined())
    for _ in 0..<6 {
      harness.settle()
      harness.pages.checkPasswords()
      harness.advance(by: .seconds(1))
    }
    #expect(client.hasEnded)
  }

  @Test(
    "No protocol sees a large message, even if it arrives at once",
    arguments: [ListenerProtocol.mqtt, .redis, LinePlugin.listener])
  func size(listener: ListenerProtocol) throws {
    let client = try harness.connect(speaking: listener)
    // A CONNECT of 32 KiB.
    if listener == .mqtt { client.send([0x10, 0x80, 0x80, 0x02, 0, 4] + Array("MQTT".utf8) + [5]) }
    client.send(String(repeating: "x", count: RequestLimits.bytesBeforeSignIn + 1) + "\r\n")
    harness.settle()
    #expect(client.hasEnded && client.received.isEmpty)
  }

  @Test("The limit ends with the sign-in, also within one read")
  func pipelined() throws {
    let body = String(repeating: "x", count: 3 * RequestLimits.bytesBeforeSignIn)
    #expect(try fixture.status(post("/v1/topics/a", body, try fixture.bearer("writer"))) == 200)
  }

  @Test("Anonymous readers that fill the node keep out no user, and displace none")
  func fullOfReaders() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    harness.edge.limitConnections(to: 10)
    func fill() throws {
      for _ in 0..<20 { _ = try harness.connect(sending: request("/v1/events?topic=news/1", eventStream)) }
    }
    try fill()
    let user = try harness.connect(sending: post("/v1/topics/orders/1", "x", try fixture.bearer("writer")))
    try fill()
    #expect(user.responses().map(\.status) == [200] && !user.hasEnded)
    #expect(harness.loop.clientCounts[.anonymous] == 9)
  }

  @Test("A large body gets its answer, wherever its chunks end", arguments: [100, 512, 1024])
  func chunks(size: Int) throws {
    let head = "POST /v1/topics/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    let chunk = "\(String(size, radix: 16))\r\n\(String(repeating: "x", count: size))\r\n"
    let body = String(repeating: chunk, count: 2 * RequestLimits.bytesBeforeSignIn / size)
    #expect(try fixture.status(head + body + "0\r\n\r\n") == 401)
  }

  @Test("A client whose token expires within a large body is told to sign in")
  func expiry() throws {
    let body = String(repeating: "x", count: 3 * RequestLimits.bytesBeforeSignIn)
    let text = post("/v1/topics/a", body, try fixture.bearer("writer", expiresIn: 2))
    let client = try harness.connect(sending: String(text.dropLast()))
    harness.advance(by: .seconds(4))
    client.send("x")
    harness.settle()
    #expect(client.responses().map(\.status) == [401])
  }

  @Test("A pause of the node does not use up its time")
  func pause() throws {
    let client = try harness.connect()
    harness.advance(by: .seconds(1))
    harness.loop.pause(for: .seconds(20))
    harness.settle()
    client.send(post("/v1/topics/a", "x", try fixture.bearer("writer")))
    harness.settle()
    #expect(client.responses().map(\.status) == [200])
  }
}
