public import Core

/// Decides which web pages may use this node from a browser (CORS).
///
/// Pages from the node's own origin are always allowed. By default, pages from this machine are allowed too, on any
/// port. The option `--origins` replaces this default with a list: `https://app.example.com`, `https://*.example.com`
/// (subdomains at any depth, but not the domain itself), `loopback`, or `*`.
public struct OriginPolicy: Sendable, Hashable {
  public enum Decision: Hashable, Sendable {
    /// The request has no `Origin` header, so it is not a cross-origin request of a browser. No CORS headers are
    /// needed.
    case noOrigin
    /// The value for `Access-Control-Allow-Origin`. Unless it is `*`, the response needs `Vary: Origin`.
    case allowed(String)
    case refused
  }

  fileprivate enum Rule: Hashable, Sendable {
    case any
    case loopback
    case exact(WebOrigin)
    /// `suffix` begins with a dot.
    case subdomains(scheme: String, suffix: String, port: Int?)
  }

  private let rules: [Rule]

  /// Allows the node's own origin and loopback.
  public init() { rules = [.loopback] }

  /// Parses the value of `--origins`: rules separated by commas.
  public init(reading list: String) throws(TextParseError) {
    var rules: [Rule] = []
    for entry in list.split(separator: ",", omittingEmptySubsequences: false) {
      rules.append(try OriginPolicy.rule(String(entry.trimmingSpaces)))
    }
    self.rules = rules
  }

  /// Decides whether to allow a request, from its `Origin` and `Host` headers.
  public func decide(origin: String?, host: String?) -> Decision {
    guard let origin else { return .noOrigin }
    // Any sandboxed page or local file sends "null", which is not a valid origin.
    if let parsed = WebOrigin(origin) {
      if let host, parsed.isSameOrigin(asHostHeader: host) { return .allowed(origin) }
      if rules.contains(where: { $0.accepts(parsed) }) { return .allowed(origin) }
    }
    return rules.contains(.any) ? .allowed("*") : .refused
  }

  /// Whether the page may use the credentials that browsers send automatically. The rule `*` alone does not allow that.
  public func allowsUserCredentials(origin: String, host: String?) -> Bool {
    if case .allowed(let value) = decide(origin: origin, host: host) { value != "*" } else { false }
  }

  /// Whether the list contains `*`.
  public var allowsAnyOrigin: Bool { rules.contains(.any) }

  /// Whether the list has exactly this origin. A rule with a wildcard, or `loopback`, does not count.
  public func names(_ origin: String) -> Bool { WebOrigin(origin).map { rules.contains(.exact($0)) } ?? false }

  /// Whether the origin has the host and port of a `Host` header. The caller must compare the scheme.
  public static func isOwn(_ origin: String, host: String) -> Bool {
    WebOrigin(origin)?.isSameOrigin(asHostHeader: host) ?? false
  }

  private static func rule(_ text: String) throws(TextParseError) -> Rule {
    if text == "*" { return .any }
    if text == "loopback" { return .loopback }
    guard let origin = WebOrigin(text) else {
      if text.hasSuffix("/") { throw TextParseError("“\(text)” is not an origin; remove the slash at the end") }
      if !text.contains("://") {
        throw TextParseError("“\(text)” is not an origin; add the scheme, as in https://app.example.com")
      }
      throw TextParseError("“\(text)” is not an origin; use scheme://host or scheme://host:port without a path")
    }
    guard origin.host.contains("*") else { return .exact(origin) }
    let suffix = origin.host.dropFirst()
    guard origin.host.hasPrefix("*."), suffix.utf8.count > 1, !suffix.contains("*") else {
      throw TextParseError("“\(text)” is not an origin; use * alone, or for subdomains as in https://*.example.com")
    }
    return .subdomains(scheme: origin.scheme, suffix: String(suffix), port: origin.port)
  }
}

extension OriginPolicy.Rule {
  /// Whether the rule names the origin.
  fileprivate func accepts(_ origin: WebOrigin) -> Bool {
    switch self {
    case .any: false
    case .loopback: (origin.scheme == "http" || origin.scheme == "https") && LoopbackName.contains(origin.host)
    case .exact(let listed): listed == origin
    case .subdomains(let scheme, let suffix, let port):
      origin.scheme == scheme && origin.port == port && origin.host.hasSuffix(suffix)
        && origin.host.utf8.count > suffix.utf8.count
    }
  }
}

extension Substring {
  fileprivate var trimmingSpaces: Substring {
    var rest = self
    while rest.first == " " { rest.removeFirst() }
    while rest.last == " " { rest.removeLast() }
    return rest
  }
}
