import Glibc

/// An IP address and a port.
public struct SocketAddress: Hashable, Sendable, CustomStringConvertible {
  public enum Family: Hashable, Sendable {
    case v4
    case v6
  }

  public let family: Family
  /// The address in network byte order: 4 bytes in the upper half of `high`, or 16 bytes in both.
  private let high: UInt64
  private let low: UInt64
  /// The interface of a link-local IPv6 address.
  private let scope: UInt32
  public var port: UInt16

  private init(family: Family, high: UInt64, low: UInt64, scope: UInt32, port: UInt16) {
    self.family = family
    self.high = high
    self.low = low
    self.scope = scope
    self.port = port
  }

  /// Creates an IPv4 address. For `192.168.0.1`, pass 192, 168, 0, 1.
  public static func v4(_ a: UInt8, _ b: UInt8, _ c: UInt8, _ d: UInt8, port: UInt16) -> SocketAddress {
    let bits = UInt64(a) << 56 | UInt64(b) << 48 | UInt64(c) << 40 | UInt64(d) << 32
    return SocketAddress(family: .v4, high: bits, low: 0, scope: 0, port: port)
  }

  public static func v6(high: UInt64, low: UInt64, scope: UInt32 = 0, port: UInt16) -> SocketAddress {
    SocketAddress(family: .v6, high: high, low: low, scope: scope, port: port)
  }

  private static let v4MappedPrefix: UInt64 = 0xffff_0000_0000

  /// Creates an IPv6 address, or an IPv4 address if the value is IPv4-mapped (`::ffff:192.168.0.1`).
  public static func v6OrMappedV4(high: UInt64, low: UInt64, scope: UInt32 = 0, port: UInt16) -> SocketAddress {
    if high == 0, low >> 32 == v4MappedPrefix >> 32 {
      return SocketAddress(family: .v4, high: low << 32, low: 0, scope: 0, port: port)
    }
    return SocketAddress(family: .v6, high: high, low: low, scope: scope, port: port)
  }

  /// Parses an IPv4 or IPv6 address without brackets and port. It never asks a name server.
  public init?(numericHost text: String) {
    var form = in6_addr()
    guard inet_pton(AF_INET6, text.contains(":") ? text : "::ffff:\(text)", &form) == 1 else { return nil }
    self = withUnsafeBytes(of: form) { bytes in
      SocketAddress.v6OrMappedV4(
        high: UInt64(bigEndian: bytes.loadUnaligned(as: UInt64.self)),
        low: UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 8, as: UInt64.self)), port: 0)
    }
  }

  /// The 16 bytes of the address in IPv6 form. IPv4 addresses are IPv4-mapped.
  public var v6Bits: (high: UInt64, low: UInt64) { family == .v4 ? (0, SocketAddress.v4MappedPrefix | high >> 32) : (high, low) }

  /// The same address, converted to IPv4 if it is IPv4-mapped. Dual-stack sockets report IPv4 peers in this form.
  public var unmapped: SocketAddress { family == .v4 ? self : .v6OrMappedV4(high: high, low: low, scope: scope, port: port) }

  /// The same address in IPv6 form, as dual-stack sockets require it.
  var asV6: SocketAddress {
    family == .v6 ? self : SocketAddress(family: .v6, high: 0, low: v6Bits.low, scope: 0, port: port)
  }

  /// Whether only this machine can reach the address.
  public var isLoopback: Bool {
    switch family {
    case .v4: high >> 56 == 127
    case .v6: high == 0 && (low == 1 || low >> 24 == 0xffff7f)
    }
  }

  /// Whether the address means all addresses of this machine when a socket listens on it.
  public var isUnspecified: Bool { high == 0 && low == 0 }

  /// `127.0.0.1:8080`, `[::1]:8080`.
  public var description: String {
    family == .v4 ? "\(host):\(port)" : "[\(host)]:\(port)"
  }

  /// The address without port and brackets.
  public var host: String {
    let length = Int(INET6_ADDRSTRLEN)
    let text = withSockaddr { form, _ in
      let offset =
        family == .v4
        ? MemoryLayout<sockaddr_in>.offset(of: \.sin_addr) : MemoryLayout<sockaddr_in6>.offset(of: \.sin6_addr)
      guard let offset else { return "" }
      return String(unsafeUninitializedCapacity: length) { bytes in
        bytes.withMemoryRebound(to: CChar.self) { characters in
          let written = inet_ntop(
            SocketAddress.number(of: family), UnsafeRawPointer(form) + offset, characters.baseAddress,
            socklen_t(length))
          return written.map { strlen($0) } ?? 0
        }
      }
    }
    return scope == 0 ? text : "\(text)%\(scope)"
  }

  // MARK: Conversion to and from sockaddr

  static func number(of family: Family) -> Int32 { family == .v4 ? AF_INET : AF_INET6 }
  var familyNumber: Int32 { SocketAddress.number(of: family) }

  init?(_ storage: sockaddr_storage) {
    let known: SocketAddress? = withUnsafeBytes(of: storage) { bytes in
      switch Int32(storage.ss_family) {
      case AF_INET:
        let form = bytes.loadUnaligned(as: sockaddr_in.self)
        return SocketAddress(
          family: .v4, high: UInt64(UInt32(bigEndian: form.sin_addr.s_addr)) << 32, low: 0, scope: 0,
          port: UInt16(bigEndian: form.sin_port))
      case AF_INET6:
        let form = bytes.loadUnaligned(as: sockaddr_in6.self)
        return withUnsafeBytes(of: form.sin6_addr) { address in
          SocketAddress(
            family: .v6, high: UInt64(bigEndian: address.loadUnaligned(as: UInt64.self)),
            low: UInt64(bigEndian: address.loadUnaligned(fromByteOffset: 8, as: UInt64.self)),
            scope: form.sin6_scope_id, port: UInt16(bigEndian: form.sin6_port))
        }
      default: return nil
      }
    }
    guard let known else { return nil }
    self = known
  }

  func withSockaddr<Result>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> Result) -> Result {
    switch family {
    case .v4:
      var form = sockaddr_in()
      form.sin_family = sa_family_t(AF_INET)
      form.sin_port = port.bigEndian
      form.sin_addr.s_addr = UInt32(high >> 32).bigEndian
      return SocketAddress.withSockaddrPointer(&form, body)
    case .v6:
      var form = sockaddr_in6()
      form.sin6_family = sa_family_t(AF_INET6)
      form.sin6_port = port.bigEndian
      form.sin6_scope_id = scope
      withUnsafeMutableBytes(of: &form.sin6_addr) { address in
        address.storeBytes(of: high.bigEndian, as: UInt64.self)
        address.storeBytes(of: low.bigEndian, toByteOffset: 8, as: UInt64.self)
      }
      return SocketAddress.withSockaddrPointer(&form, body)
    }
  }

  private static func withSockaddrPointer<Form, Result>(
    _ form: inout Form, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Result
  ) -> Result {
    withUnsafeBytes(of: &form) { bytes in
      guard let start = bytes.baseAddress else { preconditionFailure("a sockaddr is never empty") }
      return body(start.assumingMemoryBound(to: sockaddr.self), socklen_t(bytes.count))
    }
  }
}
