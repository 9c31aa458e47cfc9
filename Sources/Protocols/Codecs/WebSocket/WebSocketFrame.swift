/// The role of this process on a connection. A server receives masked frames and sends unmasked ones; a client does the
/// opposite.
public enum WebSocketRole: Sendable {
  case server
  case client
}

/// The type of a frame. All other values are reserved.
public enum WebSocketOpcode: UInt8, Sendable {
  case continuation = 0
  case text = 1
  case binary = 2
  case close = 8
  case ping = 9
  case pong = 10

  @inlinable public var isControl: Bool { rawValue >= 8 }
}

/// The type of a message.
public enum WebSocketMessageKind: UInt8, Sendable {
  case text = 1
  case binary = 2

  @inlinable public var opcode: WebSocketOpcode { self == .text ? .text : .binary }
}

/// Part of a message, unmasked in the input.
public struct WebSocketPiece: Equatable, Sendable {
  public var kind: WebSocketMessageKind
  /// The range of the bytes in the input. It is empty only if the last frame of a message is empty.
  public var range: Range<Int>
  /// Whether the message is compressed. It can be decompressed only when all of its pieces have arrived.
  public var isCompressed: Bool
  /// Whether this is the end of the message.
  public var isLast: Bool
}

/// The content of a peer's close frame.
public struct WebSocketClose: Equatable, Sendable {
  /// The close code, or nil if the close frame was empty.
  public var code: WebSocketCloseCode?
  /// The range of the reason in the input, as UTF-8.
  public var reason: Range<Int>
}

/// Bits and lengths in a frame header (RFC 6455, section 5.2).
enum FrameLayout {
  static let finalBit: UInt8 = 0x80
  static let compressedBit: UInt8 = 0x40
  static let otherReservedBits: UInt8 = 0x30
  static let opcodeBits: UInt8 = 0x0f
  static let maskBit: UInt8 = 0x80
  static let lengthBits: UInt8 = 0x7f
  /// A length field of 126 means that the length follows in two bytes, and 127 that it follows in eight.
  static let twoByteLength = 126
  static let eightByteLength = 127
  static let largestControlPayload = 125
}
