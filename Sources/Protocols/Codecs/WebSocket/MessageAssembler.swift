import Core

/// A complete message. `WebSocketReceiver.read` lends its bytes, until the receiver's next call of `next`.
public struct WebSocketMessage {
  enum Place {
    case input(Range<Int>)
    case assembler
    case inflater(Inflater)
  }

  public let kind: WebSocketMessageKind
  let place: Place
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
    _ piece: WebSocketPiece, of input: RawSpan, inflater: Inflater?
  ) throws(WebSocketError) -> WebSocketMessage? {
    if isDelivered { release() }
    let bytes = input.extracting(piece.range)
    guard piece.isLast, buffer.isEmpty else {
      // The decoder has already rejected larger messages.
      precondition(bytes.byteCount <= Inflater.largestCompressedSize(of: maximumMessageSize) - buffer.count)
      buffer.append(bytes)
      guard piece.isLast else { return nil }
      isDelivered = true
      return try finish(piece, buffer.bytes, at: .assembler, inflater)
    }
    return try finish(piece, bytes, at: .input(piece.range), inflater)
  }

  @inline(__always) func read<Result>(_ message: WebSocketMessage, in input: RawSpan, _ body: (RawSpan) -> Result)
    -> Result
  {
    switch message.place {
    case .input(let range): body(input.extracting(range))
    case .assembler: body(buffer.bytes)
    case .inflater(let inflater): body(inflater.output.bytes)
    }
  }

  /// Releases the memory of a message that the caller has processed.
  public mutating func release() {
    guard isDelivered else { return }
    buffer.removeAll(keepingCapacity: false)
    isDelivered = false
  }

  private func finish(
    _ piece: WebSocketPiece, _ bytes: RawSpan, at place: WebSocketMessage.Place, _ inflater: Inflater?
  ) throws(WebSocketError) -> WebSocketMessage {
    guard piece.isCompressed else { return WebSocketMessage(kind: piece.kind, place: place) }
    guard let inflater else { preconditionFailure("pass an inflater if compression is allowed") }
    try inflater.inflate(bytes, limit: maximumMessageSize, isText: piece.kind == .text)
    return WebSocketMessage(kind: piece.kind, place: .inflater(inflater))
  }
}
