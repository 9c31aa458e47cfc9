internal import Core
internal import HTTP

extension EventFormat {
  /// Whether the stream is a chunked HTTP/1.1 body. Each message is then one chunk.
  var isChunked: Bool { self == .sse || self == .sseJSON || self == .ndjson }

  /// The corresponding format for HTTP/1.0 clients.
  var untilClose: EventFormat {
    switch self {
    case .sse: .sseUntilClose
    case .sseJSON: .sseJSONUntilClose
    case .ndjson: .ndjsonUntilClose
    default: self
    }
  }
}

extension ByteBuffer {
  @inline(__always) mutating func append(asChunk isChunked: Bool, _ content: (inout ByteBuffer) -> Void) {
    let start = count
    content(&self)
    if isChunked { HTTPChunkEncoder.chunk(from: start, in: &self) }
  }
}

extension Connection {
  /// Writes a part of an endless response to this connection alone.
  func write(as format: EventFormat, _ content: (inout ByteBuffer) -> Void) {
    output.own.append(asChunk: format.isChunked, content)
    edge.scheduleWrite(self)
  }
}
