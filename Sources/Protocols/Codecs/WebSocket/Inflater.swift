import CZlib
import Core

/// Decompresses permessage-deflate messages (RFC 7692, section 7.2.2). One inflater serves all connections of a
/// reactor.
///
/// Sharing works because `client_no_context_takeover` is always negotiated: no message refers to an earlier one. If a
/// peer does so anyway, its data is invalid and the connection fails.
public final class Inflater {
  // On the heap, because zlib stores the address.
  private let stream: UnsafeMutablePointer<z_stream>
  private var output = ByteBuffer()
  /// The blocks of the current message so far.
  private var blockCount = 0

  /// How many bytes are decompressed before the text and the limit are checked again.
  private static let chunkSize = 16 << 10
  /// If a message needed more memory than this, the memory is released when the next message arrives.
  private static let retainedCapacity = 1 << 20
  /// A block can be two bytes, and cost microseconds for its tables or its dictionary. So a message may have only some
  /// blocks for the flushes of its fragments, and as many as zlib makes when it has the least memory.
  private static let spareBlocks = 1024
  private static let bytesPerBlock = 128

  public init() {
    stream = .allocate(capacity: 1)
    stream.initialize(to: z_stream())
    let result = inflateInit2_(stream, -MAX_WBITS, zlibVersion(), Int32(MemoryLayout<z_stream>.size))
    precondition(result == Z_OK, "zlib could not initialize decompression: \(result)")
  }

  deinit {
    inflateEnd(stream)
    stream.deallocate()
  }

  /// The memory that the last message's text uses.
  public var heldBytes: Int { output.capacity }

  /// The maximum size of `count` bytes on the wire if they cannot be compressed. The worst valid encoding uses nine
  /// bits for each byte, which is an eighth more.
  static func largestCompressedSize(of count: Int) -> Int { count + count / 4 + 64 }

  /// Decompresses one complete message. The result is valid until the next call.
  ///
  /// Stops when the output exceeds `limit`. With `isText`, it also stops at the first chunk that is not valid UTF-8.
  public func inflate(
    _ message: UnsafeRawBufferPointer, limit: Int, isText: Bool
  ) throws(WebSocketError) -> UnsafeRawBufferPointer {
    inflateReset(stream)
    blockCount = 0
    // Strictly, an empty message is the byte 00. Some encoders send no byte at all, which means the same.
    guard !message.isEmpty else { return message }
    output.removeAll(keepingCapacity: output.capacity <= Inflater.retainedCapacity)
    var text = UTF8Validator()
    var hasEnded = false
    try inflateChunks(message, limit, isText, &text, &hasEnded)
    // If the last block was marked as final, there is no flush to complete.
    if !hasEnded {
      var flush: UInt32 = UInt32(0xffff_0000).littleEndian
      try withUnsafeBytes(of: &flush) { bytes throws(WebSocketError) in
        try inflateChunks(bytes, limit, isText, &text, &hasEnded)
      }
      guard stream.pointee.data_type & Inflater.betweenBlocks != 0 else { throw .compressionInvalid }
    }
    if isText, !text.isComplete { throw .textNotUTF8 }
    return UnsafeRawBufferPointer(start: output.readPointer, count: output.count)
  }

  /// The bit in `data_type` with which zlib reports that the output ends at the end of a block.
  private static let betweenBlocks: Int32 = 128
  /// The bit that says that this block is marked as final.
  private static let finalBlock: Int32 = 64

  private func inflateChunks(
    _ bytes: UnsafeRawBufferPointer, _ limit: Int, _ isText: Bool, _ text: inout UTF8Validator, _ hasEnded: inout Bool
  ) throws(WebSocketError) {
    guard let start = bytes.baseAddress, bytes.count > 0 else { return }
    stream.pointee.next_in = UnsafeMutablePointer(mutating: start.assumingMemoryBound(to: UInt8.self))
    stream.pointee.avail_in = UInt32(bytes.count)
    while true {
      if hasEnded { resumeAfterFinalBlock() }
      // One byte more than the limit, to detect a message that is too large.
      let capacity = min(Inflater.chunkSize, limit + 1 - output.count)
      let chunk = output.reserve(capacity)
      stream.pointee.next_out = chunk.assumingMemoryBound(to: UInt8.self)
      stream.pointee.avail_out = UInt32(capacity)
      let result = CZlib.inflate(stream, Z_BLOCK)
      let produced = capacity - Int(stream.pointee.avail_out)
      output.advance(produced)
      hasEnded = result == Z_STREAM_END
      guard result == Z_OK || result == Z_STREAM_END || result == Z_BUF_ERROR else { throw .compressionInvalid }
      if isText, !text.consume(UnsafeRawBufferPointer(start: chunk, count: produced)) { throw .textNotUTF8 }
      guard output.count <= limit else { throw .messageTooBig }
      let isBetweenBlocks = stream.pointee.data_type & Inflater.betweenBlocks != 0
      if isBetweenBlocks { blockCount += 1 }
      guard blockCount <= Inflater.spareBlocks + output.count / Inflater.bytesPerBlock else {
        throw .compressionInvalid
      }
      // After a final block, zlib reports the end in a call of its own.
      let hasMore =
        isBetweenBlocks
        ? stream.pointee.data_type & Inflater.finalBlock != 0 : !hasEnded && stream.pointee.avail_out == 0
      if stream.pointee.avail_in == 0, !hasMore { return }
    }
  }

  /// Prepares for more blocks after one that is marked as final (RFC 7692, section 7.2.3.4). They may refer to data
  /// before it.
  private func resumeAfterFinalBlock() {
    inflateReset(stream)
    let window = min(output.count, 1 << Int(MAX_WBITS))
    let start = output.readPointer + (output.count - window)
    inflateSetDictionary(stream, start.assumingMemoryBound(to: UInt8.self), UInt32(window))
  }
}
