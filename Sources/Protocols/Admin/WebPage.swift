internal import CWeb
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import WebSocket

/// A static file that a node serves to browsers: the dashboard, or the client library for any web page. They load
/// nothing from other servers.
final class WebPage {
  static let paths = [
    "/", "", "/index.html", "/dashboard.css", "/dashboard.js", "/messages.js", "/pages.js", "/widgets.js", "/common.js",
    "/charts.js", "/tail.js", "/tidings.js",
  ]

  /// The content security policy of the dashboard. The dashboard shows names and payloads from anyone. If one of them
  /// were ever interpreted as markup, it could not run scripts, load anything, or send anything to another server.
  private static let policy =
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

  /// Compressed once for all event loops, when the first one is set up, so that no client waits for it.
  private static let compressedFiles = Dictionary(
    uniqueKeysWithValues: paths.map { ($0, gzip(contents(at: $0))) })

  /// A file in one encoding. Each has its own entity tag.
  private struct Representation {
    let body: SharedBody
    let checksum: UInt32

    init(_ bytes: Bytes) {
      body = SharedBody(bytes)
      checksum = CRC32C.of(bytes.bytes)
    }
  }

  private let path: String
  private lazy var plain = Representation(Bytes(copying: WebPage.contents(at: path)))
  private let compressed: Representation

  init(_ path: String) {
    self.path = path
    compressed = Representation(WebPage.compressedFiles[path]!)
  }

  private var isScript: Bool { path.hasSuffix(".js") }
  private var isStyle: Bool { path.hasSuffix(".css") }
  private var type: StaticString {
    isScript ? "text/javascript; charset=utf-8" : isStyle ? "text/css; charset=utf-8" : "text/html; charset=utf-8"
  }

  func respond(_ request: Request) {
    // The HTML page is not compressed: it is small, and security scanners report a compressed page as vulnerable to
    // BREACH even if it has no secret.
    let isCompressed =
      (isScript || isStyle)
      && MediaPreference.explicitlyAccepts("gzip", by: .acceptEncoding, in: request.head.fields, request.headSpan)
    let file = isCompressed ? compressed : plain
    let tag = "\(request.edge.settings.version)-\(file.checksum)"
    let status: HTTPStatus = request.knows(tag: tag) ? .notModified : .ok
    request.respond(status, type: type, sharing: file.body, caching: .embeddedFile) { buffer in
      HTTPFieldEncoder.field("ETag", text: "\"\(tag)\"", into: &buffer)
      HTTPFieldEncoder.field("Vary", "Accept-Encoding, Origin", into: &buffer)
      if isCompressed, status == .ok { HTTPFieldEncoder.field("Content-Encoding", "gzip", into: &buffer) }
      HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
      guard !isScript, !isStyle else { return }
      HTTPFieldEncoder.field("X-Frame-Options", "DENY", into: &buffer)
      HTTPFieldEncoder.field("Content-Security-Policy", text: WebPage.policy, into: &buffer)
      HTTPFieldEncoder.field("Referrer-Policy", "no-referrer", into: &buffer)
    }
  }

  private static func contents(at path: String) -> UnsafeRawBufferPointer {
    let file = tidings_web_file_at(path)
    return UnsafeRawBufferPointer(start: file.start, count: file.count)
  }

  private static func gzip(_ file: UnsafeRawBufferPointer) -> Bytes {
    var writer = GzipWriter()
    writer.append(file.bytes, with: Deflater())
    return writer.finish()
  }
}
