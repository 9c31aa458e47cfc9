public import Core
internal import EdgeKit
internal import HTTP
internal import WebSocket

extension Request {
  /// Whether a response with a body of this size should be compressed.
  ///
  /// Its size can tell whether two messages in it are alike. An attacker who can publish one of them and watch the
  /// network needs thousands of responses for that, which a page on another site could make a browser request.
  public func wantsCompression(ofBytes count: Int) -> Bool {
    isWaiting && count >= CompressedResponse.smallestBody && !mayBeFromOtherSite
      && MediaPreference.explicitlyAccepts("gzip", by: .acceptEncoding, in: head.fields, headSpan)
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

private final class CompressedResponse {
  /// A smaller response fits into one packet anyway.
  static let smallestBody = 1 << 10
  /// This takes about 1 ms, and 3 ms if nothing in it repeats.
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
