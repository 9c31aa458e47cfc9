internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// One client's socket and its state. It is confined to its reactor.
///
/// An idle subscriber consists of this object and its entry in an `Audience`. It has no buffers. Small
/// properties stand together, so that the object needs no padding.
/// One client of an event loop: its socket, and its place among the subscribers. This is the `Client` that protocols see.
///
/// Every idle client has one, so it stores only what most clients need. The rest is in `extras`.
final class Connection: ClientState {
  /// Whether the client was told when its credentials expire.
  var isExpiryAnnounced = false
  /// Whether the connection's own progress has put it into `readersToAdvance`.
  var isReaderScheduled = false
  /// The socket may contain more input than was read in this turn.
  var mayReadMore = false
  /// Whether a subscription wants only the newest message of each topic.
  var wantsNewest = false
  /// The client is too far behind for unstored messages, until it has caught up.
  var dropsUnstored = false
  /// A copy of the session's `profile.traits`, so that reading and writing need not call the session.
  private(set) var traits: ClientTraits
  private var transportNumber: UInt8

  let socket: ClientSocket
  private var memberNumber: Int32 = 0
  /// The audience that the connection is a member of.
  var audience: Audience?
  var memberIndex: Int {
    get { Int(memberNumber) }
    set { memberNumber = Int32(newValue) }
  }
  /// Reads for the client until the client can join its audience.
  var reader: Reader?

  var extras: ConnectionExtras?
  /// The number of requests that the event loop had sent before this connection opened. See `RequestNumbers`.
  let earlierRequests: UInt64
  var timer = TimerID.none

  @inline(__always) var edge: EdgeReactor { unsafeDowncast(loop, to: EdgeReactor.self) }

  init(_ edge: EdgeReactor, key: SlotKey, socket: ClientSocket, session: any ClientProtocol) {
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
  }

  func refuse(as listener: ListenerProtocol) {
    edge.refuse(socket, from: address, as: listener)
    close()
  }
}
