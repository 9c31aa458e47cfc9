import Core

/// The result of decoding some input. Ranges refer to the input.
public enum WebSocketStep: Equatable, Sendable {
  /// The decoder needs more input. Pass the bytes that it did not consume again: at most a frame header or a control
  /// frame.
  case needMore
  /// Part of a message.
  case data(WebSocketPiece)
  /// A ping. Reply with a pong that has the same payload.
  case ping(Range<Int>)
  case pong(Range<Int>)
  /// The peer closes the connection. The decoder ignores everything after this.
  case close(WebSocketClose)
  /// The peer violated the protocol. The decoder ignores everything after this.
  case failed(WebSocketError)
  /// The connection has already closed or failed. The input is ignored.
  case finished
}

/// Decodes the frames of one connection (RFC 6455, section 5).
///
/// Payloads are unmasked in the input and returned as they arrive, so the caller keeps at most 130 bytes between reads.
/// Uncompressed text is validated here: invalid UTF-8 fails immediately, even within a frame.
public struct WebSocketDecoder: Sendable {
  /// The default limit for the size of a message, in bytes.
  public static let defaultMaximumMessageSize = 1 << 20

  /// The largest limit that can be configured.
  public static let largestMaximumMessageSize = 1 << 30

  private enum Phase { case header, payload, finished }

  private let expectsMask: Bool
  private let allowsCompression: Bool
  var maximumMessageSize: Int
  private var phase = Phase.header
  // The current message. Control frames can arrive between its fragments.
  private var message: WebSocketMessageKind?
  private var isCompressed = false
  private var messageSize = 0
  private var text = UTF8Validator()
  // The current frame.
  private var isFinalFrame = false
  private var remaining = 0
  private var mask = WebSocketMask(littleEndian: 0)

  /// Creates a decoder. `maximumMessageSize` is the limit after decompression. For compressed messages, the limit on
  /// the wire is the size to which such a message can grow.
  public init(
    role: WebSocketRole, allowsCompression: Bool = false,
    maximumMessageSize: Int = WebSocketDecoder.defaultMaximumMessageSize
  ) {
    precondition(maximumMessageSize <= WebSocketDecoder.largestMaximumMessageSize, "maximumMessageSize is too large")
    expectsMask = role == .server
    self.allowsCompression = allowsCompression
    self.maximumMessageSize = maximumMessageSize
  }

  var isBetweenMessages: Bool { phase == .header && message == nil }

  /// Decodes input from `offset` and advances `offset` past the consumed bytes. The decoder does not need them again.
  public mutating func next(_ input: inout MutableRawSpan, _ offset: inout Int) -> WebSocketStep {
    do {
      return try decode(&input, &offset)
    } catch {
      phase = .finished
      offset = input.byteCount
      return .failed(error)
    }
  }

  private mutating func decode(
    _ input: inout MutableRawSpan, _ offset: inout Int
  ) throws(WebSocketError) -> WebSocketStep {
    while true {
      switch phase {
      case .header:
        guard let header = try readHeader(input.bytes.extracting(offset..<input.byteCount)) else { return .needMore }
        if header.opcode.isControl {
          let end = offset + header.size + header.length
          guard end <= input.byteCount else { return .needMore }
          let payload = offset + header.size..<end
          offset = end
          return try decodeControlFrame(header, payload, &input)
        }
        try beginPayload(header)
        offset += header.size
      case .payload:
        let range = offset..<offset + min(remaining, input.byteCount - offset)
        guard !range.isEmpty || remaining == 0 else { return .needMore }
        offset = range.upperBound
        if let piece = try decodePayload(range, &input) { return .data(piece) }
      case .finished:
        offset = input.byteCount
        return .finished
      }
    }
  }

  private struct Header {
    var opcode: WebSocketOpcode
    var isFinal: Bool
    var isCompressed: Bool
    var length: Int
    var mask: WebSocketMask
    var size: Int
  }

