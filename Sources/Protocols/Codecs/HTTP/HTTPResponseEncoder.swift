public import Core

/// Encodes the status line and headers of responses, and the framing of chunked bodies. Use `HTTPFieldEncoder` for
/// other headers.
public enum HTTPResponseEncoder {
  /// The `Connection` header of a response.
  public enum Connection: Sendable {
    /// The connection stays open, which is the default in HTTP/1.1 and needs no header.
    case persistent
    /// The connection stays open, with a header for HTTP/1.0 clients.
    case keepAlive
    case close
    case upgrade
  }

  /// Appends the status line and optionally a `Date` header. The caller formats the date, and can cache it.
  public static func start(_ status: HTTPStatus, date: Bytes? = nil, into buffer: inout ByteBuffer) {
    buffer.append("HTTP/1.1 ")
    buffer.append(decimal: UInt64(status.rawValue))
    buffer.append(UInt8.space)
    buffer.append(status.reason)
    buffer.append("\r\n")
    guard let date else { return }
    buffer.append("Date: ")
    buffer.append(date)
    buffer.append("\r\n")
  }

  public static func connection(_ connection: Connection, into buffer: inout ByteBuffer) {
    switch connection {
    case .persistent: break
    case .keepAlive: buffer.append("Connection: keep-alive\r\n")
    case .close: buffer.append("Connection: close\r\n")
    case .upgrade: buffer.append("Connection: Upgrade\r\n")
    }
  }

  /// Returns the `Connection` header for the response to `head`. The connection stays open if the client allows it and
  /// `closing` is false.
  @inlinable @inline(__always) public static func connection(for head: HTTPRequestHead, closing: Bool = false)
    -> Connection
  {
    if closing || !head.keepAlive { return .close }
    return head.minorVersion == 0 ? .keepAlive : .persistent
  }

  public static func contentType(_ type: StaticString, into buffer: inout ByteBuffer) {
    HTTPFieldEncoder.field("Content-Type", type, into: &buffer)
  }

  public static func contentLength(_ count: Int, into buffer: inout ByteBuffer) {
    HTTPFieldEncoder.field("Content-Length", decimal: count, into: &buffer)
  }

  public static func chunkedEncoding(into buffer: inout ByteBuffer) {
    buffer.append("Transfer-Encoding: chunked\r\n")
  }

  /// Appends the empty line after the headers.
  @inlinable public static func end(into buffer: inout ByteBuffer) { HTTPFieldEncoder.end(into: &buffer) }

  /// Appends a complete response. For HEAD requests, set `includesBody` to false: `Content-Length` is still correct,
  /// but the body is omitted.
  public static func response(
    _ status: HTTPStatus, type: StaticString, body: RawSpan, connection: Connection, date: Bytes? = nil,
    includesBody: Bool = true, into buffer: inout ByteBuffer
  ) {
    start(status, date: date, into: &buffer)
    if status.hasNoBody {
      precondition(body.byteCount == 0, "a response with this status has no body")
    } else {
      contentType(type, into: &buffer)
      contentLength(body.byteCount, into: &buffer)
    }
    self.connection(connection, into: &buffer)
    end(into: &buffer)
    if includesBody { buffer.append(body) }
  }

  /// Appends `100 Continue`, which tells a waiting client to send its body.
  public static func continueResponse(into buffer: inout ByteBuffer) {
    buffer.append("HTTP/1.1 100 Continue\r\n\r\n")
  }
}
