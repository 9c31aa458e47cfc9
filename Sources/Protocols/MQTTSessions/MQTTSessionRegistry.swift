public import Core
public import ShardAPI

/// An event loop's bookkeeping for stored sessions: the requests that wait for shards, the saves that are due, and the
/// closings to retry. `Connection` identifies the event loop's clients.
public struct MQTTSessionRegistry<Connection: Hashable & Sendable> {
  public enum PendingRequest {
    case open(Connection, SessionOpening)
    /// For the connection that chose this random number for its opening.
    case save(Connection, UInt64)
    /// Repeated until it is answered. Otherwise the session would remain owned for as long as this node runs.
    case close(SessionClosing)
    case claim(ShardID)
    /// A due will is being published, or the current value of its topic is being read.
    indirect case will(WillDelivery)
    /// A shard is being asked for the holders of a late will. The `WillHolders` are the total from the shards before
    /// it.
    indirect case holders(WillDelivery, ShardID, WillHolders)
    /// An answer to a notice. It needs no retry: the leader asks again, or stops waiting.
    case answerToLeader
  }

  public struct ShardEntry {
    public var sessions = 0
    /// The edge must ask which sessions it still owns.
    public var mustClaim = false

    public init() {}
  }

  /// The time between two checks for pending work.
  public static var tickInterval: TimeSpan { .milliseconds(100) }
  /// How long to wait before a refused closing is sent again.
  static var closeRetryInterval: TimeSpan { .seconds(1) }

  public let owner: EdgeIdentity
  private var pendingRequests: [Ticket: PendingRequest] = [:]
  private var lastRequest: UInt32 = 0
  public var shardEntries: [ShardEntry]
  /// Connections whose sessions must be saved before output can be sent.
  public private(set) var urgentSaves: [Connection] = []
  /// Connections whose sessions must be saved soon, without duplicates.
  public private(set) var deferredSaves: [Connection] = []
  /// For each client identifier, the closings without a final answer, and when to retry the refused ones. Each belongs
  /// to a session in a shard's table, which bounds their number.
  private var closings = ByteKeyTable<[(retryAt: Instant?, closing: SessionClosing)]>()
  /// When to save the sessions in which only the cursors have changed.
  public var nextIdleSave = Instant.zero
  public var isTicking = false

  public init(owner: EdgeIdentity, shards: Int) {
    self.owner = owner
    shardEntries = [ShardEntry](repeating: ShardEntry(), count: shards)
  }

  /// Stores a request until its reply arrives, and returns a ticket for it.
  public mutating func ticket(for request: PendingRequest) -> Ticket {
    lastRequest &+= 1
    let ticket = Ticket(.sessions, lastRequest)
    pendingRequests[ticket] = request
    return ticket
  }

  /// Removes and returns the request with this ticket, or nil if the ticket belongs to something else.
  public mutating func complete(_ ticket: Ticket) -> PendingRequest? {
    pendingRequests.removeValue(forKey: ticket)
  }

  /// Saves the session at the end of this turn.
  public mutating func queueUrgentSave(_ connection: Connection) { urgentSaves.append(connection) }

  public mutating func removeUrgentSaves() -> [Connection] {
    defer { urgentSaves.removeAll(keepingCapacity: true) }
    return urgentSaves
  }

  /// Saves the session soon.
  public mutating func queueDeferredSave(_ connection: Connection, _ persistence: MQTTSessionPersistence) {
    guard !persistence.isQueued else { return }
    persistence.isQueued = true
    deferredSaves.append(connection)
  }

  /// Removes and returns the deferred saves that are due. A session that was saved within `interval` remains in the
  /// list. A session that has ended or has nothing to save is removed from it.
  public mutating func removeDueSaves(
    at now: Instant, every interval: TimeSpan, _ persistence: (Connection) -> MQTTSessionPersistence?
  ) -> [Connection] {
    var due: [Connection] = []
    deferredSaves.removeAll { connection in
      guard let persistence = persistence(connection), !persistence.isLost else { return true }
      if now - persistence.savedAt < interval || persistence.isSaving { return false }
      persistence.isQueued = false
      if persistence.hasUnsavedProgress || persistence.canBeginSave { due.append(connection) }
      return true
    }
    return due
  }

  public func isClosing(_ client: Bytes) -> Bool { client.withUnsafeBytes { closings.index(of: $0) != nil } }

  public mutating func beginClosing(_ closing: SessionClosing, retryAt: Instant? = nil) {
    let index = closing.save.claim.client.withUnsafeBytes { closings.insert($0, default: []).index }
    closings[at: index].append((retryAt, closing))
  }

  public mutating func endClosing(_ claim: SessionClaim) {
    claim.client.withUnsafeBytes { client in
      guard let index = closings.index(of: client) else { return }
      closings[at: index].removeAll { $0.closing.save.claim == claim }
      if closings[at: index].isEmpty { closings.remove(client) }
    }
  }

  public mutating func retryClosing(_ closing: SessionClosing, at now: Instant) {
    beginClosing(closing, retryAt: now + Self.closeRetryInterval)
  }

  /// Removes and returns the refused closings that must be sent again now.
  public mutating func removeDueClosings(at now: Instant) -> [SessionClosing] {
    (0..<closings.count).reversed().flatMap { removeClosings(at: $0) { $0 <= now } }
  }

  /// Removes and returns the refused closings of a client that is back.
  public mutating func removeRefusedClosings(of client: Bytes) -> [SessionClosing] {
    client.withUnsafeBytes { closings.index(of: $0) }.map { removeClosings(at: $0) { _ in true } } ?? []
  }

  private mutating func removeClosings(at index: Int, isDue: (Instant) -> Bool) -> [SessionClosing] {
    let due = closings[at: index].filter { $0.retryAt.map(isDue) == true }
    for each in due { endClosing(each.closing.save.claim) }
    return due.map(\.closing)
  }

  public var isActive: Bool { !closings.isEmpty || !deferredSaves.isEmpty || shardEntries.contains { $0.sessions > 0 } }
}
