internal import CISAL
public import Core

/// Compresses messages for permessage-deflate (RFC 7692, section 7.2.1), and the parts of a gzip file. It has all calls of
/// this module into ISA-L.
///
/// Messages do not refer to earlier ones, because `server_no_context_takeover` is always negotiated. So each message is
/// compressed once for all connections, and nothing of one client's message can appear in another's.
@safe public final class Deflater {
  /// A reader needs a window of this size. A client that asks for a smaller one gets uncompressed messages.
  public static let windowBits = 15
  /// Send a larger message uncompressed. This size takes about 1 ms, and a message of 1 MiB can have 6 MiB as JSON.
  public static let largestMessage = 256 << 10
  /// The size of the end of every flush, which is not sent: the two lengths of an empty stored block.
  private static let tailSize = 4

  private let stream = UnsafeMutablePointer<isal_zstream>.allocate(capacity: 1)
  private let workspace = UnsafeMutablePointer<UInt8>.allocate(capacity: Int(tidings_isal_level_1_bytes))

  public init() {}

  deinit {
    unsafe stream.deallocate()
    unsafe workspace.deallocate()
  }

  /// Appends the compressed message, as the payload of a frame with the compressed bit set.
  public func compress(_ message: RawSpan, into buffer: inout ByteBuffer) {
    // This also clears the table of earlier matches.
    unsafe isal_deflate_init(stream)
    unsafe stream.pointee.level = 1
    unsafe stream.pointee.level_buf = workspace
    unsafe stream.pointee.level_buf_size = tidings_isal_level_1_bytes
    unsafe stream.pointee.flush = UInt16(FULL_FLUSH)
    // Enough for a message that does not shrink, so one call is the rule. ISA-L writes no more than it is given.
    let capacity = message.byteCount + message.byteCount / 64 + 512
    unsafe message.withUnsafeBytes { input in
      unsafe stream.pointee.next_in = UnsafeMutablePointer(
        mutating: input.baseAddress?.assumingMemoryBound(to: UInt8.self))
      unsafe stream.pointee.avail_in = UInt32(input.count)
      repeat {
        unsafe stream.pointee.next_out = buffer.reserve(capacity).assumingMemoryBound(to: UInt8.self)
        unsafe stream.pointee.avail_out = UInt32(capacity)
        let status = unsafe isal_deflate(stream)
        precondition(status == COMP_OK, "ISA-L failed to deflate: \(status)")
        buffer.advance(capacity - Int(unsafe stream.pointee.avail_out))
      } while unsafe stream.pointee.avail_in > 0 || stream.pointee.internal_state.state != ZSTATE_NEW_HDR
    }
    buffer.truncate(to: buffer.count - Self.tailSize)
  }

  /// The checksum of gzip.
  static func checksum(of bytes: RawSpan, continuing earlier: UInt32) -> UInt32 {
    unsafe bytes.withUnsafeBytes {
      unsafe crc32_gzip_refl(earlier, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), UInt64($0.count))
    }
  }
}
