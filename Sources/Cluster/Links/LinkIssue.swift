public import Core
public import Hosting
public import Wire

/// A problem with the cluster port that users should know about.
public struct LinkIssue: Hashable, Sendable, CustomStringConvertible {
  public enum Kind: Hashable, Sendable {
    /// The other side does not have the secret, or does not use this protocol.
    case handshakeFailed
    /// The other side did not identify itself in time.
    case handshakeTimeout
    case tooManyUnidentified
    /// This node ended the link for this reason.
    case disconnectedByThisNode(NodeDisconnect.Reason)
    /// The other node ended the link for this reason.
    case disconnectedByPeer(NodeDisconnect.Reason)
    case unreachable
    /// Nothing was received on a link for too long.
    case linkTimeout
    /// A node opened a new link while its old one was still open.
    case replaced
    /// The other node does not read its responses.
    case tooSlow
    /// The queue of live messages for the other node is full.
    case behind
    /// Data was changed in transit.
    case invalidFrame
    /// A message was longer than the limit.
    case messageTooLong
    /// The kernel does not support an operation on a socket.
    case socketError
    /// Datagrams could not be decrypted.
    case undecryptableGossip
    /// A node of another cluster has the same secret.
    case foreignGossip
    /// Like `foreignGossip`, if the other node is known to be a broker.
    case foreignBroker
    /// A node with another `--cluster-name` has the same secret.
    case otherClusterName
    /// A cluster contacts a node that has not asked to join it.
    case uninvited
    /// An address in `--join` belongs to the node itself.
    case ownJoinAddress
    /// No node answers at an address in `--join`.
    case joinFailed
    /// The node at an address in `--join` belongs to another cluster.
    case joinRefused
  }

  public let kind: Kind
  public let address: SocketAddress?
  public let node: NodeID?
  /// The problem and its solution.
  public let text: String

  public var description: String { text }
}

/// Limits how often the same kind of problem is reported for the same peer.
struct IssueThrottle: Sendable {
  private struct Key: Hashable {
    let kind: LinkIssue.Kind
    let address: SocketAddress?
  }

  private let period: TimeSpan
  private var lastReported: [Key: RunningInstant] = [:]

  init(period: TimeSpan) { self.period = period }

  mutating func shouldReport(_ kind: LinkIssue.Kind, _ address: SocketAddress?, at now: RunningInstant) -> Bool {
    let key = Key(kind: kind, address: address)
    if let last = lastReported[key], now - last < period { return false }
    if lastReported.count >= LinkBounds.rememberedIssues {
      lastReported = lastReported.filter { now - $0.value < period }
      // More different problems than this within one period are probably an attack, and the log has enough entries
      // about it.
      if lastReported.count >= LinkBounds.rememberedIssues { return false }
    }
    lastReported[key] = now
    return true
  }
}

extension SocketAddress {
  /// The address without its port.
  var anyPort: SocketAddress {
    var address = self
    address.port = 0
    return address
  }
}
