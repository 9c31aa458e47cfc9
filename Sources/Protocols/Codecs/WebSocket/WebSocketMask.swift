internal import Core

/// The four-byte key that a client's payload is XORed with (RFC 6455, section 5.3).
///
/// The key's next byte is the lowest, and the key rotates while bytes are masked. A payload can therefore be masked in
/// pieces of any size and alignment.
public struct WebSocketMask: Equatable, Sendable {
  private var key: UInt32

  /// Creates a mask. The first byte of the key in the frame must be the lowest byte of `key`.
  public init(littleEndian key: UInt32) { self.key = key }

  var littleEndian: UInt32 { key }

  /// Masks or unmasks the next bytes of the payload in place.
  public mutating func apply(to range: Range<Int>, of input: inout MutableRawSpan) {
    guard key != 0 else { return }
    var part = input._mutatingExtracting(range)
    let wide = UInt64(key) << 32 | UInt64(key)
    var at = 0
    while at <= part.byteCount &- 8 {
      part.store(word: part.bytes.word(at: at) ^ wide, at: at)
      at &+= 8
    }
    while at < part.byteCount {
      part.store(part.bytes.byte(at: at) ^ UInt8(truncatingIfNeeded: key), at: at)
      key = key >> 8 | key << 24
      at &+= 1
    }
  }
}
