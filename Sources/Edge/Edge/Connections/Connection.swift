internal import Access
internal import Clocks
internal import Core
internal import Reading

/// One client's socket and its state. It is confined to its reactor.
///
/// An idle subscriber consists of this object and its entry in an `Audience`. Its buffers are empty and own no memory. Small
/// properties stand together, so that the object needs no padding.
final class Connection {
  let key: SlotKey
  let socket: ClientSocket
  private var memberNumber: Int32 = 0
  unowned(unsafe) let edge: EdgeReactor
  /// The protocol that the client speaks. It can change, for example to a WebSocket.
  var client: any ClientProtocol {
    didSet { isExpiryAnnounced = false }
  }
  var output = OutputQueue()

  /// Who the client is, and what it may do. `AccessService.apply` counts the connection for its user.
  var access: ClientAccess {
    didSet {
      oldValue.usage?.update { $0.disconnect() }
      if oldValue.digest != nil { oldValue.connections.remove(key) }
      if access.digest != nil { access.connections.insert(key) }
      if access.identity.expiresAt != oldValue.identity.expiresAt { isExpiryAnnounced = false }
    }
  }

  /// The audience that the connection is a member of.
  var audience: Audience?
  var memberIndex: Int {
    get { Int(memberNumber) }
    set { memberNumber = Int32(newValue) }
  }
  /// Reads for the client until the client can join its audience.
  var reader: Reader?

  var extras: ConnectionExtras?
  var lastActive: Instant
  /// How many requests the event loop had sent to the shards before this connection.
  let earlierRequests: UInt64
  var timer: TimerID?

  /// Whether the client connected through the loopback interface.
  let isFromLoopback: Bool
  /// The part of the budget that this connection uses. A connection from the reserve may send one health check and
  /// nothing else.
  var budgetPool = ConnectionBudget.Pool.regular
  /// The socket accepted less than it was given. The poller reports when it is writable again.
  var isBlocked = false
  /// Whether the client was told when its credentials expire.
  var isExpiryAnnounced = false
  /// Whether the connection is written to at the end of this turn.
  var isWriteScheduled = false
  /// Whether the connection is in `readersToAdvance` because of its own progress.
  var isReaderScheduled = false
  var closesWhenSent = false
  var isClosed = false
  /// Whether closing the connection discards what the client has not received.
  var discardsOutput = false
  /// The socket may contain more input than was read in this turn.
  var mayReadMore = false
  /// The peer has closed its sending side. Its last bytes may still be in the socket.
  var peerHasShutDown = false

  init(_ edge: EdgeReactor, key: SlotKey, socket: ClientSocket, client: any ClientProtocol, now: Instant, isFromLoopback: Bool) {
    self.edge = edge
    self.key = key
    self.socket = socket
    self.client = client
    access = edge.access.everybody
    earlierRequests = edge.requestNumbers.last
    lastActive = now
    self.isFromLoopback = isFromLoopback
  }
}

extension Connection {
  var acceptsInput: Bool { !isClosed && !client.traits.contains(.discardsInput) }
  var isInputPaused: Bool { client.isInputPaused(self) }
}

/// Output that belongs to one connection: responses, and messages that a reader sends while it catches up.
///
/// Bytes that several clients receive come first. They are references, not copies: the rest of a message of the
/// audience's stream that the socket accepted only partly, or a current value.
struct OutputQueue: ~Copyable {
  /// The memory that an HTTP connection keeps between responses.
  static let keptCapacity = 4096
  /// The memory that an event loop keeps for the next large output.
  static let largestSpare = 1 << 20

  struct SharedSegment {
    var start: UnsafeRawPointer
    var count: Int
    var owner: Owner

    /// What keeps the bytes in memory.
    enum Owner {
      case arena(EventFormat, chunk: Int)
      case body(SharedBody)
      /// The connection's own output, which a shared body follows.
      case own(Bytes)
    }

    /// The part of `piece` from `sent` on. The caller has retained `piece`.
    init(_ piece: RenderArena.Piece, of format: EventFormat, from sent: Int = 0) {
      start = piece.start + sent
      count = piece.count - sent
      owner = .arena(format, chunk: piece.chunk)
    }

    init(_ body: SharedBody) {
      start = body.bytes.readPointer
      count = body.bytes.count
      owner = .body(body)
    }

    init(own bytes: Bytes) {
      start = bytes.readPointer
      count = bytes.count
      owner = .own(bytes)
    }
  }

  var sharedSegments: [SharedSegment] = []
  var own = ByteBuffer()
  var sent = 0

  var isEmpty: Bool { own.count == sent && sharedSegments.isEmpty }
  var pendingBytes: Int {
    var total = own.count - sent
    for rest in sharedSegments { total += rest.count }
    return total
  }

  /// The memory that no other client shares. A buffer of the size of the event loop's spare one counts only as far as it is used.
  var ownBytes: Int {
    var total = own.capacity > Self.largestSpare ? own.capacity : own.count
    for segment in sharedSegments { if case .own(let bytes) = segment.owner { total += bytes.count } }
    return total
  }

  /// Queues a body after everything that is already queued.
  mutating func append(_ body: SharedBody) {
    if own.count > sent {
      own.removeFirst(sent)
      var before = ByteBuffer()
      swap(&before, &own)
      sharedSegments.append(SharedSegment(own: before.freeze().compacted))
    } else {
      own.removeAll()
    }
    sent = 0
    if body.bytes.count > 0 { sharedSegments.append(SharedSegment(body)) }
  }

  /// Moves the unsent bytes to the front once most of the buffer has been sent. A buffer that is filled as fast as it
  /// drains would otherwise keep everything it ever sent.
  mutating func compact() {
    guard sent > Self.keptCapacity, sent > own.count / 2 else { return }
    own.removeFirst(sent)
    sent = 0
  }

  /// Frees the bytes that have been sent. Idle connections keep no memory.
  mutating func releaseSent(keepingMemory: Bool, spare: inout ByteBuffer) {
    if own.count == sent {
      sent = 0
      if own.capacity > max(Self.keptCapacity, spare.capacity), own.capacity <= Self.largestSpare {
        own.removeAll()
        swap(&own, &spare)
      }
      own.removeAll(keepingCapacity: keepingMemory && own.capacity <= Self.keptCapacity)
    }
  }
}
