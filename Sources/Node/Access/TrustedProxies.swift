internal import Hosting

/// The proxies whose header `X-Forwarded-For` says where a client connects from (`--trusted-proxies`).
struct TrustedProxies: Sendable {
  /// In IPv6 form: the first `length` bits of the address count.
  private var networks: [(address: SocketAddress, length: Int)] = []

  init() {}

  /// Parses addresses and networks, such as `10.0.0.0/8`.
  init(reading entries: [String], at location: String) throws(UsageError) {
    for entry in entries {
      let parts = entry.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
      let bits = entry.contains(":") ? 128 : 32
      guard let address = SocketAddress(numericHost: String(parts[0])), let length = parts.count == 2 ? Int(parts[1]) : bits,
        (0...bits).contains(length)
      else { throw UsageError("\(location): '\(entry)' is not an IP address or a network", hint: "for example 10.0.0.5, 10.0.0.0/8 or fd00::/64") }
      networks.append((address, 128 - bits + length))
    }
  }

  /// Returns the address of the client. Each proxy appends the address of its peer, so what stands before the first other address can be forged.
  func client(behind peer: SocketAddress, forwardedFor header: String?) -> SocketAddress {
    var client = peer
    var rest = Array((header ?? "").utf8)[...]
    while contains(client), !rest.isEmpty {
      let comma = rest.lastIndex(of: UInt8(ascii: ","))
      let entry = rest[(comma.map { $0 + 1 } ?? rest.startIndex)...].filter { $0 > 0x20 }
      guard let previous = SocketAddress(numericHost: String(decoding: entry, as: UTF8.self)) else { break }
      client = previous
      rest = rest[..<(comma ?? rest.startIndex)]
    }
    return client
  }

  private func contains(_ address: SocketAddress) -> Bool {
    let bits = address.v6Bits
    return networks.contains { network in
      let (high, low) = (bits.high ^ network.address.v6Bits.high, bits.low ^ network.address.v6Bits.low)
      return (high == 0 ? 64 + low.leadingZeroBitCount : high.leadingZeroBitCount) >= network.length
    }
  }
}
