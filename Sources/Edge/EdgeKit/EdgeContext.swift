public import Access
public import Clocks
public import Core
public import Reading
public import ShardAPI

/// The edge of one event loop, as the services of protocols and features see it. It cannot publish or read: that
/// needs a `Client`, or the `NodeAuthority`.
public typealias EdgeContext = any EdgeCommands

/// The fields of an edge that a service reads directly, without a dynamic call.
open class EdgeState {
  public let id: EdgeLoopID
  public let settings: EdgeSettings
  /// They can change in any turn; see `Registry.settingsChanged`.
  public package(set) final var clusterSettings = ClusterSettings()
  /// It grows by one shard at a time, never while a plug-in runs; see `Registry.shardSplit`.
  public package(set) final var shardMap: ShardMap
  public let renderer: EventRenderer
  /// What only the whole node knows and can do.
  public unowned let node: any NodeControl
  /// For every loop whose length depends on the number of clients, or on what they hold.
  public let jobs: Jobs
  public final var counters = EdgeCounters()
  public final var requestNumbers = RequestNumbers()
  /// For building output whose length is needed first. Never used across calls.
  public final var scratch = ByteBuffer(capacity: 4096)
  /// Whether clients are restricted at all.
  public package(set) final var isAccessEnforced: Bool
  public package(set) final var isDraining = false
  /// Why the node serves no client: its cluster has access control, and it has none.
  public package(set) final var lockout: String?
  public let refusals = RefusalLog()
  package final var namelessServer: NamelessServer?
  public private(set) final var observer: (any ClientObserver)?
  package final var outputs = OutputPool()
  /// Up to where the protocol that is receiving has released its input.
  package final var releasedOffset = 0

  // The services that act for a client. They refer to the edge, so it sets them last, but before it installs plug-ins.
  public package(set) final var signIns: (any SignInCommands)!
  public package(set) final var renewals: (any RenewalCommands)!
  public package(set) final var grants: (any GrantCommands)!
  public package(set) final var polling: (any PollCommands)!
  public package(set) final var publishers: (any PublisherCommands)!
  public package(set) final var socketFacts: (any SocketFacts)!
  public package(set) final var administration: (any AdministrationCommands)!

  package init(id: EdgeLoopID, settings: EdgeSettings, node: any NodeControl, jobs: Jobs) {
    self.id = id
    self.jobs = jobs
    self.settings = settings
    self.node = node
    shardMap = settings.firstShardMap
    renderer = EventRenderer(cluster: settings.cluster, shardMap: settings.firstShardMap)
    isAccessEnforced = settings.access.state.control != nil
  }

  /// Why a new connection of MQTT or Redis is refused, or nil.
  public final var unavailability: String? {
    isDraining
      ? "This node is draining. Connect to another node."
      : settings.isForming ? "This node is not part of a cluster yet." : lockout
  }

  /// An observer is called for every message, so set one only while it is needed.
  open func setObserver(_ observer: (any ClientObserver)?) { self.observer = observer }
}

public protocol EdgeClock: AnyObject {
  /// The monotonic time and the time of day of the current turn.
  var now: Instant { get }
  var wallTime: WallTime { get }
  /// The time without the pauses of the node. Timers run by it. Measure a client's silence with it.
  var runningTime: RunningInstant { get }
  /// The current time by the clock of the record's shard. It decides whether the record has expired.
  func time(of record: RecordView, _ shard: ShardID) -> WallTime
  /// The key is from `Registry.addTimer`.
  func schedule(_ timer: TimerKey, after span: TimeSpan)
  /// Requests another turn without sleeping.
  func requestImmediateTurn()
  /// An unpredictable number. This is the edge's only source of randomness.
  func randomNumber() -> UInt64
}

public protocol EdgeCommands: EdgeState, EdgeClock {
  /// The current rules; nil if everybody may do everything.
  var accessControl: AccessControl? { get }
  /// Whether a client without credentials may subscribe to all these filters now.
  func allowsAnyone(toRead filters: [Filter]) -> Bool

  /// Nil if the client has gone.
  func client(_ key: SlotKey) -> Client?
  func client(inSlot slot: Int) -> Client?
  /// The slots that can have a client. Visit them in a job.
  var clientSlots: Range<Int> { get }

