import CZlib
public import Core

/// Compresses messages for permessage-deflate (RFC 7692, section 7.2.1).
///
/// Messages do not refer to earlier ones, because `server_no_context_takeover` is always negotiated. Each message is
/// compressed once, and the same bytes are sent to every connection with the same window.
public final class Deflater {
  // On the heap, because zlib stores the address.
  private let stream: UnsafeMutablePointer<z_stream>
  public let windowBits: Int

  /// zlib does not support a window of 8 bits without a header. It uses 9 bits instead, which the peer could not
  /// decompress.
  public static let windowBitsAllowed = 9...15
  /// A fast level, because compression runs on the reactor's thread and delays all of its connections.
  public static let defaultLevel = 3
  /// Send a larger message uncompressed. This size takes about 10 ms, and a message of 1 MiB can have 6 MiB as JSON.
  public static let largestMessage = 256 << 10

  public init(windowBits: Int = 15, level: Int = Deflater.defaultLevel) {
    precondition(Deflater.windowBitsAllowed.contains(windowBits), "zlib supports windows of 9 to 15 bits")
    self.windowBits = windowBits
    stream = .allocate(capacity: 1)
    stream.initialize(to: z_stream())
    let result = deflateInit2_(
      stream, Int32(level), Z_DEFLATED, Int32(-windowBits), Deflater.memoryLevel, Z_DEFAULT_STRATEGY, zlibVersion(),
      Int32(MemoryLayout<z_stream>.size))
    precondition(result == Z_OK, "zlib could not initialize compression: \(result)")
  }

  deinit {
    deflateEnd(stream)
    stream.deallocate()
  }

  private static let memoryLevel: Int32 = 8
  /// The size of the end of every flush, which is not sent: the two lengths of an empty stored block.
  private static let tailSize = 4

  /// Appends the compressed message, as the payload of a frame with the compressed bit set.
  public func compress(_ message: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    deflateReset(stream)
    stream.pointee.next_in = message.baseAddress.map {
      UnsafeMutablePointer(mutating: $0.assumingMemoryBound(to: UInt8.self))
    }
    stream.pointee.avail_in = UInt32(message.count)
    // Almost always enough for the complete message and its flush in one call.
    var capacity = Int(deflateBound(stream, UInt(message.count))) + 16
    repeat {
      stream.pointee.next_out = buffer.reserve(capacity).assumingMemoryBound(to: UInt8.self)
      stream.pointee.avail_out = UInt32(capacity)
      let result = deflate(stream, Z_SYNC_FLUSH)
      precondition(result == Z_OK || result == Z_BUF_ERROR, "zlib failed to deflate: \(result)")
      buffer.advance(capacity - Int(stream.pointee.avail_out))
      capacity = 256
    } while stream.pointee.avail_out == 0
    buffer.truncate(to: buffer.count - Deflater.tailSize)
  }
}
