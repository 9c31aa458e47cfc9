internal import Clocks
internal import Core
internal import Hosting
internal import Wire

/// One TCP connection of the cluster port. Only its event loop may use it.
final class LinkConnection {
  enum Purpose {
    /// Another node opened it.
    case accepted
    /// This node opened it as a link.
    case dialled(Dial)
    /// This node opened it for one gossip request.
    case gossipRequest(ticket: UInt64, Bytes)
  }

  enum Phase {
    case connecting
    case handshake
    /// Authenticated. The first message has not arrived yet.
    case greeting
    case linked
    /// Input is ignored. The connection closes when its remaining output was sent.
    case finishing
  }

  let key: SlotKey
  let stream: any LinkStream
  let purpose: Purpose
  let address: SocketAddress
  var phase: Phase

  var channel: LinkChannel?
  /// The identity of the other node, after it was accepted.
  var hello: NodeHello?
  /// The newest level that both nodes support.
  var level = FormatLevel.baseline

  /// Received bytes of an incomplete frame.
  var incompleteInput = ByteBuffer()
  /// Complete messages for which the turn had no time left. Nothing more is read until they are handled.
  var waiting: [Bytes] = []
  /// Frames. The bytes from `sent` on were not passed to the stream yet.
  var outgoing = ByteBuffer()
  var sent = 0
  /// This connection's part of `QueuedLinkBytes`. Only `LinkPort.updateBudget` changes either.
  var budgetedBytes = 0
  /// The size of the live lane after the last push or publish. The limit for other messages applies on top of this size.
  var queuedAfterMessages = 0
  /// Samples of where the live lane ended at earlier times. They give the age of the lane's first byte without a
  /// timestamp for each message.
  var liveMarks: [(end: Int, time: RunningInstant)] = []
  /// They enter the live lane together, before its next message or when their timer expires.
  var heldHeartbeats: [AttachmentHeartbeat] = []
  var hasHeartbeatTimer = false
  /// Sent after everything that waits.
  var pendingDisconnect: NodeDisconnect?

  /// The stream's buffer is full. An event reports when it has space.
  var isBlocked = false
  /// The connection will be written to at the end of this turn.
  var isWriteScheduled = false
  /// The stream may have more data than was read in this turn.
  var isReadDeferred = false
  var isClosed = false
  /// Whether the host has been told that the link is gone, so that a new connection may be opened while this one is
  /// still closing.
  var isDetached = false
  /// All data was sent, and the sending side is closed.
  var hasFinishedSending = false
  /// Counts towards the limit of simultaneous gossip answers.
  var isAnsweringGossip = false
  /// The peer will send no more data, but its last bytes may still be unread.
  var peerHasFinished = false

  var timer = TimerID.none
  var lastReceivedAt: RunningInstant
  var linkedSince: RunningInstant?
  var roundTrip: TimeSpan?
  var lastPongAt: RunningInstant?

  init(key: SlotKey, stream: any LinkStream, purpose: Purpose, address: SocketAddress, now: RunningInstant) {
    self.key = key
    self.stream = stream
    self.purpose = purpose
    self.address = address
    phase = .connecting
    lastReceivedAt = now
  }

  var id: ConnectionID { ConnectionID(key: key) }

  var dial: Dial? { if case .dialled(let dial) = purpose { dial } else { nil } }

  var isAccepted: Bool { if case .accepted = purpose { true } else { false } }

  /// The address for reported problems. For an accepted connection the port has no meaning.
  var issueAddress: SocketAddress { isAccepted ? address.anyPort : address }

  var peer: LinkPeer? {
    hello.map { LinkPeer(node: $0.node, connection: id, roles: $0.roles, dialled: dial != nil) }
  }

  var unsent: Int { outgoing.count - sent }
}

/// An outgoing link that this node keeps open: the target node, the current connection, and the state of the retries.
final class Dial {
  let node: NodeID
  /// The node's name, for reported problems. Empty if it is unknown.
  var name: String
  var address: SocketAddress
  var key = SlotKey(index: 0, generation: 0)
  /// The current connection or connection attempt.
  var connection: SlotKey?
  var timer = TimerID.none
  var failures = 0
  var problem: String?
  var wasLinked = false

  init(node: NodeID, name: String, address: SocketAddress) {
    self.node = node
    self.name = name
    self.address = address
  }
}

extension NodeDisconnect.Reason {
  /// Whether a retry can succeed soon.
  var isTemporary: Bool {
    switch self {
    case .draining, .sameIdentity: true
    case .wrongCluster, .removed, .version, .ownAddress, .oldIncarnation, .crowded, .unreadable, .otherNode: false
    }
  }
}
