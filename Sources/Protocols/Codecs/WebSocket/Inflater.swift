import Core

/// Decompresses permessage-deflate messages (RFC 7692, section 7.2.2). One inflater serves all connections of a
/// event loop.
///
/// Sharing works because `client_no_context_takeover` is always negotiated: no message refers to an earlier one. If a
/// peer does so anyway, its data is invalid and the connection fails.
public final class Inflater {
  private let stream = ZlibStream()
  /// The last message.
  private(set) var output = ByteBuffer()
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

  public init() {}

  /// The memory that the last message's text uses.
  public var heldBytes: Int { output.capacity }

  /// The maximum size of `count` bytes on the wire if they cannot be compressed. The worst valid encoding uses nine
  /// bits for each byte, which is an eighth more.
  static func largestCompressedSize(of count: Int) -> Int { count + count / 4 + 64 }

  /// The two lengths of an empty stored block, which end every flush and are not sent.
  private static let endOfFlush = Bytes([0, 0, 0xff, 0xff])

  /// Decompresses one complete message into `output`.
  ///
  /// Stops when the output exceeds `limit`. With `isText`, it also stops at the first chunk that is not valid UTF-8.
  func inflate(_ message: RawSpan, limit: Int, isText: Bool) throws(WebSocketError) {
    stream.reset()
    blockCount = 0
    output.removeAll(keepingCapacity: output.capacity <= Inflater.retainedCapacity)
    // Strictly, an empty message is the byte 00. Some encoders send no byte at all, which means the same.
    guard !message.isEmpty else { return }
    var text = UTF8Validator()
    var hasEnded = false
    try inflateChunks(message, limit, isText, &text, &hasEnded)
    // If the last block was marked as final, there is no flush to complete.
    if !hasEnded {
      let length = output.count
      try inflateChunks(Inflater.endOfFlush.bytes, limit, isText, &text, &hasEnded)
      // In a truncated message, these four bytes can read as further symbols and the end of their block.
      guard stream.isBetweenBlocks, output.count == length else { throw .compressionInvalid }
    }
    if isText, !text.isComplete { throw .textNotUTF8 }
  }

  private func inflateChunks(
    _ bytes: RawSpan, _ limit: Int, _ isText: Bool, _ text: inout UTF8Validator, _ hasEnded: inout Bool
  ) throws(WebSocketError) {
    var offset = 0
    while true {
      if hasEnded { resumeAfterFinalBlock() }
      let start = output.count
      // One byte more than the limit, to detect a message that is too large.
      let capacity = min(Inflater.chunkSize, limit + 1 - start)
      let status = stream.run(bytes, &offset, into: &output, atMost: capacity)
      hasEnded = status == .ended
      guard status != .invalid else { throw .compressionInvalid }
      if isText, !text.consume(output.bytes.extracting(start...)) { throw .textNotUTF8 }
      guard output.count <= limit else { throw .messageTooBig }
      if stream.isBetweenBlocks { blockCount += 1 }
      guard blockCount <= Inflater.spareBlocks + output.count / Inflater.bytesPerBlock else {
        throw .compressionInvalid
      }
      // After a final block, zlib reports the end in a call of its own.
      let hasMore = stream.isBetweenBlocks ? stream.isInFinalBlock : !hasEnded && output.count == start + capacity
      if offset == bytes.byteCount, !hasMore { return }
    }
  }

  /// Prepares for more blocks after one that is marked as final (RFC 7692, section 7.2.3.4). They may refer to data
  /// before it.
  private func resumeAfterFinalBlock() {
    stream.reset()
    output.withBytes { stream.setDictionary($0.extracting(last: ZlibStream.largestWindow)) }
  }
}
