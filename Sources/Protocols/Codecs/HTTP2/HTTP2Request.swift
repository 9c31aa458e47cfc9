public import Core

/// The head of a request. The names of its fields are in lower case.
public struct HTTP2Request {
  public private(set) var method = Bytes()
  public private(set) var path = Bytes()
  public private(set) var authority = Bytes()
  /// Set in a CONNECT request that opens a WebSocket (RFC 8441).
  public private(set) var upgradeProtocol = Bytes()
  public private(set) var fields: [(name: Bytes, value: Bytes)] = []
  /// Cookies arrive as several fields, which HTTP/1.1 does not allow (RFC 9113, section 8.2.3).
  public private(set) var cookies: [Bytes] = []
  private(set) var size = 0

  mutating func add(_ name: RawSpan, _ value: RawSpan) {
    size += name.byteCount + value.byteCount + 32
    let text = Bytes(copying: value)
    switch name.text {
    case ":method": method = text
    case ":path": path = text
    case ":authority": authority = text
    case ":protocol": upgradeProtocol = text
    case "cookie": cookies.append(text)
    case let other where other.hasPrefix(":"): break
    default: fields.append((Bytes(copying: name), text))
    }
  }

  public func first(_ name: StaticString) -> Bytes? {
    fields.first { $0.name.bytes.isEqual(to: name) }?.value
  }
}
