public import Core

/// Why received bytes are rejected. A rejected packet has no effect.
public enum GossipError: FieldReaderError, Hashable, Sendable {
  case tooLong
  case truncated
  case trailingBytes
  case unknownVersion(UInt8)
  case unknownForm(UInt8)
  case unknownKind(UInt8)
  /// The sender belongs to this other cluster. Only an exchange of states shows that the sender is a broker.
  case foreignCluster(ClusterID, isKnownBroker: Bool)
  /// The sender belongs to this other cluster, which was restored from the data of this node's cluster.
  case restoredCluster(ClusterID)
  /// The sender has this name for its cluster, and this node has another.
  case otherClusterName(String?)
  /// This node has no cluster yet, and none of its seeds belongs to the sender's cluster.
  case uninvited
  /// The packet is for a node that had this address before.
  case misdirected
  case malformedProfile
  /// A packet instead of a state, a state instead of a packet, or an answer without a request.
  case unexpected
}
