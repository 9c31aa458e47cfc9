import Access
import Core
import MQTT
import MQTTSessions
import ShardAPI
import Testing

@testable import Edge

@Suite("Access over MQTT")
struct MQTTAccessTests {
  private let notAuthorized: UInt8 = 0x87
  private let wrongPassword: UInt8 = 0x86

  @Test("A client connects with a password or a token, and others get the reason")
  func connecting() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    for (user, password, code) in [
      ("writer", "secret", 0), ("writer", "wrong", wrongPassword), ("any", try fixture.token("writer"), 0),
    ] {
      let client = try RawMQTTClient(harness, "c", user: user, password: password)
      #expect(harness.pages.passwordChecks.isEmpty || client.packets().isEmpty)
      harness.settle()
      harness.pages.checkPasswords()
      harness.advance(by: .seconds(2))
      #expect(client.packets().first?[3] == code, "\(user) \(password.prefix(6))")
    }
    try fixture.setRules("users subscribe a")
    #expect(try RawMQTTClient(harness, "d", user: nil, password: nil).packets().first?[3] == notAuthorized)
  }

  @Test("Each filter and each message needs its rule")
  func operations() throws {
    let fixture = try AccessFixture()
    let reader = try RawMQTTClient(fixture.harness, "r", user: "", password: try fixture.token("reader"))
    _ = reader.packets()
    let filters = ["orders/#", "#", "news/1", "$share/g/orders/1", "$share/g/#", "$SYS/#"]
    let codes = try #require(reader.subscribe(filters.map { ($0, options: 0) }).first { $0[0] == 0x90 }).suffix(
      filters.count)
    #expect(Array(codes) == [0, notAuthorized, 0, 0, notAuthorized, notAuthorized])
    reader.client.send(RawMQTTClient.publish("orders/1", identifier: 7, "x"))
    #expect(reader.packets().first?[4] == notAuthorized)
  }

  @Test("A user cannot take over the session of another one by using its client identifier")
  func sessionsOfUsers() throws {
    let fixture = try AccessFixture("users subscribe orders/#")
    let harness = fixture.harness
    let ann = try fixture.token("ann")
    let device = try RawMQTTClient(harness, "device", user: "", password: ann, expiry: 100)
    _ = device.subscribe([("orders/#", options: 1)])
    let other = try RawMQTTClient(
      harness, "device", user: "", password: try fixture.token("eve"), isClean: false, expiry: 100)
    #expect(other.packets().first?.prefix(4).suffix(2) == [0, 0], "a new session")
    harness.publish("orders/1", "for ann")
    #expect(device.packets().contains { String(decoding: $0, as: UTF8.self).contains("for ann") })
    #expect(other.packets().isEmpty)
    let again = try RawMQTTClient(harness, "device", user: "", password: ann, isClean: false, expiry: 100)
    #expect(again.packets().first?.prefix(4).suffix(2) == [1, 0], "the session of before")
    #expect(device.packets().last?.first == 0xe0)
  }

  enum End: CaseIterable { case closed, expired, revoked }

  @Test(
    "A will is published when a connection breaks or its token expires, but not without the permission",
    arguments: End.allCases)
  func wills(end: End) throws {
    let fixture = try AccessFixture()
    let client = try RawMQTTClient(
      fixture.harness, "w", user: "", password: try fixture.token("writer", expiresIn: 5), will: "orders/1")
    #expect(client.packets().first?[3] == 0)
    switch end {
    case .closed: client.client.close()
    case .expired: fixture.harness.advance(by: .seconds(7))
    case .revoked:
      try fixture.setRules("users subscribe orders/#")
      client.client.close()
    }
    fixture.harness.settle()
    let wills = fixture.harness.shards.flatMap(\.sessions.changes).compactMap { change -> SessionClosing.WillAction? in
      guard case .close(let closing) = change else { return nil }
      return closing.will
    }
    #expect(wills == [end == .revoked ? .discard : .publish])
  }

  @Test("A client that loses the permission for its retained will is disconnected, and the will is published at once")
  func retainedWill() throws {
    let fixture = try AccessFixture()
    let client = try RawMQTTClient(
      fixture.harness, "w", user: "", password: try fixture.token("writer"), will: "orders/1", retainsWill: true)
    #expect(client.packets().first?[3] == 0)
    try fixture.setRules("users subscribe orders/#")
    fixture.harness.settle()
    #expect(client.packets().last?.first == 0xe0)
    let wills = fixture.harness.shards.flatMap(\.sessions.changes).compactMap { change -> SessionClosing.WillAction? in
      guard case .close(let closing) = change else { return nil }
      return closing.will
    }
    #expect(wills == [.publishNow])
  }

  @Test("When its rule is removed, a client is told and loses only those topics, also in its stored session")
  func revocation() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let token = try fixture.token("reader")
    let first = try RawMQTTClient(harness, "r", user: "", password: token, expiry: 100)
    _ = first.packets()
    _ = first.subscribe([("orders/#", options: 1), ("news/#", options: 1)])
    try fixture.setRules("anyone subscribe news/#")
    harness.publish("orders/1", "secret")
    let last = first.packets()
    #expect(last == [RawMQTTClient.publish("$tidings/revoked", #"{"topics":["orders/#"]}"#)])
    harness.publish("news/1", "public")
    #expect(first.packets().map { String(decoding: $0.suffix(6), as: UTF8.self) } == ["public"])
    let second = try RawMQTTClient(harness, "r", user: "", password: token, isClean: false, expiry: 100)
    let packets = second.packets().map { String(decoding: $0, as: UTF8.self) }
    #expect(packets.contains { $0.contains("public") } && !packets.contains { $0.contains("secret") })
  }
}
