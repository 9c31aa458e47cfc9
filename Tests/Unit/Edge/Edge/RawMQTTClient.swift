import Core
import EdgeKit
import MQTTServer
import Testing

@testable import Edge

/// An MQTT 5.0 client that encodes its packets itself, byte by byte, so that tests do not depend on the production
/// encoder.
struct RawMQTTClient {
  let harness: EdgeHarness
  let client: TestClient

  /// Connects, and ignores the CONNACK.
  init(_ harness: EdgeHarness, _ name: String = "hand") throws {
    try self.init(harness, name, user: nil, password: nil)
    _ = packets()
  }

  /// Connects with a user name and a password. `expiry` is that of the session, in seconds; `will` is the topic of a
  /// will message.
  init(
    _ harness: EdgeHarness, _ name: String, user: String?, password: String?, isClean: Bool = true, expiry: UInt8 = 0,
    will: String? = nil, retainsWill: Bool = false, properties more: [UInt8] = []
  ) throws {
    self.harness = harness
    client = try harness.connect(speaking: ListenerProtocol.mqtt)
    let willFlags: UInt8 = will == nil ? 0 : retainsWill ? 0x24 : 4
    let flags: UInt8 = (isClean ? 2 : 0) | (user == nil ? 0 : 0x80) | (password == nil ? 0 : 0x40) | willFlags
    let properties: [UInt8] = RawMQTTClient.withLength((expiry == 0 ? [] : [0x11, 0, 0, 0, expiry]) + more)
    let message = will.map { [0] + RawMQTTClient.text($0) + RawMQTTClient.text("gone") } ?? []
    let credentials = [user, password].compactMap { $0.map(RawMQTTClient.text) }.flatMap(\.self)
    client.send(
      RawMQTTClient.packet(
        0x10,
        RawMQTTClient.text("MQTT") + [5, flags, 0, 0] + properties + RawMQTTClient.text(name) + message + credentials))
  }

  /// The reason code in the CONNACK, whose length can take two bytes.
  func connectCode() -> UInt8? { packets().first.map { $0[$0[1] < 128 ? 3 : 4] } }

  /// Returns the packets received since the last call.
  func packets() -> [[UInt8]] {
    harness.settle()
    var packets: [[UInt8]] = []
    var rest = client.takeBytes()[...]
    while rest.count > 1 {
      var length = 0
      var at = rest.startIndex + 1
      var shift = 0
      while true {
        length |= Int(rest[at] & 127) << shift
        shift += 7
        at += 1
        if rest[at - 1] & 128 == 0 { break }
      }
      packets.append(Array(rest[rest.startIndex..<at + length]))
      rest = rest[(at + length)...]
    }
    return packets
  }

  /// Subscribes, and returns all packets received afterwards, including the SUBACK.
  func subscribe(_ filters: [(String, options: UInt8)], identifier: UInt8 = 1, properties: [UInt8] = []) -> [[UInt8]] {
    var body: [UInt8] = [0, identifier, UInt8(properties.count)] + properties
    for (filter, options) in filters { body += RawMQTTClient.text(filter) + [options] }
    client.send(RawMQTTClient.packet(0x82, body))
    return packets()
  }

  static func packet(_ first: UInt8, _ body: [UInt8]) -> [UInt8] { [first] + withLength(body) }

  static func withLength(_ body: [UInt8]) -> [UInt8] {
    var bytes: [UInt8] = []
    var rest = body.count
    while rest > 127 {
      bytes.append(UInt8(rest & 127) | 128)
      rest >>= 7
    }
    return bytes + [UInt8(rest)] + body
  }

  static func text(_ text: String) -> [UInt8] {
    [UInt8(text.utf8.count >> 8), UInt8(text.utf8.count & 255)] + Array(text.utf8)
  }

  static func userProperty(_ name: String, _ value: String) -> [UInt8] { [0x26] + text(name) + text(value) }

  /// Encodes a PUBLISH packet of MQTT 5.0. Without an identifier it has QoS 0.
  static func publish(
    _ topic: String, identifier: UInt16 = 0, properties: [UInt8] = [], retain: Bool = false, _ payload: String
  ) -> [UInt8] {
    let qos: UInt8 = identifier > 0 ? 2 : 0
    let number = identifier > 0 ? [UInt8(identifier >> 8), UInt8(identifier & 255)] : []
    var body = text(topic) + number
    precondition(properties.count < 128)
    body.append(UInt8(properties.count))
    body += properties
    return packet(0x30 | qos | (retain ? 1 : 0), body + Array(payload.utf8))
  }
}
