internal import CZlib
internal import Core

/// All calls of this module into zlib, which only decompresses. Clients choose that input, so it goes to the library
/// that has been attacked the longest.
///
/// zlib touches only the input and the output that `run` gives it, each with its true length, and neither stays in the
/// stream after the call.
@safe final class ZlibStream {
  enum Status { case ok, ended, invalid }

  // On the heap, because zlib stores the address.
  private let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)

  static let largestWindow = 1 << Int(MAX_WBITS)

  init() {
    unsafe stream.initialize(to: z_stream())
    let result = unsafe inflateInit2_(stream, -MAX_WBITS, zlibVersion(), Int32(MemoryLayout<z_stream>.size))
    precondition(result == Z_OK, "zlib could not initialize decompression: \(result)")
  }

  deinit {
    _ = unsafe inflateEnd(stream)
    unsafe stream.deallocate()
  }

  func reset() { _ = unsafe inflateReset(stream) }

  /// Whether the decompressed output ends at the end of a block.
  var isBetweenBlocks: Bool { unsafe stream.pointee.data_type & 128 != 0 }
  /// Whether the current block is marked as final.
  var isInFinalBlock: Bool { unsafe stream.pointee.data_type & 64 != 0 }

  /// Reads `input` from `offset`, advances `offset`, and appends at most `capacity` bytes. It stops at the end of
  /// each block.
  func run(_ input: RawSpan, _ offset: inout Int, into output: inout ByteBuffer, atMost capacity: Int) -> Status {
    let result = unsafe input.extracting(offset...).withUnsafeBytes { rest in
      unsafe stream.pointee.next_in = UnsafeMutablePointer(
        mutating: rest.baseAddress?.assumingMemoryBound(to: UInt8.self))
      unsafe stream.pointee.avail_in = UInt32(rest.count)
      unsafe stream.pointee.next_out = output.reserve(capacity).assumingMemoryBound(to: UInt8.self)
      unsafe stream.pointee.avail_out = UInt32(capacity)
      defer { unsafe (stream.pointee.next_in, stream.pointee.next_out) = (nil, nil) }
      return unsafe inflate(stream, Z_BLOCK)
    }
    offset = input.byteCount - Int(unsafe stream.pointee.avail_in)
    output.advance(capacity - Int(unsafe stream.pointee.avail_out))
    return result == Z_STREAM_END ? .ended : result == Z_OK || result == Z_BUF_ERROR ? .ok : .invalid
  }

  /// Sets the text that the next blocks may refer to. zlib copies it.
  func setDictionary(_ text: RawSpan) {
    _ = unsafe text.withUnsafeBytes {
      unsafe inflateSetDictionary(stream, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), UInt32($0.count))
    }
  }
}
