internal import CCurl
public import Core

/// The address of the node that a command connects to.
public struct ServerURL: Hashable, Sendable {
  /// A host name or an IP address; IPv6 without brackets.
  public let host: String
  public let port: UInt16
  /// The prefix of every path, without a slash at the end. It is empty unless a proxy serves the node under a path.
  public let basePath: String
  /// Whether the connection is encrypted.
  public let isSecure: Bool
  /// The PEM file with the certificate authorities to trust; nil for those of the system.
  public var trustedAuthorities: Bytes?

  public static let defaultPort: UInt16 = 8080
  /// The default address of `tidings serve`.
  public static let defaultURL = ServerURL(host: "127.0.0.1", port: defaultPort)

  public init(host: String, port: UInt16, basePath: String = "", isSecure: Bool = false) {
    self.isSecure = isSecure
    self.host = host
    self.port = port
    self.basePath = basePath
  }

  /// The rest of the path after `basePath`, to request exactly the address that was written as `text`.
  public func target(of text: String) -> String { text.hasSuffix("/") || basePath.isEmpty ? "/" : "" }

  /// Parses `http://host:port` or `https://host:port`, with or without a path. The default port is that of the scheme,
  /// or 8080 without one.
  public init(reading text: String) throws(TextParseError) {
    var rest = text[...]
    var port = ServerURL.defaultPort
    var isSecure = false
    let hint = "use http://host:port or https://host:port"
    if let separator = rest.firstRange(of: "://") {
      switch rest[..<separator.lowerBound].lowercased() {
      case "http": port = 80
      case "https":
        port = 443
        isSecure = true
      default: throw TextParseError("“\(text)” is not a valid address; \(hint)")
      }
      rest = rest[separator.upperBound...]
    }
    guard !rest.contains("?"), !rest.contains("#"), !rest.contains("@") else {
      throw TextParseError("“\(text)” is not a valid address; \(hint), without a query or user name")
    }
    let slash = rest.firstIndex(of: "/") ?? rest.endIndex
    var path = rest[slash...]
    while path.last == "/" { path.removeLast() }
    let parsed = try Self.parse(authority: rest[..<slash], of: text, hint: hint)
    self.init(host: parsed.host, port: parsed.port ?? port, basePath: String(path), isSecure: isSecure)
  }

  /// libcurl parses the host and the port, because it also connects to them. With a second parser, a webhook could be
  /// created with an address that every delivery then refuses.
  private static func parse(
    authority: Substring, of text: String, hint: String
  ) throws(TextParseError) -> (host: String, port: UInt16?) {
    guard let url = curl_url() else { preconditionFailure("libcurl has no memory for a URL") }
    defer { curl_url_cleanup(url) }
    func part(_ name: CURLUPart) -> String? {
      var found: UnsafeMutablePointer<CChar>?
      guard curl_url_get(url, name, &found, 0) == CURLUE_OK, let found else { return nil }
      defer { curl_free(found) }
      return String(cString: found)
    }
    let badHost = TextParseError("“\(text)” has no valid host; \(hint)")
    let badPort = TextParseError("“\(text)” has no valid port; use a number from 1 to 65535")
    // A C string would end at a zero byte, and libcurl accepts an empty port.
    if authority.utf8.contains(0) { throw badHost }
    if authority.hasSuffix(":") { throw badPort }
    let result = curl_url_set(url, CURLUPART_URL, "http://\(authority)", 0)
    guard result == CURLUE_OK, var host = part(CURLUPART_HOST) else {
      throw result == CURLUE_BAD_PORT_NUMBER ? badPort : badHost
    }
    if host.hasPrefix("[") { host = host.dropFirst().dropLast() + (part(CURLUPART_ZONEID).map { "%25" + $0 } ?? "") }
    let port = part(CURLUPART_PORT).flatMap { UInt16($0) }
    if port == 0 { throw badPort }
    return (host, port)
  }

  /// Host and port, as in the `Host` header and in messages.
  public var authority: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

  public var isLoopback: Bool {
    let name = host.lowercased()
    return name == "localhost" || name.hasSuffix(".localhost") || name == "::1"
      || (name.hasPrefix("127.") && name.allSatisfy { $0 == "." || $0.isNumber })
  }

  /// The complete URL of a request. Bytes of the base path that no URL may contain are percent-encoded.
  func address(of target: String) -> String {
    let path = (basePath + target).utf8.map { byte in
      byte > 0x20 && byte < 0x7F
        ? String(UnicodeScalar(byte)) : (byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)
    }
    return "\(isSecure ? "https" : "http")://\(authority)\(path.joined())"
  }
}

extension ServerURL: CustomStringConvertible {
  public var description: String { "\(isSecure ? "https" : "http")://\(authority)\(basePath)" }
}
