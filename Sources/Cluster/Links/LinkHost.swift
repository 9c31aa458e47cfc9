public import Core
public import Hosting
public import Wire

/// The owner of a `LinkPort`. It receives links and messages, and may call the port from these methods.
public protocol LinkHost: AnyObject {
  /// The clocks at this moment, for the answer to a ping.
  var clocks: PeerClocks { get }
  /// The clock for round trips, at this moment. It counts pauses, and also the time in which the machine was suspended.
  var uptime: Instant { get }
  /// A node has answered a ping. It has read its clocks at some time during the round trip.
  func received(_ clocks: PeerClocks, from node: NodeID, roundTrip: Range<Instant>)
  /// A link is open. If `dialled` is true, this node can `send` to the other one. Otherwise it can only `answer` on
  /// this connection.
  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID)
  /// A link is closed. Queued messages that were not sent are lost.
  func unlinked(_ node: NodeID, dialled: Bool, connection: ConnectionID)
  /// A message from a linked node. Messages about the link itself are not passed on.
  func received(_ message: NodeMessage, from peer: LinkPeer)
  /// Reports a problem to users, at most once per `LinkSettings.issuePeriod` for each kind and peer.
  func reportIssue(_ fact: LinkIssue)
}

/// Identifies a connection of a port. It is never reused.
public struct ConnectionID: Hashable, Sendable {
  let key: SlotKey
}

/// The sender of a message, and the connection for the answer.
public struct LinkPeer: Hashable, Sendable {
  public let node: NodeID
  public let connection: ConnectionID
  public let roles: NodeRoles
  /// True if this node opened the link, so the message is an answer. Otherwise it is a request.
  public let dialled: Bool

  public init(node: NodeID, connection: ConnectionID, roles: NodeRoles, dialled: Bool) {
    self.node = node
    self.connection = connection
    self.roles = roles
    self.dialled = dialled
  }
}

/// The status of a link, for operators.
public struct LinkStatus: Sendable {
  public enum State: Hashable, Sendable {
    case connecting
    /// Authenticating and identifying the other node.
    case greeting
    case linked
    /// Waiting before the next attempt.
    case waiting
  }

  public let node: NodeID
  public let address: SocketAddress
  public let dialled: Bool
  public let state: State
  /// The round-trip time of the last ping, measured by the side that opened the link.
  public let roundTrip: TimeSpan?
  /// The number of bytes that wait to be sent.
  public let queuedBytes: Int
  /// When the link was opened.
  public let linkedSince: RunningInstant?
  /// The number of failed attempts since the last stable link.
  public let failures: Int
  /// The last problem; nil while linked.
  public let problem: String?
}

/// The counters of a `LinkPort` since the node started.
public struct LinkCounters: Sendable {
  public var dials = 0
  /// Outgoing links that were opened again after a disconnect.
  public var reconnects = 0
  public var accepted = 0
  public var linked = 0
  public var unlinked = 0
  public var messagesReceived = 0
  public var messagesSent = 0
  public var bytesReceived = 0
  public var bytesSent = 0
  /// Peers that do not have the secret, or do not use this protocol.
  public var handshakesRefused = 0
  /// Accepted connections that did not identify themselves in time, or were closed because there were too many.
  public var unidentifiedDropped = 0
  /// Links that were closed because nothing was received.
  public var timeouts = 0
  /// Messages that were refused because their lane was full.
  public var overflows = 0
  /// Links that were closed because the other side did not read its responses.
  public var tooSlow = 0
  /// Connections on which data was changed in transit.
  public var invalidFrames = 0
  /// Messages that were not sent because they were too long.
  public var messagesTooLong = 0
  public var gossipRequests = 0
  public var gossipAnswered = 0
  /// Accepted hellos, and links that this node refused or ended, by reason.
  public var wire = WireCounters()
  /// Links that other nodes refused or ended, by reason.
  public var wireFromPeers = WireCounters()

  public init() {}
}