  /// Reads a frame header. Returns nil if it is incomplete. Each error is thrown at the first byte that proves it.
  private func readHeader(_ bytes: RawSpan) throws(WebSocketError) -> Header? {
    guard bytes.byteCount >= 1 else { return nil }
    let first = bytes.byte(at: 0)
    let isFinal = first & FrameLayout.finalBit != 0
    let isCompressed = first & FrameLayout.compressedBit != 0
    guard first & FrameLayout.otherReservedBits == 0 else { throw .reservedBits }
    guard let opcode = WebSocketOpcode(rawValue: first & FrameLayout.opcodeBits) else { throw .reservedOpcode }
    let startsMessage = opcode == .text || opcode == .binary
    guard !isCompressed || (allowsCompression && startsMessage) else { throw .reservedBits }
    guard isFinal || !opcode.isControl else { throw .controlFrameFragmented }
    guard opcode != .continuation || message != nil else { throw .unexpectedContinuation }
    guard !startsMessage || message == nil else { throw .messageUnfinished }

    guard bytes.byteCount >= 2 else { return nil }
    let second = bytes.byte(at: 1)
    guard (second & FrameLayout.maskBit != 0) == expectsMask else { throw expectsMask ? .notMasked : .masked }
    var length = Int(second & FrameLayout.lengthBits)
    var size = 2
    guard !opcode.isControl || length <= FrameLayout.largestControlPayload else { throw .controlFrameTooLong }
    if length == FrameLayout.twoByteLength {
      guard bytes.byteCount >= 4 else { return nil }
      length = Int(bytes.bigEndian(UInt16.self, at: 2))
      guard length >= FrameLayout.twoByteLength else { throw .lengthNotMinimal }
      size = 4
    } else if length == FrameLayout.eightByteLength {
      guard bytes.byteCount >= 10 else { return nil }
      let long = bytes.bigEndian(UInt64.self, at: 2)
      guard long >> 63 == 0 else { throw .lengthOutOfRange }
      guard long > UInt64(UInt16.max) else { throw .lengthNotMinimal }
      length = Int(long)
      size = 10
    }
    // Checked before the mask arrives, to reject a message that is too large as early as possible.
    if !opcode.isControl { try checkSize(length, startsMessage: startsMessage, isCompressed: isCompressed) }
    var key: UInt32 = 0
    if expectsMask {
      guard bytes.byteCount >= size + 4 else { return nil }
      key = bytes.littleEndian(UInt32.self, at: size)
      size += 4
    }
    return Header(
      opcode: opcode, isFinal: isFinal, isCompressed: isCompressed, length: length,
      mask: WebSocketMask(littleEndian: key), size: size)
  }

  private func checkSize(_ length: Int, startsMessage: Bool, isCompressed: Bool) throws(WebSocketError) {
    let soFar = startsMessage ? 0 : messageSize
    let compressed = startsMessage ? isCompressed : self.isCompressed
    let limit = compressed ? Inflater.largestCompressedSize(of: maximumMessageSize) : maximumMessageSize
    guard length <= limit - soFar else { throw .messageTooBig }
  }

  private mutating func beginPayload(_ header: Header) throws(WebSocketError) {
    if header.opcode != .continuation {
      message = header.opcode == .text ? .text : .binary
      isCompressed = header.isCompressed
      messageSize = 0
      text = UTF8Validator()
    }
    messageSize += header.length
    isFinalFrame = header.isFinal
    remaining = header.length
    mask = header.mask
    phase = .payload
  }

  /// Unmasks and validates the next bytes of a payload. Returns nil for an empty frame that does not end a message.
  private mutating func decodePayload(
    _ range: Range<Int>, _ input: inout MutableRawSpan
  ) throws(WebSocketError) -> WebSocketPiece? {
    guard let kind = message else { preconditionFailure("a payload belongs to a message") }
    mask.apply(to: range, of: &input)
    let isPlainText = kind == .text && !isCompressed
    if isPlainText, !text.consume(input.bytes.extracting(range)) { throw .textNotUTF8 }
    remaining -= range.count
    guard remaining == 0 else {
      return WebSocketPiece(kind: kind, range: range, isCompressed: isCompressed, isLast: false)
    }
    phase = .header
    guard isFinalFrame || !range.isEmpty else { return nil }
    if isFinalFrame {
      if isPlainText, !text.isComplete { throw .textNotUTF8 }
      message = nil
    }
    return WebSocketPiece(kind: kind, range: range, isCompressed: isCompressed, isLast: isFinalFrame)
  }

  private mutating func decodeControlFrame(
    _ header: Header, _ range: Range<Int>, _ input: inout MutableRawSpan
  ) throws(WebSocketError) -> WebSocketStep {
    var mask = header.mask
    mask.apply(to: range, of: &input)
    switch header.opcode {
    case .ping: return .ping(range)
    case .pong: return .pong(range)
    default: break
    }
    let payload = input.bytes.extracting(range)
    guard !payload.isEmpty else {
      phase = .finished
      return .close(WebSocketClose(code: nil, reason: range))
    }
    guard payload.byteCount >= 2 else { throw .closePayloadTooShort }
    let code = WebSocketCloseCode(rawValue: payload.bigEndian(UInt16.self, at: 0))
    guard code.mayBeSent else { throw .closeCodeNotAllowed }
    guard UTF8Validator.isValid(payload.extracting(2...)) else { throw .closeReasonNotUTF8 }
    phase = .finished
    return .close(WebSocketClose(code: code, reason: range.lowerBound + 2..<range.upperBound))
  }
}
