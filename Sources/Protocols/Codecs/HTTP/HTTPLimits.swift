/// Limits for what a peer can send. Each limit has its own error and its own test.
public struct HTTPLimits: Equatable, Sendable {
  /// The maximum size of a body without its framing, in bytes. Larger bodies are rejected with 413.
  public var body: Int
  // Stored in small integers, because the decoder of every connection has a copy.
  private var headBytes: UInt32
  private var targetBytes: UInt32
  private var fieldCount: UInt16
  private var chunkLineBytes: UInt16
  private var chunkExtensionBytes: UInt16
  private var trailerBytes: UInt16

  /// Creates limits. The values of the last four parameters must not exceed 65,535.
  public init(
    head: Int = 16 << 10, target: Int = 8 << 10, body: Int = 1 << 20, fields: Int = 100,
    chunkLine: Int = 256, chunkExtensions: Int = 4 << 10, trailers: Int = 4 << 10
  ) {
    self.body = body
    headBytes = UInt32(head)
    fieldCount = UInt16(fields)
    targetBytes = UInt32(target)
    chunkLineBytes = UInt16(chunkLine)
    chunkExtensionBytes = UInt16(chunkExtensions)
    trailerBytes = UInt16(trailers)
  }

  /// The limits for requests to a server.
  public static let standard = HTTPLimits()
  /// The limits for responses to a client. Bodies are unlimited, because the client trusts the server that it connects
  /// to.
  public static let response = HTTPLimits(body: .max)

  /// The maximum size of the request line and headers in bytes, including the empty line. A larger head gets 431.
  public var head: Int { Int(headBytes) }
  /// The maximum number of header lines. A request with more gets 431.
  public var fields: Int { Int(fieldCount) }
  /// The maximum size of a request target in bytes. A longer target gets 414.
  public var target: Int { Int(targetBytes) }
  /// The maximum size of the line before a chunk in bytes, including extensions and the line break.
  public var chunkLine: Int { Int(chunkLineBytes) }
  /// The maximum size of all chunk extensions in a message, in bytes. Without it, tiny chunks with long extensions
  /// would waste CPU time.
  public var chunkExtensions: Int { Int(chunkExtensionBytes) }
  /// The maximum size of the trailer section in bytes, including its empty line. A larger section gets 431.
  public var trailers: Int { Int(trailerBytes) }

  /// The maximum length of a method name. Longer names are rejected with 501, because no registered method is that
  /// long.
  public static let methodLength = 32

  /// The maximum size of a request line: method, target, two spaces, `HTTP/1.1` and the line break.
  var requestLine: Int { HTTPLimits.methodLength + target + 12 }

  /// The maximum number of unconsumed bytes that a caller has to keep. The receive buffer must have at least this size.
  public var maximumPendingBytes: Int { max(head + 2, chunkLine + trailers + 2) + 1 }
}
