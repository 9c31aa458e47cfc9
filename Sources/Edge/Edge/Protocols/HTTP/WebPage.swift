internal import CWeb

/// The static files that a node serves to browsers. They load nothing from other servers.
enum WebPage: Hashable {
  /// The dashboard and its files.
  case index, script, messages, style
  /// The client library for any web page.
  case client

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
