internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// One client of an event loop: its socket, and how it receives messages. This is the `Client` that protocols see. Only
/// the thread of its `EdgeLoop` uses it.
///
/// The extensions implement the commands of a protocol:
///
/// - `+Access` and `+SigningIn`: permissions, and the limits for a client that has not signed in.
/// - `+Publishing`: checks and charges a message, and adds it to the batch of its shard.
/// - `+Reading` and `+Waiting`: subscriptions, and delivery while the client has its own `reader`.
/// - `+Pages` and EdgeLoop+Requests.swift: single requests to a shard.
/// - `+Management`: tells plug-ins that the client has connected, subscribed or left.
///
/// A connection ends in two steps. `EdgeLoop.detach` ends its protocol and subscriptions, after which
/// `acceptsProtocol` is false and only queued output is sent. `EdgeLoop.close` detaches if necessary, sets
/// `isClosed` and frees the slot. Any call of the protocol can take either step.
///
/// Every idle client has a `Connection`, so it stores only what most clients need, and no buffers. The rest is in
/// `extras`. Small properties stand together to avoid padding.
final class Connection: ClientState {
  /// Whether the client was told when its credentials expire.
  var isExpiryAnnounced = false
  /// Whether the reader is already due to advance, through `readersToAdvance` or in the connection's next turn. Waking
  /// a whole audience does not set this flag.
  var isReaderScheduled = false
  /// The socket may contain more input than was read in this turn.
  var mayReadMore = false
  /// Whether a subscription wants only the newest message of each topic.
  var wantsNewest = false
  /// The client is too far behind for unstored messages, until it has caught up.
  var dropsUnstored = false
  /// A copy of the session's `profile.traits`, so that reading and writing need not call the session.
  private(set) var traits: ClientTraits
  /// The index in `EdgeLoop.transports`. An open connection counts in `connections` of that transport.
  private var transportNumber: UInt8

  let socket: ClientSocket
  private var memberNumber: Int32 = 0
  /// The audience whose shared stream the client receives. Joining an audience ends the `reader`, and a member that
  /// falls behind gets a new reader.
  var audience: Audience?
  /// The index in `audience.members`, valid while `audience` is set. It changes when another member leaves.
  var memberIndex: Int {
    get { Int(memberNumber) }
    set { memberNumber = Int32(newValue) }
  }
  /// Reads for the client until the client can join its audience.
  var reader: Reader?

  /// Use `changeExtras`, which allocates the extras on demand and frees them when they are unused.
  var extras: ConnectionExtras?
  /// The number of requests that the event loop had sent before this connection opened. See `RequestNumbers`.
  let earlierRequests: UInt64
  var timer = TimerID.none

  @inline(__always) var edge: EdgeLoop { unsafeDowncast(loop, to: EdgeLoop.self) }

  init(_ edge: EdgeLoop, key: SlotKey, socket: ClientSocket, session: any ClientProtocol) {
    self.socket = socket
    earlierRequests = edge.requestNumbers.last
    let profile = session.profile
    traits = profile.traits.subtracting(.isOfNode)
    transportNumber = UInt8(profile.transport.index)
    super.init(edge, key: key, session: session, access: edge.access.everybody)
    transport.connections += 1
  }

  func markAsOfNode() { traits.insert(.isOfNode) }

  /// Asks the edge to check this connection within a second. See `VisitSchedule`.
  func requestVisit() { edge.visits.request(Int(key.index)) }

  /// Restarts the watch for expiring credentials. Call it when the credentials or the protocol have changed.
  func watchExpiry() {
    isExpiryAnnounced = false
    if access.identity.expiresAt != nil { requestVisit() }
  }

  var acceptsInput: Bool { !isClosed && !traits.contains(.discardsInput) }
  var isInputPaused: Bool { (isThrottled && traits.contains(.waitsForRate)) || session.isInputPaused(self) }
  var transportIndex: Int { Int(transportNumber) }
  var transport: Transport { edge.transports[transportIndex] }
  var subscriber: (any Subscriber)? { session.profile.subscriber }
  var status: ClientStatus { session.status(of: self) }
  var budgetPool: ConnectionBudget.Pool { isFromReserve ? .reserve : .regular }

  @inline(__always) func notify(_ event: ClientEvent) { session.handle(event, self) }
  @inline(__always) func encodeOutput() { if traits.contains(.encodesOutput) { session.encodeOutput(self) } }
  @inline(__always) func report(_ event: SubscriptionEvent) { session.handle(event, self) }
}

extension ClientCommands {
  /// The client as a `Connection`. The cast is safe because the edge creates no other kind of client.
  var connection: Connection { unsafeDowncast(self, to: Connection.self) }
}

extension Connection: ClientCommands {
  var context: EdgeContext { edge }

  func scheduleWrite() { edge.scheduleWrite(self) }
  func countMemory() { edge.memory.count(self) }
  func setTimer(after span: TimeSpan) { edge.setTimer(self, after: span) }
  func clearTimer() { edge.clearTimer(self) }
  func closeWhenSent() { edge.closeWhenSent(self) }
  func close() { edge.close(self) }

  func resumeInput(evenIfEmpty: Bool) {
    if evenIfEmpty, !isClosed { edge.receiveRest(on: self) }
    edge.resumeReading(self)
  }

  func yieldTurn() -> Bool {
    guard edge.turns.isUsedUp else { return false }
    edge.turns.add(self)
    return true
  }

  func speak(_ session: any ClientProtocol) {
    self.session = session
    keptBytes = 0
    watchExpiry()
    let profile = session.profile
    if !isClosed {
      transport.connections -= 1
      profile.transport.connections += 1
    }
    traits = profile.traits.subtracting(.isOfNode).union(traits.intersection(.isOfNode))
    transportNumber = UInt8(profile.transport.index)
    if !acceptsInput, undecodedBytes > 0 { changeExtras { $0.input.removeAll(keepingCapacity: false) } }
    if peerHasShutDown { announceShutdown() }
  }

  func refuse(with response: Bytes) {
    edge.refuse(socket, from: address, with: response)
    close()
  }
}
