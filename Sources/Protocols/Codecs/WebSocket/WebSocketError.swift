/// A protocol violation that ends the connection. The server sends a close frame with `code` and `reason`.
public enum WebSocketError: Error, Equatable, Sendable {
  case reservedBits
  case reservedOpcode
  case notMasked
  case masked
  case lengthNotMinimal
  case lengthOutOfRange
  case controlFrameTooLong
  case controlFrameFragmented
  case unexpectedContinuation
  case messageUnfinished
  case closePayloadTooShort
  case closeCodeNotAllowed
  case closeReasonNotUTF8
  case textNotUTF8
  case compressionInvalid
  case messageTooBig

  public var code: WebSocketCloseCode {
    switch self {
    case .closeReasonNotUTF8, .textNotUTF8, .compressionInvalid: return .invalidPayload
    case .messageTooBig: return .messageTooBig
    default: return .protocolError
    }
  }

  /// A short explanation that fits into a close frame.
  public var reason: StaticString {
    switch self {
    case .reservedBits: return "a reserved bit is set, but no extension for it was negotiated"
    case .reservedOpcode: return "the frame has a reserved opcode"
    case .notMasked: return "client frames must be masked"
    case .masked: return "server frames must not be masked"
    case .lengthNotMinimal: return "the payload length is not in its shortest form"
    case .lengthOutOfRange: return "the payload length must be below 2^63"
    case .controlFrameTooLong: return "a control frame has at most 125 bytes of payload"
    case .controlFrameFragmented: return "a control frame must not be fragmented"
    case .unexpectedContinuation: return "a continuation frame arrived outside a message"
    case .messageUnfinished: return "a new message began before the previous one ended"
    case .closePayloadTooShort: return "a close code has two bytes"
    case .closeCodeNotAllowed: return "this close code is not allowed in a frame"
    case .closeReasonNotUTF8: return "the close reason is not valid UTF-8"
    case .textNotUTF8: return "the text is not valid UTF-8"
    case .compressionInvalid: return "the compressed data is invalid"
    case .messageTooBig: return "the message exceeds the size limit"
    }
  }
}
