import Core

/// An MQTT 3.1.1 packet, as a client reads and writes it.
///
/// This module has its own codec, because the MQTT module is part of the server that is measured. It uses version 3.1.1
/// because every server supports it and its packets are small.
struct MQTTClientPacket: Equatable {
  enum Kind: UInt8 {
    case connectAcknowledgement = 2
    case publish = 3
    case publishAcknowledgement = 4
    case subscribeAcknowledgement = 9
    case other = 15
  }

  var kind: Kind
  /// The lower four bits of the first byte.
  var flags: UInt8
  /// The range of the bytes after the length field.
  var body: Range<Int>
  var length: Int { body.upperBound }

  enum ParseResult: Equatable {
    case needMore
    case malformed
    case packet(MQTTClientPacket)
  }

  /// Parses the packet at the start of `bytes`.
  static func parse(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
    guard bytes.count >= 2 else { return .needMore }
    var remaining = 0
    var at = 1
    while true {
      guard at < bytes.count else { return .needMore }
      let byte = bytes[at]
      remaining |= Int(byte & 127) << (7 * (at - 1))
      at += 1
      if byte & 128 == 0 { break }
      guard at <= 4 else { return .malformed }
    }
    guard bytes.count >= at + remaining else { return .needMore }
    return .packet(
      MQTTClientPacket(kind: Kind(rawValue: bytes[0] >> 4) ?? .other, flags: bytes[0] & 15, body: at..<at + remaining))
  }

  /// Parses a PUBLISH packet. Returns its packet identifier, which is 0 for QoS 0, and the range of its payload, or nil
  /// if it is not valid.
  func parseMessage(_ bytes: UnsafeRawBufferPointer) -> (identifier: UInt16, payload: Range<Int>)? {
    guard body.count >= 2 else { return nil }
    var at = body.lowerBound + 2 + Int(MQTTClientPacket.number(bytes, body.lowerBound))
    var identifier: UInt16 = 0
    if flags & 6 != 0 {
      guard at + 2 <= body.upperBound else { return nil }
      identifier = MQTTClientPacket.number(bytes, at)
      at += 2
    }
    return at <= body.upperBound ? (identifier, at..<body.upperBound) : nil
  }

  /// Returns the 16-bit number at offset `offset`.
  static func number(_ bytes: UnsafeRawBufferPointer, _ offset: Int) -> UInt16 {
    UInt16(bytes[offset]) << 8 | UInt16(bytes[offset + 1])
  }

  // MARK: Writing

  /// Appends a CONNECT packet for a clean session without keep-alive.
  static func writeConnect(_ client: String, into buffer: inout ByteBuffer) {
    begin(0x10, 10 + 2 + client.utf8.count, into: &buffer)
    buffer.append([0, 4, 0x4d, 0x51, 0x54, 0x54, 4, 2, 0, 0] as [UInt8])
    write(text: client, into: &buffer)
  }

  static func writeSubscribe(_ filter: String, qos: UInt8, into buffer: inout ByteBuffer) {
    begin(0x82, 2 + 2 + filter.utf8.count + 1, into: &buffer)
    buffer.append(bigEndian: UInt16(1))
    write(text: filter, into: &buffer)
    buffer.append(qos)
  }

  /// Appends a PUBLISH packet with QoS 1, except for its payload. The caller appends `payloadLength` bytes of payload.
  static func writePublish(
    _ prefix: [UInt8], _ topic: Int, identifier: UInt16, payloadLength: Int, into buffer: inout ByteBuffer
  ) {
    let topicLength = prefix.count + decimalLength(topic)
    begin(0x32, 2 + topicLength + 2 + payloadLength, into: &buffer)
    buffer.append(bigEndian: UInt16(topicLength))
    buffer.append(prefix)
    buffer.append(decimal: topic)
    buffer.append(bigEndian: identifier)
  }

  static func writeAcknowledgement(_ identifier: UInt16, into buffer: inout ByteBuffer) {
    buffer.append(bigEndian: UInt32(0x4002_0000) | UInt32(identifier))
  }

  private static func begin(_ first: UInt8, _ remaining: Int, into buffer: inout ByteBuffer) {
    buffer.append(first)
    var rest = remaining
    while rest > 127 {
      buffer.append(UInt8(rest & 127) | 128)
      rest >>= 7
    }
    buffer.append(UInt8(rest))
  }

  private static func write(text: String, into buffer: inout ByteBuffer) {
    buffer.append(bigEndian: UInt16(text.utf8.count))
    buffer.append(text: text)
  }

  private static func decimalLength(_ number: Int) -> Int {
    var length = 1
    var rest = number / 10
    while rest > 0 {
      length += 1
      rest /= 10
    }
    return length
  }
}
