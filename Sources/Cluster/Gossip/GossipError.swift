public import Core

/// Why received bytes are rejected. A rejected packet has no effect.
public enum GossipError: FieldReaderError, Hashable, Sendable {
  case tooLong
  case truncated
  case trailingBytes
  case unknownVersion(UInt8)
  case unknownForm(UInt8)
  case unknownKind(UInt8)
  /// The sender belongs to another cluster.
  case foreignCluster
  /// The packet is for a node that had this address before.
  case misdirected
  case malformedProfile
  /// A packet instead of a state, a state instead of a packet, or an answer without a request.
  case unexpected
}
