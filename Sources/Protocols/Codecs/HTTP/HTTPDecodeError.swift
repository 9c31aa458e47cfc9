/// A protocol error of the peer. Respond with `status` and close the connection, because it is unknown where the next
/// message begins.
public enum HTTPDecodeError: UInt8, Error, CaseIterable, Sendable {
  // Line breaks and control characters
  case bareCarriageReturn
  case bareLineFeed
  case controlCharacter
  // Start line
  case malformedStartLine
  case methodTooLong
  case connectMethod
  case malformedTarget
  case targetCharacter
  case targetTooLong
  case malformedVersion
  case versionNotSupported
  // Headers
  case headTooLarge
  case tooManyFields
  case foldedHeader
  case emptyFieldName
  case malformedFieldName
  case spaceBeforeColon
  case missingColon
  case missingHost
  case repeatedHost
  case malformedHost
  case unknownExpectation
  // Framing
  case malformedContentLength
  case repeatedContentLength
  case conflictingLengths
  case malformedTransferEncoding
  case chunkedNotLast
  case transferEncodingInOldVersion
  case unknownTransferEncoding
  // Body
  case bodyTooLarge
  case malformedChunkSize
  case malformedChunkExtension
  case chunkLineTooLong
  case tooManyChunkExtensions
  case unterminatedChunk
  case trailersTooLarge
  /// The peer closed the connection before the message was complete.
  case truncated

  /// The status of the response to send before closing.
  public var status: HTTPStatus {
    switch self {
    case .targetTooLong: .targetTooLong
    case .headTooLarge, .tooManyFields, .trailersTooLarge: .headTooLarge
    case .bodyTooLarge: .contentTooLarge
    case .unknownExpectation: .expectationFailed
    case .methodTooLong, .connectMethod, .unknownTransferEncoding: .notImplemented
    case .versionNotSupported: .versionNotSupported
    default: .badRequest
    }
  }

  /// An explanation for the person who reads the response.
  public var explanation: StaticString {
    switch self {
    case .bareCarriageReturn: "A line contains CR without LF. Lines must end with CR LF."
    case .bareLineFeed: "A line ends with LF only. Lines must end with CR LF."
    case .controlCharacter: "The first line or a header contains a control character."
    case .malformedStartLine:
      "The first line is malformed. A request begins with a method, a target and a version, separated by single spaces."
    case .methodTooLong: "The method is longer than 32 characters."
    case .connectMethod: "CONNECT is not supported, because this server is not a proxy."
    case .malformedTarget: "The request target must be a path or a complete http or https URL."
    case .targetCharacter: "The request target contains a character that must be percent-encoded."
    case .targetTooLong: "The request target is too long."
    case .malformedVersion: "The protocol version is malformed. Use HTTP/1.1."
    case .versionNotSupported: "Only HTTP/1.0 and HTTP/1.1 are supported."
    case .headTooLarge: "The headers are too large."
    case .tooManyFields: "There are too many headers."
    case .foldedHeader: "A header line begins with whitespace. Write each header on one line."
    case .emptyFieldName: "A header has no name."
    case .malformedFieldName: "A header name contains an invalid character."
    case .spaceBeforeColon: "A header has whitespace between its name and the colon."
    case .missingColon: "A header line has no colon."
    case .missingHost: "The header Host is missing."
    case .repeatedHost: "The header Host occurs more than once."
    case .malformedHost: "The header Host must be a name or address with an optional port."
    case .unknownExpectation: "The header Expect supports only 100-continue."
    case .malformedContentLength: "The header Content-Length must be a decimal number."
    case .repeatedContentLength: "The header Content-Length must occur once and have a single value."
    case .conflictingLengths: "Use either Content-Length or Transfer-Encoding, not both."
    case .malformedTransferEncoding: "The header Transfer-Encoding is malformed."
    case .chunkedNotLast: "In Transfer-Encoding, chunked must occur once, as the last coding."
    case .transferEncodingInOldVersion: "HTTP/1.0 does not support Transfer-Encoding."
    case .unknownTransferEncoding: "The only supported transfer coding is chunked."
    case .bodyTooLarge: "The body is too large."
    case .malformedChunkSize: "A chunk size must be a hexadecimal number."
    case .malformedChunkExtension: "A chunk extension is malformed."
    case .chunkLineTooLong: "The line before a chunk is too long."
    case .tooManyChunkExtensions: "The chunk extensions of this message are too large."
    case .unterminatedChunk: "The data of a chunk does not match its size."
    case .trailersTooLarge: "The trailers are too large."
    case .truncated: "The connection closed before the message was complete."
    }
  }
}

/// The result of decoding some input. Ranges are offsets into the input of that call.
public enum HTTPDecodeStep: Equatable, Sendable {
  /// The decoder needs more input. Pass the same bytes again, followed by new ones.
  case needMore
  /// The headers are complete and stored in `head`. Its ranges refer to the input of this call.
  case head(consumed: Int)
  /// Part of the body. `consumed` includes the framing before it.
  case body(Range<Int>, consumed: Int)
  /// The message is complete. The decoder is ready for the next one.
  case end(consumed: Int)
  /// The peer violated the protocol. Send the error's status and close the connection. All later calls return the same
  /// error.
  case failure(HTTPDecodeError)
}
