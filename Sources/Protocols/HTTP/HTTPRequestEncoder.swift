public import Core

/// Encodes the request line and headers for clients. Use `HTTPFieldEncoder` for further headers.
public enum HTTPRequestEncoder {
  /// Appends the request line and `Host`. `target` must already be percent-encoded. Bytes that are not allowed in a
  /// request line are percent-encoded here.
  public static func start(_ method: HTTPMethod, target: RawSpan, host: RawSpan, into buffer: inout ByteBuffer) {
    guard let name = method.name else { preconditionFailure("HTTPMethod.other cannot be sent") }
    buffer.append(name)
    buffer.append(UInt8.space)
    for at in 0..<target.byteCount {
      let byte = target.byte(at: at)
      if CharacterClass.query.contains(byte) { buffer.append(byte) } else { PercentCoding.append(escaped: byte, into: &buffer) }
    }
    buffer.append(" HTTP/1.1\r\n")
    HTTPFieldEncoder.field("Host", bytes: host, into: &buffer)
  }

  public static func start(_ method: HTTPMethod, target: String, host: String, into buffer: inout ByteBuffer) {
    var target = target
    var host = host
    target.withUTF8 { target in
      host.withUTF8 { host in start(method, target: target.span.bytes, host: host.span.bytes, into: &buffer) }
    }
  }

  /// Appends a complete request with a body.
  public static func request(
    _ method: HTTPMethod, target: String, host: String, type: StaticString, body: RawSpan, into buffer: inout ByteBuffer
  ) {
    start(method, target: target, host: host, into: &buffer)
    HTTPFieldEncoder.field("Content-Type", type, into: &buffer)
    HTTPFieldEncoder.field("Content-Length", decimal: body.byteCount, into: &buffer)
    HTTPFieldEncoder.end(into: &buffer)
    buffer.append(body)
  }
}
