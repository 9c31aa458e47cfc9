public import Gossip
public import Hosting

extension GossipAddress {
  /// Converts the address to the format of the gossip protocol.
  public init(_ address: SocketAddress) {
    let bytes = address.v6Bits
    self.init(high: bytes.high, low: bytes.low, port: address.port)
  }
}

extension SocketAddress {
  /// Converts the address to the format of the kernel.
  public init(_ address: GossipAddress) {
    self = .v6OrMappedV4(high: address.high, low: address.low, port: address.port)
  }
}
