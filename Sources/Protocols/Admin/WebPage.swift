internal import CWeb
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// The static files that a node serves to browsers. They load nothing from other servers.
enum WebPage: Hashable {
  /// The dashboard and its files.
  case index, script, messages, style
  /// The client library for any web page.
  case client

  static let paths: KeyValuePairs<String, WebPage> = [
    "/": .index, "": .index, "/index.html": .index, "/tidings.js": .client, "/dashboard.js": .script, "/messages.js": .messages,
    "/dashboard.css": .style,
  ]

  var bytes: [UInt8] {
    let file =
      switch self {
      case .index: tidings_web_index_html()
      case .script: tidings_web_dashboard_js()
      case .messages: tidings_web_messages_js()
      case .style: tidings_web_dashboard_css()
      case .client: tidings_web_tidings_js()
      }
    return Array(UnsafeBufferPointer(start: file.start, count: file.count))
  }

  var type: StaticString {
    switch self {
    case .index: "text/html; charset=utf-8"
    case .style: "text/css; charset=utf-8"
    case .script, .messages, .client: "text/javascript; charset=utf-8"
    }
  }

  /// The content security policy of the dashboard. The dashboard shows names and payloads from anyone. If one of them
  /// were ever interpreted as markup, it could not run scripts, load anything, or send anything to another server.
  static let policy =
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
}

/// A page as the clients of one event loop get it.
final class WebFile {
  private let page: WebPage
  private lazy var body = SharedBody(Bytes(page.bytes))

  init(_ page: WebPage) { self.page = page }

  func respond(_ request: Request) {
    let bytes = body.bytes
    let tag = "\(request.edge.settings.version)-\(CRC32C.of(bytes.bytes))"
    request.respond(request.knows(tag: tag) ? .notModified : .ok, type: page.type, sharing: body) { buffer in
      HTTPFieldEncoder.field("ETag", text: "\"\(tag)\"", into: &buffer)
      HTTPFieldEncoder.field("Cache-Control", "no-cache", into: &buffer)
      HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
      guard page == .index else { return }
      HTTPFieldEncoder.field("X-Frame-Options", "DENY", into: &buffer)
      HTTPFieldEncoder.field("Content-Security-Policy", text: WebPage.policy, into: &buffer)
      HTTPFieldEncoder.field("Referrer-Policy", "no-referrer", into: &buffer)
    }
  }
}
