internal import Core

/// An IP address and port at which a member can be reached. IPv4 addresses are stored as IPv4-mapped IPv6 addresses.
public struct GossipAddress: Hashable, Sendable, CustomStringConvertible {
  /// The first and the last eight bytes of the address, as numbers.
  public let high: UInt64
  public let low: UInt64
  public let port: UInt16

  private static let mapped: UInt64 = 0xffff_0000_0000

  public init(high: UInt64, low: UInt64, port: UInt16) {
    self.high = high
    self.low = low
    self.port = port
  }

  public init(ipv4: UInt32, port: UInt16) {
    self.init(high: 0, low: Self.mapped | UInt64(ipv4), port: port)
  }

  /// The IPv4 address, or nil if this is an IPv6 address.
  public var ipv4: UInt32? {
    high == 0 && low >> 32 == Self.mapped >> 32 ? UInt32(truncatingIfNeeded: low) : nil
  }

  public var description: String {
    if let ipv4 {
      return "\(ipv4 >> 24).\(ipv4 >> 16 & 255).\(ipv4 >> 8 & 255).\(ipv4 & 255):\(port)"
    }
    let shifts: [UInt64] = [48, 32, 16, 0]
    let groups = [high, low].flatMap { half in shifts.map { String(UInt16(truncatingIfNeeded: half >> $0), radix: 16) }
    }
    return "[\(groups.joined(separator: ":"))]:\(port)"
  }
}

extension ByteBuffer {
  mutating func append(_ address: GossipAddress) {
    append(bigEndian: address.high)
    append(bigEndian: address.low)
    append(bigEndian: address.port)
  }
}
