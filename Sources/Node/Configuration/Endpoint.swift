public import Core
import Hosting
import Security

/// A host name or IP address, and a port, to listen on or to connect to.
public struct Endpoint: Hashable, Sendable, CustomStringConvertible {
  /// Without brackets, also for IPv6. `*` stands for all addresses, both IPv4 and IPv6.
  public let host: String
  /// 0 lets the system choose a free port.
  public let port: UInt16

  public init(host: String, port: UInt16) {
    self.host = host
    self.port = port
  }

  /// Parses `host:port` or `[IP]:port`. Brackets may also enclose an IPv4 address, so that a template such as
  /// `[$(POD_IP)]:7400` works with both families.
  public init(reading text: String) throws(TextParseError) {
    let hint = "write HOST:PORT, such as 127.0.0.1:8080, or [::1]:8080 for IPv6"
    guard let colon = text.lastIndex(of: ":") else {
      if let port = UInt16(text) {
        throw TextParseError(
          "'\(text)' has no host; write 127.0.0.1:\(port) for this machine only, or 0.0.0.0:\(port) for all networks")
      }
      throw TextParseError("'\(text)' has no port; \(hint)")
    }
    var name = text[..<colon]
    let digits = text[text.index(after: colon)...]
    guard !digits.isEmpty, digits.utf8.allSatisfy(\.isDigit), let port = UInt16(digits) else {
      throw TextParseError("'\(digits)' in '\(text)' is not a port; a port is a number from 0 to 65535")
    }
    if name.hasPrefix("["), name.hasSuffix("]") {
      name = name.dropFirst().dropLast()
      guard name.utf8.allSatisfy({ $0.isHexadecimalDigit || $0 == UInt8(ascii: ":") || $0 == UInt8(ascii: ".") }),
        name.contains(":") || SocketAddress(numericHost: String(name)) != nil
      else {
        throw TextParseError("'[\(name)]' is not an IPv6 address; \(hint)")
      }
    } else if name.contains(":") {
      throw TextParseError("'\(name)' looks like an IPv6 address; write it in brackets: [\(name)]:\(port)")
    } else if name.isEmpty {
      throw TextParseError(
        "'\(text)' has no host; write 127.0.0.1\(text) for this machine only, or 0.0.0.0\(text) for all networks")
    } else if name != "*", !name.utf8.allSatisfy(Endpoint.isNameByte) {
      throw TextParseError("'\(name)' is not a host name or IP address; \(hint)")
    }
    self.init(host: String(name), port: port)
  }

  private static func isNameByte(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
      UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"), UInt8(ascii: "."), UInt8(ascii: "_"):
      true
    default: false
    }
  }

  /// Whether only this machine can reach it. A name other than `localhost` counts as reachable from other machines,
  /// because it can resolve to any address.
  public var isLoopback: Bool { ListenExposure.of(description) == .loopback }

  /// Returns the endpoint with `ownHost` in place of "all addresses", which would not tell an operator where the node
  /// is.
  package func reachable(at ownHost: String) -> Endpoint {
    address.isWildcard || SocketAddress(numericHost: host)?.isUnspecified == true
      ? Endpoint(host: ownHost, port: port) : self
  }

  public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}
