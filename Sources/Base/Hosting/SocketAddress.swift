/// An IP address and a port.
public struct SocketAddress: Hashable, Sendable, CustomStringConvertible {
  public enum Family: Hashable, Sendable {
    case v4
    case v6
  }

  public let family: Family
  /// The address in network byte order: 4 bytes in the upper half of `high`, or 16 bytes in both.
  public let high: UInt64
  public let low: UInt64
  /// The interface of a link-local IPv6 address.
  public let scope: UInt32
  public var port: UInt16

  public init(family: Family, high: UInt64, low: UInt64, scope: UInt32, port: UInt16) {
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
    guard text.contains(":") || text.contains(".") else { return nil }
    let halves = (text.contains(":") ? text : "::ffff:\(text)").split(
      separator: "::", maxSplits: 1, omittingEmptySubsequences: false)
    guard let before = Self.groups(in: halves[0], isEnd: halves.count == 1),
      let after = halves.count == 2 ? Self.groups(in: halves[1], isEnd: true) : [],
      case let missing = 8 - before.count - after.count, halves.count == 2 ? missing > 0 : missing == 0
    else { return nil }
    let all = before + [UInt64](repeating: 0, count: missing) + after
    self = .v6OrMappedV4(
      high: all[..<4].reduce(0) { $0 << 16 | $1 }, low: all[4...].reduce(0) { $0 << 16 | $1 }, port: 0)
  }

  /// The 16-bit groups of a part of an IPv6 address. At the end of the address, two of them can be written like an IPv4
  /// address.
  private static func groups(in text: Substring, isEnd: Bool) -> [UInt64]? {
    var words = text.isEmpty ? [] : text.split(separator: ":", omittingEmptySubsequences: false)
    var last: [UInt64] = []
    if isEnd, words.last?.contains(".") == true {
      let parts = words.removeLast().split(separator: ".", omittingEmptySubsequences: false)
      let bytes = parts.compactMap { part in UInt8(part).flatMap { String($0) == part ? UInt64($0) : nil } }
      guard parts.count == 4, bytes.count == 4 else { return nil }
      last = [bytes[0] << 8 | bytes[1], bytes[2] << 8 | bytes[3]]
    }
    let groups = words.compactMap { $0.count <= 4 && $0.allSatisfy(\.isHexDigit) ? UInt64($0, radix: 16) : nil }
    return groups.count == words.count ? groups + last : nil
  }

  /// The 16 bytes of the address in IPv6 form. IPv4 addresses are IPv4-mapped.
  public var v6Bits: (high: UInt64, low: UInt64) {
    family == .v4 ? (0, SocketAddress.v4MappedPrefix | high >> 32) : (high, low)
  }

  /// The same address, converted to IPv4 if it is IPv4-mapped. Dual-stack sockets report IPv4 peers in this form.
  public var unmapped: SocketAddress {
    family == .v4 ? self : .v6OrMappedV4(high: high, low: low, scope: scope, port: port)
  }

  /// The same address in IPv6 form, as dual-stack sockets require it.
  public var asV6: SocketAddress {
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
    if family == .v4 {
      return [56, 48, 40, 32].map { (shift: UInt64) in String(high >> shift & 255) }.joined(separator: ".")
    }
    if unmapped.family == .v4 { return "::ffff:" + unmapped.host }
    let groups = [high, low].flatMap { half in
      [48, 32, 16, 0].map { (shift: UInt64) in String(half >> shift & 0xffff, radix: 16) }
    }
    // The first of the longest runs of zeroes is left out (RFC 5952).
    let run =
      groups.indices.map { $0..<(groups[$0...].firstIndex { $0 != "0" } ?? 8) }.max { $0.count < $1.count } ?? 0..<0
    let parts = run.count < 2 ? [groups[...]] : [groups[..<run.lowerBound], groups[run.upperBound...]]
    let text = parts.map { $0.joined(separator: ":") }.joined(separator: "::")
    return scope == 0 ? text : "\(text)%\(scope)"
  }
}
