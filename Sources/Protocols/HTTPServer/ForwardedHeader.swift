internal import Core
internal import EdgeKit
internal import HTTP

/// The header from which a client's address is taken behind trusted proxies. Only the configured header is read,
/// because a proxy passes the other one on as the client sent it, so it can be forged.
public enum ForwardedHeader: String, Sendable {
  case xForwardedFor = "x-forwarded-for"
  /// RFC 7239.
  case forwarded

  /// The most proxies between a client and the node.
  private static let maximumProxies = 16

  /// Returns the client's address. Each proxy appends the address of its peer, so the header is read from the end, up
  /// to the first address that is not a trusted proxy. Anything before that can be forged.
  fileprivate func client(behind proxy: RemoteAddress, in header: String, _ settings: EdgeSettings) -> RemoteAddress {
    var client = proxy
    var rest = Array(header.utf8)[...]
    for _ in 0..<Self.maximumProxies where settings.isTrustedProxy(client) {
      guard let previous = address(in: rest.removeLastPart(after: ",")) else { break }
      client = previous
    }
    return client
  }

  /// `192.0.2.7`, `192.0.2.7:51234`, `2001:db8::1` or `[2001:db8::1]:443`; in `Forwarded` as the parameter `for`.
  private func address(in element: ArraySlice<UInt8>) -> RemoteAddress? {
    var rest = element
    var text = Substring()
    while text.isEmpty, !rest.isEmpty {
      let part = rest.removeLastPart(after: ";").filter { $0 > 0x20 && $0 != UInt8(ascii: "\"") }
      text = String(decoding: part, as: UTF8.self).lowercased()[...]
      if self == .forwarded { text = text.hasPrefix("for=") ? text.dropFirst(4) : "" }
    }
    if let address = RemoteAddress(host: String(text)) { return address }
    let colon = text.hasSuffix("]") ? nil : text.lastIndex(of: ":")
    let host = text[..<(colon ?? text.endIndex)]
    // A proxy may hide the port behind a name.
    let port = colon.flatMap { UInt16(text[$0...].dropFirst()) } ?? 0
    return RemoteAddress(
      host: String(host.hasPrefix("[") && host.hasSuffix("]") ? host.dropFirst().dropLast() : host), port: port)
  }
}

extension ArraySlice<UInt8> {
  /// Removes what follows the last separator outside of quotes: a proxy quotes what the client has chosen, such as the
  /// host. The search begins at the end, so that a client cannot open a quotation that contains what the proxy has
  /// added.
  fileprivate mutating func removeLastPart(after separator: Unicode.Scalar) -> ArraySlice {
    var start = endIndex
    var isQuoted = false
    while start > startIndex, isQuoted || self[start - 1] != UInt8(ascii: separator) {
      start -= 1
      let isEscaped = isQuoted && self[..<start].last == UInt8(ascii: "\\")
      if self[start] == UInt8(ascii: "\""), !isEscaped { isQuoted.toggle() }
    }
    defer { self = self[..<start].dropLast() }
    return self[start...]
  }
}

extension HTTPSession {
  /// A proxy sends the requests of many clients over one connection, so the address changes with each request.
  @inline(never) func findAddress(behind proxy: RemoteAddress, _ client: Client) {
    let header = http.settings.forwardedHeader
    let lines = head.fields.all(header == .forwarded ? .forwarded : .xForwardedFor).map { headSpan.text($0) }
    client.address = header.client(behind: proxy, in: lines.joined(separator: ","), edge.settings)
  }
}
