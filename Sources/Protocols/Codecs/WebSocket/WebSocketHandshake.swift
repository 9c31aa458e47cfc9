public import Core

/// The reason why a request cannot be upgraded to WebSocket.
public enum WebSocketHandshakeError: Error, Equatable, Sendable {
  case upgradeMissing
  case connectionNotUpgrade
  case keyInvalid
  case versionUnsupported

  /// The HTTP status of the response. A response with 426 must have the headers `Sec-WebSocket-Version: 13` and
  /// `Upgrade: websocket`.
  public var status: Int {
    switch self {
    case .upgradeMissing, .versionUnsupported: return 426
    case .connectionNotUpgrade, .keyInvalid: return 400
    }
  }

  public var reason: StaticString {
    switch self {
    case .upgradeMissing: return "This URL is for WebSocket connections. Send the header Upgrade: websocket."
    case .connectionNotUpgrade: return "The header Connection must contain Upgrade."
    case .keyInvalid: return "The header Sec-WebSocket-Key must occur once and contain 16 bytes in Base64."
    case .versionUnsupported: return "The header Sec-WebSocket-Version must be 13."
    }
  }
}

/// The server's response to a valid handshake.
public struct WebSocketHandshakeResponse: Equatable, Sendable {
  /// The value of `Sec-WebSocket-Accept`.
  public var accept: Bytes
  /// The index of the selected subprotocol: the first in the client's list that the server supports. Nil if there is
  /// none.
  public var protocolIndex: Int?
  /// The compression parameters, or nil if messages are not compressed.
  public var compression: DeflateAgreement?
}

/// The server's part of the opening handshake (RFC 6455, section 4.2).
///
/// The caller must check that the request is a GET with HTTP/1.1 or later.
public struct WebSocketHandshake {
  private let protocols: [StaticString]
  private let allowsCompression: Bool
  private var hasUpgrade = false
  private var hasConnectionUpgrade = false
  private var hasVersion = false
  private var hasInvalidVersion = false
  private var accept: Bytes?
  private var hasInvalidKey = false
  private var protocolIndex: Int?
  private var compression: DeflateAgreement?

  /// Creates a handshake. `protocols` are the subprotocols that the server supports at this URL.
  public init(protocols: [StaticString] = [], allowsCompression: Bool = true) {
    self.protocols = protocols
    self.allowsCompression = allowsCompression
  }

  /// Adds a header field of the request. Call it for all fields in their order; unrelated fields are ignored.
  public mutating func addField(name: RawSpan, value: RawSpan) {
    let value = WebSocketHandshake.trimmed(value)
    switch name.byteCount {
    case 7 where equalsIgnoringCase(name, "upgrade"):
      hasUpgrade = hasUpgrade || WebSocketHandshake.containsToken(value, "websocket")
    case 10 where equalsIgnoringCase(name, "connection"):
      hasConnectionUpgrade = hasConnectionUpgrade || WebSocketHandshake.containsToken(value, "upgrade")
    case 17 where equalsIgnoringCase(name, "sec-websocket-key"):
      parseKey(value)
    case 21 where equalsIgnoringCase(name, "sec-websocket-version"):
      hasInvalidVersion = hasInvalidVersion || !value.isEqual(to: "13")
      hasVersion = true
    case 22 where equalsIgnoringCase(name, "sec-websocket-protocol"):
      parseProtocols(value)
    case 24 where equalsIgnoringCase(name, "sec-websocket-extensions"):
      if allowsCompression, compression == nil { compression = DeflateAgreement.accept(offers: value) }
    default:
      break
    }
  }

  /// Validates the handshake. Call it after all fields were added.
  public func makeResponse() throws(WebSocketHandshakeError) -> WebSocketHandshakeResponse {
    guard hasUpgrade else { throw .upgradeMissing }
    guard hasConnectionUpgrade else { throw .connectionNotUpgrade }
    guard hasVersion, !hasInvalidVersion else { throw .versionUnsupported }
    guard let accept, !hasInvalidKey else { throw .keyInvalid }
    return WebSocketHandshakeResponse(accept: accept, protocolIndex: protocolIndex, compression: compression)
  }

  /// Appends the response's header fields, each with its line break. The caller writes the status line before them and
  /// the empty line after them.
  public func append(fieldsOf acceptance: WebSocketHandshakeResponse, into buffer: inout ByteBuffer) {
    buffer.append("Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ")
    buffer.append(acceptance.accept)
    if let index = acceptance.protocolIndex {
      buffer.append("\r\nSec-WebSocket-Protocol: ")
      buffer.append(protocols[index])
    }
    if let compression = acceptance.compression {
      buffer.append("\r\nSec-WebSocket-Extensions: ")
      compression.append(into: &buffer)
    }
    buffer.append("\r\n")
  }

  /// Appends the value of `Sec-WebSocket-Accept` for `key`.
  public static func append(acceptOf key: RawSpan, into buffer: inout ByteBuffer) {
    var joined = ByteBuffer(capacity: 64)
    joined.append(key)
    joined.append("258EAFA5-E914-47DA-95CA-C5AB0DC85B11")
    Base64.append(encoded: SHA1.digest(of: joined.bytes).bytes, into: &buffer)
  }

  private static let keyLength = 24

  private mutating func parseKey(_ key: RawSpan) {
    var nonce = ByteBuffer()
    guard accept == nil, key.byteCount == WebSocketHandshake.keyLength else {
      hasInvalidKey = true
      return
    }
    guard Base64.append(decoded: key, into: &nonce), nonce.count == 16 else {
      hasInvalidKey = true
      return
    }
    var value = ByteBuffer(capacity: 28)
    WebSocketHandshake.append(acceptOf: key, into: &value)
    accept = value.freeze()
  }

  private mutating func parseProtocols(_ value: RawSpan) {
    var scanner = FieldScanner(value)
    while protocolIndex == nil, !scanner.isAtEnd {
      scanner.skipSpace()
      let name = scanner.token()
      scanner.skipSpace()
      if scanner.isAtEnd || scanner.isAtComma { protocolIndex = protocols.firstIndex { name.isEqual(to: $0) } }
      scanner.skipElement()
    }
  }

  private static func containsToken(_ value: RawSpan, _ word: StaticString) -> Bool {
    var scanner = FieldScanner(value)
    while !scanner.isAtEnd {
      scanner.skipSpace()
      let name = scanner.token()
      scanner.skipSpace()
      if equalsIgnoringCase(name, word), scanner.isAtEnd || scanner.isAtComma { return true }
      scanner.skipElement()
    }
    return false
  }

  @_lifetime(copy value)
  private static func trimmed(_ value: RawSpan) -> RawSpan {
    var lower = 0
    var upper = value.byteCount
    func isSpace(_ byte: UInt8) -> Bool { byte == UInt8(ascii: " ") || byte == UInt8(ascii: "\t") }
    while lower < upper, isSpace(value.byte(at: lower)) { lower += 1 }
    while upper > lower, isSpace(value.byte(at: upper - 1)) { upper -= 1 }
    return value.extracting(lower..<upper)
  }
}
