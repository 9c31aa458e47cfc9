public import Core
internal import EdgeKit
internal import HTTP
internal import WebSocket

extension Request {
  /// Whether the response may be compressed.
  ///
  /// Its size can tell whether two messages in it are alike. An attacker who can publish one of them and watch the
  /// network needs thousands of responses for that, which a page on another site could make a browser request.
  public var allowsCompression: Bool {
    isWaiting && !mayBeFromOtherSite
      && MediaPreference.explicitlyAccepts("gzip", by: .acceptEncoding, in: head.fields, headSpan)
  }

  /// Whether a response with a body of this size should be compressed.
  public func wantsCompression(ofBytes count: Int) -> Bool {
    count >= CompressedResponse.smallestBody && allowsCompression
  }

  /// Sends a JSON body with gzip. A large body is compressed over several turns of the client's user, so `caching` and
  /// `fields` can be called later.
  public func respond(
    compressing body: Bytes, caching: @escaping () -> Caching, fields: @escaping (inout ByteBuffer) -> Void
  ) {
    let response = CompressedResponse(body, for: self) { [self] compressed in
      respond(.ok, compressed, caching: caching()) { buffer in
        HTTPFieldEncoder.field("Content-Encoding", "gzip", into: &buffer)
        fields(&buffer)
      }
    }
    response.compressNextPart()
  }
}

/// Compresses a body whose parts are sent as they become known.
public final class StreamCompressor {
  /// The rest of a larger part is not compressed, because the event loop would be busy for more than 5 ms. Only a very
  /// large message makes such a part.
  private static let bytesPerPart = 1 << 20

  private let http: HTTPService
  private var writer = GzipWriter()

  public init(_ http: HTTPService) { self.http = http }

  /// Returns the next bytes of the body.
  public func compress(_ part: RawSpan) -> Bytes {
    let count = min(part.byteCount, Self.bytesPerPart)
    writer.append(part.extracting(0..<count), with: http.responseDeflater)
    writer.append(uncompressed: part.extracting(count..<part.byteCount))
    return writer.takeOutput()
  }

  /// Returns the last bytes of the body.
  public func finish() -> Bytes { writer.finish() }
}

private final class CompressedResponse {
  /// A smaller response fits into one packet anyway.
  static let smallestBody = 1 << 10
  /// This takes about 0.5 ms.
  private static let bytesPerPart = 128 << 10

  private let body: Bytes
  private let request: Request
  private let send: (Bytes) -> Void
  private var writer = GzipWriter()
  private var memory: Reservation?

  init(_ body: Bytes, for request: Request, then send: @escaping (Bytes) -> Void) {
    self.body = body
    self.request = request
    self.send = send
    if body.count > Self.bytesPerPart { request.client.reserve(body.count, in: &memory) }
  }

  func compressNextPart() {
    let deflater = request.http.responseDeflater
    let part = body.slice(writer.length..<min(body.count, writer.length + Self.bytesPerPart))
    writer.append(part.bytes, with: deflater)
    guard writer.length == body.count else { return request.client.runInTurn { [self] in compressNextPart() } }
    memory = nil
    send(writer.finish())
  }
}