  /// Sends a request of a service to a feature; any other traps. The reply comes to `Registry.receive`.
  ///
  /// It is charged but never refused, so call a client's `checkWriteLimit` before accepting its work.
  func ask(_ shard: ShardID, _ ticket: Ticket, _ operation: ShardRequest.Operation, paidBy account: Account)
  /// Whether records of this size join the shard's earlier ones in one batch. A shard refuses each batch on its own.
  func hasRoom(for bytes: Int, in shard: ShardID) -> Bool

  /// Accepts a client within the connection of another one.
  func accept(_ socket: any CarriedSocket, within carrier: Client, speaking listener: ListenerProtocol)
  func socketReady(of client: SlotKey, _ events: SocketEvents)
}

extension EdgeCommands {
  /// Returns a number in `0 ..< bound`.
  public func randomNumber(below bound: Int) -> Int { Int((randomNumber() >> 11) % UInt64(bound)) }

  /// A random delay, so that clients that are disconnected together do not reconnect together.
  public func reconnectMilliseconds() -> Int {
    settings.reconnectMilliseconds / 2 + randomNumber(below: max(1, settings.reconnectMilliseconds))
  }

  /// The cursor of a new subscription, with the start in each of its shards.
  public func makeCursor(for query: ReadQuery, subscription: String = "") -> SubscriptionCursor {
    let given = query.start.clientCursor
    var own = query
    if let given { own.start = .resume(translate(given, for: query.filters)) }
    var cursor = SubscriptionCursor(own, subscriptionID: subscription, in: settings.cluster, shardMap: shardMap)
    if let given, given.cluster != own.start.clientCursor?.cluster { cursor.foreignCursor = given.description }
    return cursor
  }

  /// Turns a cursor from before a restore into one of this cluster. Any other cursor is returned unchanged.
  public func translate(_ cursor: ClientCursor, for filters: [Filter]) -> ClientCursor {
    guard cursor.cluster != settings.cluster else { return cursor }
    return cursor.translated(by: clusterSettings, for: filters, into: settings.cluster, map: shardMap) ?? cursor
  }

  /// Refuses a cursor with a shard that is not even planned. For a planned one, the reader waits.
  public func check(_ start: ReadQuery.Start) throws(Problem) {
    guard let cursor = start.clientCursor, cursor.cluster == settings.cluster, shardMap.isOlder(than: cursor),
      !isAwaited(cursor.newestShard)
    else { return }
    throw .unknownShard
  }

  /// Whether the shard is planned, but not in `shardMap` yet. Another edge may have learned of its split first.
  public func isAwaited(_ shard: ClientShard) -> Bool {
    !shardMap.contains(shard) && clusterSettings.plannedMap.contains(shard)
  }

  /// The shards that exist, and those that are being split off.
  public var newestMap: ShardMap {
    clusterSettings.plannedMap.count > shardMap.count ? clusterSettings.plannedMap : shardMap
  }

  public func shard(of topic: Bytes) -> ShardID { shardMap.shard(of: topic) }
}

extension Problem {
  public static var unknownShard: Problem {
    Problem(
      .unavailable, "The cursor names a shard that this node does not know yet. Try again in a moment.",
      cause: .electing)
  }
}

/// What one edge event loop has counted since it started.
public struct EdgeCounters: Sendable {
  public var accepted = 0
  public var refused = 0
  /// Clients with a wrong password, or a token that is not valid.
  public var signInsRefused = 0
  /// Requests that no rule allows.
  public var requestsRefused = 0
  public var requests = 0
  public var published = 0
  public var publishErrors = 0
  public var unstored = 0
  /// Unstored messages that a subscriber did not receive because it was behind, once for each such subscriber.
  public var unstoredDropped = 0
  public var pushes = 0
  public var gaps = 0
  public var fellBehind = 0
  /// Clients that were disconnected because they received nothing for `writeTimeout`.
  public var writeTimeouts = 0
  public var reads = 0
  public var cacheReads = 0
  /// Reads that were answered by an identical read of another subscriber.
  public var sharedReads = 0
  public var protocolErrors = 0

  public init() {}
}
