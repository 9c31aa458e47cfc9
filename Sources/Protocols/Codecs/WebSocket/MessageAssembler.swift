import Core

/// A complete message. The bytes are valid until the next call of the assembler.
public struct WebSocketMessage {
  public var kind: WebSocketMessageKind
  public var bytes: UnsafeRawBufferPointer
}

/// Joins the pieces of a message and decompresses it.
///
/// A message that arrives in one piece is not copied. Memory is used only while a message is incomplete, and at most
/// `maximumMessageSize` plus the overhead of compression.
public struct MessageAssembler: ~Copyable {
  var maximumMessageSize: Int
  private var buffer = ByteBuffer()
  private var isDelivered = false

  public init(maximumMessageSize: Int = WebSocketDecoder.defaultMaximumMessageSize) {
    self.maximumMessageSize = maximumMessageSize
  }

  /// The memory that an incomplete message uses.
  public var heldBytes: Int { buffer.capacity }

  /// Adds the next piece, whose range refers to `input`. Returns the message if it is complete.
  public mutating func add(
    _ piece: WebSocketPiece, of input: UnsafeMutableRawBufferPointer, inflater: Inflater?
  ) throws(WebSocketError) -> WebSocketMessage? {
    if isDelivered { release() }
    let bytes = UnsafeRawBufferPointer(rebasing: input[piece.range])
    guard piece.isLast, buffer.isEmpty else {
      // The decoder has already rejected larger messages.
      precondition(bytes.count <= Inflater.largestCompressedSize(of: maximumMessageSize) - buffer.count)
      buffer.append(bytes)
      guard piece.isLast else { return nil }
      isDelivered = true
      return try finish(piece, UnsafeRawBufferPointer(start: buffer.readPointer, count: buffer.count), inflater)
    }
    return try finish(piece, bytes, inflater)
  }

  /// Releases the memory of a message that the caller has processed.
  public mutating func release() {
    guard isDelivered else { return }
    buffer.removeAll(keepingCapacity: false)
    isDelivered = false
  }

  private func finish(
    _ piece: WebSocketPiece, _ bytes: UnsafeRawBufferPointer, _ inflater: Inflater?
  ) throws(WebSocketError) -> WebSocketMessage {
    guard piece.isCompressed else { return WebSocketMessage(kind: piece.kind, bytes: bytes) }
    guard let inflater else { preconditionFailure("pass an inflater if compression is allowed") }
    let plain = try inflater.inflate(bytes, limit: maximumMessageSize, isText: piece.kind == .text)
    return WebSocketMessage(kind: piece.kind, bytes: plain)
  }
}
