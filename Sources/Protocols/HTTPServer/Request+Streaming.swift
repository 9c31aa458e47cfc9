public import Core
public import EdgeKit
internal import HTTP

extension Request {
  /// HTTP/1.0 has no chunks. An endless body then ends when the connection closes.
  public var isChunked: Bool { session.head.minorVersion > 0 }

  /// Sends the head of an endless response. The connection is not reused afterwards. `fields` adds the type and further
  /// headers.
  public func beginStream(fields: (inout ByteBuffer) -> Void) {
    client.write { buffer in
      HTTPResponseEncoder.start(.ok, date: http.date(), into: &buffer)
      fields(&buffer)
      // Buffering proxies would delay the body.
      HTTPFieldEncoder.field("X-Accel-Buffering", "no", into: &buffer)
      if isChunked { HTTPResponseEncoder.chunkedEncoding(into: &buffer) }
      HTTPResponseEncoder.connection(.close, into: &buffer)
      HTTPResponseEncoder.end(into: &buffer)
    }
  }
}

extension ByteBuffer {
  @inline(__always) public mutating func append(asChunk isChunked: Bool, _ content: (inout ByteBuffer) -> Void) {
    let start = count
    content(&self)
    if isChunked { HTTPChunkEncoder.chunk(from: start, in: &self) }
  }
}

extension ClientCommands {
  /// Writes a part of an endless response to this client alone.
  public func write(asChunk isChunked: Bool, _ content: (inout ByteBuffer) -> Void) {
    write { $0.append(asChunk: isChunked, content) }
  }
}
