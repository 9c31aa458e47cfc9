internal import Core

/// What a connection received. Ranges refer to the input.
public enum WebSocketEvent {
  /// The receiver needs more input. Pass the bytes that it did not consume again: at most a frame header or a control
  /// frame.
  case needMore
  case message(WebSocketMessage)
  /// A ping. Reply with a pong that has the same payload.
  case ping(Range<Int>)
  case pong(Range<Int>)
  /// The peer closes the connection. Reply with a close frame.
  case close(WebSocketClose)
  /// The peer violated the protocol. Send a close frame with the error's code, and close the connection.
  case failed(WebSocketError)
  /// The connection has already closed or failed. The input is ignored.
  case finished
}

/// Returns complete messages of one connection. It combines a decoder and an assembler.
public struct WebSocketReceiver: ~Copyable {
  private var decoder: WebSocketDecoder
  private var assembler: MessageAssembler
  private var hasFailed = false

  public init(
    role: WebSocketRole, allowsCompression: Bool = false,
    maximumMessageSize: Int = WebSocketDecoder.defaultMaximumMessageSize
  ) {
    decoder = WebSocketDecoder(
      role: role, allowsCompression: allowsCompression, maximumMessageSize: maximumMessageSize)
    assembler = MessageAssembler(maximumMessageSize: maximumMessageSize)
  }

  /// The memory that an incomplete message uses.
  public var heldBytes: Int { assembler.heldBytes }

  /// Whether a new receiver could continue in place of this one.
  public var isBetweenMessages: Bool { !hasFailed && decoder.isBetweenMessages }

  /// Sets the maximum size of the next message. It has no effect within a message.
  public mutating func limitNextMessage(to size: Int) {
    guard isBetweenMessages else { return }
    decoder.maximumMessageSize = size
    assembler.maximumMessageSize = size
  }

  /// Lends the bytes of the message that `next` has just returned for `input`.
  @inline(__always)
  public func read<Result>(_ message: WebSocketMessage, in input: RawSpan, _ body: (RawSpan) -> Result) -> Result {
    assembler.read(message, in: input, body)
  }

  /// Decodes input from `offset` and advances `offset` past the consumed bytes.
  ///
  /// `inflater` is required if compression is allowed. All connections of a thread can share one.
  public mutating func next(
    _ input: inout MutableRawSpan, _ offset: inout Int, inflater: Inflater? = nil
  ) -> WebSocketEvent {
    assembler.release()
    while true {
      guard !hasFailed else {
        offset = input.byteCount
        return .finished
      }
      switch decoder.next(&input, &offset) {
      case .needMore: return .needMore
      case .ping(let range): return .ping(range)
      case .pong(let range): return .pong(range)
      case .close(let close): return .close(close)
      case .failed(let failure): return .failed(failure)
      case .finished: return .finished
      case .data(let piece):
        do throws(WebSocketError) {
          if let message = try assembler.add(piece, of: input.bytes, inflater: inflater) { return .message(message) }
        } catch {
          hasFailed = true
          offset = input.byteCount
          return .failed(error)
        }
      }
    }
  }
}
