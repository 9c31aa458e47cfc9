internal import Core

extension FieldReader<GossipError> {
  /// Reads an address, which is in network byte order in every message.
  @_lifetime(self: copy self)
  mutating func address() throws(GossipError) -> GossipAddress {
    GossipAddress(high: try u64().byteSwapped, low: try u64().byteSwapped, port: try u16().byteSwapped)
  }
}
