package import Access
public import Core
package import Hosting
package import ShardAPI

/// Where a client connects from. Each connection keeps one, so it is smaller than a `SocketAddress`.
public struct RemoteAddress: Hashable, Sendable {
  /// In IPv6 form. IPv4 addresses are IPv4-mapped.
  fileprivate let high, low: UInt64
  /// 0 if a proxy has not said it.
  private let port: UInt16

  public static var unknown: RemoteAddress { RemoteAddress(high: 0, low: 0, port: 0) }

  package init(high: UInt64, low: UInt64, port: UInt16) {
    self.high = high
    self.low = low
    self.port = port
  }

  package init(_ address: SocketAddress) {
    self.init(high: address.v6Bits.high, low: address.v6Bits.low, port: address.port)
  }

  /// Parses an IPv4 or IPv6 address without brackets.
  public init?(host: String, port: UInt16 = 0) {
    guard var address = SocketAddress(numericHost: host) else { return nil }
    address.port = port
    self.init(address)
  }

  private var socketAddress: SocketAddress? {
    high == 0 && low == 0 ? nil : .v6OrMappedV4(high: high, low: low, port: port)
  }

  /// `192.0.2.7:51234` or `[2001:db8::1]:443`; only the host if the port is not known.
  public var text: String? { port == 0 ? host : socketAddress?.description }
  public var host: String? { socketAddress?.host }

  public var withoutPort: RemoteAddress { RemoteAddress(high: high, low: low, port: 0) }
  /// What one customer of a provider can have: an IPv4 address, or an IPv6 /48, within which it can choose any address.
  public var network: RemoteAddress { RemoteAddress(high: high & ~0xffff, low: high == 0 ? low : 0, port: 0) }
  /// `192.0.2.7` or `2001:db8:7::/48`.
  public var networkText: String { (network.host ?? "unknown") + (high == 0 ? "" : "/48") }

  package var accountID: AccountID { withUnsafeBytes(of: (high, low)) { AccountID(name: $0) } }

  package var source: ClientSource { host.map { ClientSource(high: high, low: low, text: $0) } ?? .unknown }
}

extension RemoteAddress: Coded {
  public static let blanks = [RemoteAddress.unknown]

  public func coded(by c: Coder) -> RemoteAddress {
    RemoteAddress(high: c.number(high), low: c.number(low), port: c.number(port))
  }
}

/// An IP address, or a range of them such as `10.0.0.0/8`.
public struct AddressRange: Sendable {
  private let address: RemoteAddress
  /// In IPv6 form, this many bits at the start of the address count.
  private let length: Int

  public init?(_ text: String) {
    let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
    let bits = text.contains(":") ? 128 : 32
    guard let address = RemoteAddress(host: String(parts[0])), let length = parts.count == 2 ? Int(parts[1]) : bits,
      (0...bits).contains(length)
    else { return nil }
    self.address = address
    self.length = 128 - bits + length
  }

  public func contains(_ other: RemoteAddress) -> Bool {
    let high = other.high ^ address.high
    let low = other.low ^ address.low
    return (high == 0 ? 64 + low.leadingZeroBitCount : high.leadingZeroBitCount) >= length
  }
}
