public import Core

/// Compresses messages for permessage-deflate (RFC 7692, section 7.2.1).
///
/// Messages do not refer to earlier ones, because `server_no_context_takeover` is always negotiated. Each message is
/// compressed once, and the same bytes are sent to every connection with the same window.
public final class Deflater {
  private let stream: ZlibStream
  public let windowBits: Int

  /// zlib does not support a window of 8 bits without a header. It uses 9 bits instead, which the peer could not
  /// decompress.
  public static let windowBitsAllowed = 9...15
  /// A fast level, because compression runs on the event loop's thread and delays all of its connections.
  public static let defaultLevel = 3
  /// Send a larger message uncompressed. This size takes about 10 ms, and a message of 1 MiB can have 6 MiB as JSON.
  public static let largestMessage = 256 << 10

  public init(windowBits: Int = 15, level: Int = Deflater.defaultLevel) {
    precondition(Deflater.windowBitsAllowed.contains(windowBits), "zlib supports windows of 9 to 15 bits")
    self.windowBits = windowBits
    stream = ZlibStream(compressingWithWindowBits: windowBits, level: level)
  }

  /// The size of the end of every flush, which is not sent: the two lengths of an empty stored block.
  private static let tailSize = 4

  /// Appends the compressed message, as the payload of a frame with the compressed bit set.
  public func compress(_ message: RawSpan, into buffer: inout ByteBuffer) {
    stream.reset()
    var offset = 0
    // Almost always enough for the complete message and its flush in one call.
    var capacity = stream.compressedBound(of: message.byteCount) + 16
    while true {
      let end = buffer.count + capacity
      let status = stream.run(message, &offset, into: &buffer, atMost: capacity)
      precondition(status == .ok, "zlib failed to deflate")
      if buffer.count < end { break }
      capacity = 256
    }
    buffer.truncate(to: buffer.count - Deflater.tailSize)
  }
}
