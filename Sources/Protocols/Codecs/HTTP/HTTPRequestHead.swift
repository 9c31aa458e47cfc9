import Core

/// The method, target and headers of a request, as offsets into the input in which they were found.
///
/// Each event loop has one value. The decoder fills it again for every request and reuses its memory.
public struct HTTPRequestHead: Sendable {
  public internal(set) var method: HTTPMethod = .get
  /// The path as sent, still percent-encoded. `*` for the asterisk form. Empty for `http://host`, which means `/`.
  public internal(set) var path: Range<Int> = 0..<0
  /// The part after `?`, or nil if there is none.
  public internal(set) var query: Range<Int>?
  public internal(set) var targetForm: TargetForm = .origin
  /// The requested host: from an absolute target, otherwise from `Host`. Only HTTP/1.0 requests can omit it.
  public internal(set) var authority: Range<Int>?
  /// 0 or 1. Higher minor versions are treated as 1.
  public internal(set) var minorVersion: UInt8 = 1
  public internal(set) var fields = HTTPFields()

  /// Whether the client allows the connection to stay open after the response.
  public internal(set) var keepAlive = true
  /// Whether the client waits for `100 Continue` before it sends the body.
  public internal(set) var expectsContinue = false
  public internal(set) var contentLength: Int?
  public internal(set) var isChunked = false
  /// Whether this is an HTTP/1.1 request with `Connection: upgrade` and `Upgrade: websocket`.
  public internal(set) var requestsWebSocket = false

  public enum TargetForm: Sendable { case origin, absolute, asterisk }

  public init() {}

  /// Whether the receiver must process the body as a stream, because it can have any size.
  public var isBodyDivided: Bool { fields.contains(.tidingsSplit) }
  /// Whether a body follows. A chunked body can be empty.
  public var hasBody: Bool { isChunked || (contentLength ?? 0) > 0 }

  /// The value of the first header line with this name.
  @inlinable @inline(__always) public func first(_ name: HTTPFieldName) -> Range<Int>? { fields.first(name) }

  mutating func reset() {
    query = nil
    targetForm = .origin
    authority = nil
    fields.removeAll()
    keepAlive = true
    expectsContinue = false
    contentLength = nil
    isChunked = false
    requestsWebSocket = false
  }
}
