internal import CWeb
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// A static file that a node serves to browsers: the dashboard, or the client library for any web page. They load
/// nothing from other servers.
final class WebPage {
  static let paths = [
    "/", "", "/index.html", "/dashboard.css", "/dashboard.js", "/messages.js", "/pages.js", "/widgets.js", "/common.js",
    "/tidings.js",
  ]

  /// The content security policy of the dashboard. The dashboard shows names and payloads from anyone. If one of them
  /// were ever interpreted as markup, it could not run scripts, load anything, or send anything to another server.
  private static let policy =
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

  private let path: String
  private lazy var body = {
    let file = tidings_web_file_at(path)
    return SharedBody(Bytes(Array(UnsafeBufferPointer(start: file.start, count: file.count))))
  }()

  init(_ path: String) { self.path = path }

  private var isScript: Bool { path.hasSuffix(".js") }
  private var isStyle: Bool { path.hasSuffix(".css") }
  private var type: StaticString {
    isScript ? "text/javascript; charset=utf-8" : isStyle ? "text/css; charset=utf-8" : "text/html; charset=utf-8"
  }

  func respond(_ request: Request) {
    let bytes = body.bytes
    let tag = "\(request.edge.settings.version)-\(CRC32C.of(bytes.bytes))"
    request.respond(request.knows(tag: tag) ? .notModified : .ok, type: type, sharing: body) { buffer in
      HTTPFieldEncoder.field("ETag", text: "\"\(tag)\"", into: &buffer)
      HTTPFieldEncoder.field("Cache-Control", "no-cache", into: &buffer)
      HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
      guard !isScript, !isStyle else { return }
      HTTPFieldEncoder.field("X-Frame-Options", "DENY", into: &buffer)
      HTTPFieldEncoder.field("Content-Security-Policy", text: WebPage.policy, into: &buffer)
      HTTPFieldEncoder.field("Referrer-Policy", "no-referrer", into: &buffer)
    }
  }
}
