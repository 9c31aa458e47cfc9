public import Gossip

/// Why a handshake between two nodes failed. Both sides report the same reason, regardless of which one found it.
public enum LinkHandshakeError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The other side does not use this protocol.
  case notTidings
  case unsupportedVersion(ours: ClosedRange<UInt8>, theirs: ClosedRange<UInt8>)
  /// The initiator uses this key for sending, but the responder does not have it.
  case unknownKey(SealKeyID)
  /// The key identifier is known, but the proof is invalid, or earlier data was replayed.
  case invalidMAC
  /// The message has the right protocol but invalid content.
  case malformed

  /// Describes the problem and the solution.
  public var description: String {
    switch self {
    case .notTidings:
      "the other end is not a Tidings node; check the address and the port (links use the port of --cluster)"
    case .unsupportedVersion(let ours, let theirs):
      "the nodes have no link protocol version in common: this node supports \(LinkHandshakeError.text(ours)), the other \(LinkHandshakeError.text(theirs)); "
        + "upgrade the older one through a release that supports both"
    case .unknownKey(let key):
      "the connecting node uses key \(key.hexadecimal), which the other node does not have; "
        + "add that secret as another line to the other node's --cluster-secret-file, or check that both nodes belong to the same cluster"
    case .invalidMAC:
      "the other node could not prove that it has the cluster secret, or data was changed in transit; "
        + "check that both nodes have the same --cluster-secret-file, and check the network between them"
    case .malformed:
      "the other node sent an invalid handshake message; data was changed in transit, or its release is incompatible"
    }
  }

  private static func text(_ versions: ClosedRange<UInt8>) -> String {
    versions.count == 1 ? "\(versions.lowerBound)" : "\(versions.lowerBound) to \(versions.upperBound)"
  }
}
