import Core

/// A WebSocket frame, as a client reads and writes it.
///
/// This module has its own codec, because the WebSocket module is part of the server that is measured.
struct WebSocketFrame: Equatable {
  enum Kind: UInt8 {
    case continuation = 0
    case text = 1
    case binary = 2
    case close = 8
    case ping = 9
    case pong = 10
  }

  var kind: Kind
  var payload: Range<Int>
  /// The length of the header and payload, in bytes.
  var length: Int

  enum ParseResult: Equatable {
    case needMore
    case malformed
    case frame(WebSocketFrame)
  }

  /// Parses the frame at the start of `bytes`.
  static func parse(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
    guard bytes.count >= 2 else { return .needMore }
    // Servers must not mask their frames.
    guard bytes[1] & 0x80 == 0, let kind = Kind(rawValue: bytes[0] & 15) else { return .malformed }
    var length = Int(bytes[1] & 127)
    var head = 2
    if length == 126 {
      guard bytes.count >= 4 else { return .needMore }
      length = Int(bytes[2]) << 8 | Int(bytes[3])
      head = 4
    } else if length == 127 {
      guard bytes.count >= 10 else { return .needMore }
      guard bytes[2...4].allSatisfy({ $0 == 0 }) else { return .malformed }
      length = (2..<10).reduce(0) { $0 << 8 | Int(bytes[$1]) }
      head = 10
    }
    guard bytes.count >= head + length else { return .needMore }
    return .frame(WebSocketFrame(kind: kind, payload: head..<head + length, length: head + length))
  }

  /// The mask is not zero, because a server could skip unmasking for a zero mask.
  private static let mask: [UInt8] = [0x9d, 0x27, 0x51, 0xc3]

  /// Appends a masked frame.
  static func write(_ kind: Kind, _ payload: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    buffer.append(0x80 | kind.rawValue)
    if payload.count < 126 {
      buffer.append(0x80 | UInt8(payload.count))
    } else if payload.count < 65_536 {
      buffer.append(0x80 | 126)
      buffer.append(bigEndian: UInt16(payload.count))
    } else {
      buffer.append(0x80 | 127)
      buffer.append(bigEndian: UInt64(payload.count))
    }
    buffer.append(mask)
    for (index, byte) in payload.enumerated() { buffer.append(byte ^ mask[index & 3]) }
  }
}
