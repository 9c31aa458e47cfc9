internal import Core
internal import EdgeKit
internal import HTTP

/// The header in which trusted proxies say where a client is. Only one counts: a proxy passes on the other one as the client has sent it.
public enum ForwardedHeader: String, Sendable {
  case xForwardedFor = "x-forwarded-for"
  /// RFC 7239.
  case forwarded

  /// The most proxies between a client and the node.
  private static let maximumProxies = 16

  /// Returns the address of the client. Each proxy appends the address of its peer, so what stands before the first other address can be forged.
  fileprivate func client(behind proxy: RemoteAddress, in header: String, _ settings: EdgeSettings) -> RemoteAddress {
    var client = proxy
    var rest = Array(header.utf8)[...]
    for _ in 0..<Self.maximumProxies where settings.isTrustedProxy(client) {
      // From the end and regardless of quotes, so that a client cannot open a quotation that contains what the proxy has added.
      let comma = rest.lastIndex(of: UInt8(ascii: ","))
      guard let previous = address(in: rest[(comma.map { $0 + 1 } ?? rest.startIndex)...]) else { break }
      (client, rest) = (previous, rest[..<(comma ?? rest.startIndex)])
    }
    return client
  }

  /// `192.0.2.7`, `192.0.2.7:51234`, `2001:db8::1` or `[2001:db8::1]:443`; in `Forwarded` as the parameter `for`.
  private func address(in element: ArraySlice<UInt8>) -> RemoteAddress? {
    var text = String(decoding: element.filter { $0 > 0x20 && $0 != UInt8(ascii: "\"") }, as: UTF8.self).lowercased()[...]
    if self == .forwarded { text = text.split(separator: ";").first { $0.hasPrefix("for=") }?.dropFirst(4) ?? "" }
    if let address = RemoteAddress(host: String(text)) { return address }
    let colon = text.hasSuffix("]") ? nil : text.lastIndex(of: ":")
    let host = text[..<(colon ?? text.endIndex)]
    // A proxy may hide the port behind a name.
    let port = colon.flatMap { UInt16(text[$0...].dropFirst()) } ?? 0
    return RemoteAddress(host: String(host.hasPrefix("[") && host.hasSuffix("]") ? host.dropFirst().dropLast() : host), port: port)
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
