public import Access
public import Clocks
public import Core
public import EdgeKit
internal import Reading
internal import Security
public import ShardAPI

/// Serves the clients of one event loop. It dispatches socket events, the replies of shards and timers, and flushes
/// requests and output at the end of each turn.
///
/// ```
///   socketReady ─▶ Connection ─▶ ClientProtocol ─▶ publishing, reading, … ─ flushRequests ─▶ shards
///   flushOutput ◀─ Connection ◀─ ClientProtocol ◀─ publishing, reading, … ◀─── receive ◀──── shards
/// ```
///
/// The node calls `socketReady`, `timerFired` and `receive`, and `flushRequests` and `flushOutput` at the end of a
/// turn. Everything here runs on that one thread.
///
/// The services, such as `publishing`, `reading` and `access`, hold the state that clients share. The extensions move
/// bytes and manage connections:
///
/// - `+Connections` accepts, writes and closes. `+WriteTimeout` closes clients that receive nothing.
/// - `+Input` reads sockets, and limits the time that input takes in one turn.
/// - `+Requests` matches the replies of shards to the connections that asked.
/// - `+Maintenance` runs once a second, `+Draining` disconnects all clients, and `+Report` collects metrics.
///
/// Work that exceeds the time of a turn is queued. `flushOutput` requests another turn for queued input, output,
/// requests and jobs, so such work never waits for an unrelated event.
public final class EdgeLoop: EdgeState {
  /// The kinds of poll tokens and timers that belong to the edge.
  public static let connectionKind: UInt8 = 1
  static let connectionTimer: UInt8 = 1
  static let maintenanceTimer: UInt8 = 2
  static let drainTimer: UInt8 = 5
  static let turnTimer: UInt8 = 11

  let host: any EdgeHost
  let sockets: EdgeSockets
  unowned let shards: any ShardTransport
  unowned let nodeServices: any NodeServices

  /// Whether publishes must take the slow path, because there are unstored topics or an observer.
  private(set) var examinesPublishes = false
  let publishing: PublishingService
  let fanout: Fanout
  // Set at the end of `init`. They are not `lazy`, which would cost a call for each use.
  private(set) var memory: MemoryBudgets!
  private(set) var pressure: MemoryPressure!
  private(set) var socketMemory: SocketMemory!
  private(set) var connectionBudget: ConnectionBudget!
  private(set) var addressShares: AddressShares!
  private(set) var access: AccessService!
  private(set) var reading: ReadingService!
  private(set) var polls: PollService!
  private(set) var storedCursors: StoredCursorService!
  private(set) var registry: Registry!

  /// The open connections. Slots are reused, so work that waits for a later turn keeps a `SlotKey` and looks the
  /// connection up again. A `Ticket` has only the slot; see `connection(of:)`.
  var connections = SlotTable<Connection>()
  /// One for each transport.
  private(set) var transports: [Transport] = []
  /// By the index of the transport: the protocol that a connection speaks after `detach`.
  private(set) var closingProtocols: [ClosingProtocol] = []
  /// Connections to write to at the end of this turn. `Connection.isWriteScheduled` prevents duplicates. An entry can
  /// have been closed since it was added.
  var connectionsToWrite: [Connection] = []
  /// The time that input may still take in this turn, and the connections that wait for a later turn.
  var turns: InputTurns
  /// Connections whose sockets are full, or were full a second ago.
  var blockedConnections: [SlotKey] = []
  /// While draining: when to disconnect each client.
  var scheduledDisconnects: [DisconnectSchedule] = []

  /// Whether a request was sent to a shard after `flushRequests`. The node forwards such a request only in the next
  /// turn, so `flushOutput` must request that turn.
  var hasLateRequests = false
  /// Counts towards `costlyEventsPerTurn`.
  private var costlyEvents = 0
  /// The last time that was passed to `requestTurn`.
  private var requestedTurn = Instant.zero
  /// The slots that the maintenance must check, and when. A connection without a requested visit costs no time.
  var visits = VisitSchedule()
  var visitedAt = Instant.zero
  /// The gauges from the last round of visits, or from the last report.
  var lastGauges = ClientGauges()
  /// Shared by all connections. Input that a protocol does not consume is copied to `ConnectionExtras.input`.
  let readBuffer = UnsafeMutableRawBufferPointer.allocate(byteCount: EdgeLoop.readBufferSize, alignment: 64)
  let carriedReadBuffer = UnsafeMutableRawBufferPointer.allocate(byteCount: EdgeLoop.readBufferSize, alignment: 64)
  static let readBufferSize = 128 << 10
  /// The maximum number of reads per connection and turn, so that a fast sender does not delay others.
  static let readsPerTurn = 8
  /// The most socket events in one turn that resume a blocked write or close a connection. A turn can bring the events of
  /// thousands of sockets, and `turns` limits only their input.
  private static let costlyEventsPerTurn = 512

  public init(
    edge: EdgeLoopID, settings: EdgeSettings, plugins: [any Plugin], host: any EdgeHost & SocketHost,
    nodeServices: any NodeServices, shards: any ShardTransport
  ) {
    self.host = host
    sockets = EdgeSockets(host)
    turns = InputTurns(host: host, limit: settings.inputTime)
    self.shards = shards
    self.nodeServices = nodeServices
    fanout = Fanout(
      host: host, sockets: sockets, cluster: settings.cluster, shardMap: settings.firstShardMap, limits: settings.fanout
    )
    publishing = PublishingService(shardMap: settings.firstShardMap, key: EdgeKey(edge: host.randomNumber()))
    super.init(
      id: edge, settings: settings, node: nodeServices, jobs: Jobs(slice: settings.jobTime, clock: host.readClock))
    renderer.clock = { [unowned self] in time(of: $0, $1) }
    memory = MemoryBudgets(self)
    pressure = MemoryPressure(self)
    socketMemory = SocketMemory(self)
    connectionBudget = ConnectionBudget(self)
    addressShares = AddressShares(self)
    access = AccessService(self)
    reading = ReadingService(self)
    polls = PollService(self)
    storedCursors = StoredCursorService(self)
    signIns = access
    renewals = access.renewals
    grants = access.grants
    polling = polls
    publishers = fanout
    socketFacts = sockets
    administration = Administration()
    registry = Registry(self, Authority(self))
    for plugin in plugins { plugin.install(in: registry) }
    if registry.providesStoredAccess { access.control?.policy.stored = .unknown }
    for (encoder, transport) in registry.formats { fanout.addFormat(encoder, of: transport) }
    transports = registry.transports
    closingProtocols = transports.map(ClosingProtocol.init)
    visitedAt = now
    scheduleMaintenance()
  }

  deinit {
    readBuffer.deallocate()
    carriedReadBuffer.deallocate()
  }

  /// Pass false while the node's clock may be ahead. Only the timestamps of messages then decide what has expired.
  public func setTimeUsable(_ isUsable: Bool) { fanout.isNodeTimeUsable = isUsable }

  public func use(_ new: ClusterSettings) {
    clusterSettings = new
    examinesPublishes = observer != nil || !new.unstored.isEmpty
    for notify in registry.settingsChanged { notify() }
  }

  /// What a plug-in has added to the registry.
  public func service<Service: AnyObject>(_ type: Service.Type) -> Service { registry.service(type) }

  /// Call this every second, and soon after the status of the cluster has changed.
  public func statusChanged() { for notify in registry.statusChanged { notify() } }

  /// Passes a `ClusterQuestion` to its plug-in. The reply is nil if there is no valid answer.
  public func answer(tag: UInt8, _ question: Bytes, reply: @escaping (Bytes?) -> Void) {
    if let answer = registry.questions[tag] { answer(question, reply) } else { reply(nil) }
  }

  public override func setObserver(_ observer: (any ClientObserver)?) {
    super.setObserver(observer)
    examinesPublishes = observer != nil || !clusterSettings.unstored.isEmpty
    fanout.observer = observer
  }

  // MARK: Splits

  /// Sends the batches that were built with the current shard map, before that map changes. The router divides their
  /// messages between the two halves.
  public func prepareForSplit(of parent: ShardID, at offset: Offset) {
    reading.prepareForSplit(of: parent, at: offset)
    publishing.unstored.flush { shards.send(.publish($1, from: id), to: $0) }
    publishing.flush(at: now) { shards.send(.publish($1, from: id), to: $0) }
  }

  /// The map has one more shard. Call this right after `prepareForSplit`.
  public func adopt(_ map: ShardMap) {
    let child = ShardID(shardMap.count)
    let parent = map.splits[child.index - 1].parent
    shardMap = map
    publishing.adopt(map)
    reading.shardSplit(parent, child)
    for notify in registry.shardSplit { notify(parent, child) }
    reading.resumeSplitWaiters()
  }

  // MARK: Access

  /// Call this after each change of `settings.access`. Connected clients lose what they are no longer allowed, a few
  /// clients in each turn.
  public func accessChanged() { access.applyChanges() }

  /// The result of `NodeServices.check`.
  public func credentialsChecked(_ number: UInt32, _ result: CredentialResult) {
    access.credentialsChecked(number, result)
  }

  /// A throttled password attempt may be checked now.
  public func beginTurn(_ turn: PasswordGate.Turn) { access.beginTurn(turn) }

  // MARK: Events

  public func socketReady(of client: SlotKey, _ events: SocketEvents) {
    guard let connection = connections[client] else { return }
    let isCostly = (connection.isBlocked && events.contains(.writable)) || !events.isDisjoint(with: [.hangup, .error])
    if isCostly, !connection.socket.isCarried {
      costlyEvents += 1
      if costlyEvents > Self.costlyEventsPerTurn { return postpone(events, of: client) }
    }
    handle(events, of: connection)
  }

  private func postpone(_ events: SocketEvents, of client: SlotKey) {
    jobs.start { [unowned self] in
      if let connection = connections[client] { handle(events, of: connection) }
      return false
    }
  }

  @inline(__always) private func handle(_ events: SocketEvents, of connection: Connection) {
    if events.contains(.writable), connection.isBlocked {
      connection.isBlocked = false
      write(connection)
    }
    if events.contains(.peerFinished) || events.contains(.hangup) { connection.peerHasShutDown = true }
    if events.contains(.readable) || connection.peerHasShutDown, !connection.isClosed { read(connection) }
    handleEnd(of: connection, events)
    if connection.peerHasShutDown, !connection.isClosed, reading.halfClosed.add(connection.key) {
      connection.announceShutdown()
    }
  }

  public func timerFired(_ timer: TimerKey) {
    let token = PollToken(rawValue: timer.rawValue)
    switch token.kind {
    case Self.connectionTimer:
      guard let connection = connections[token.slot] else { return }
      connection.timer = .none
      // Polls that have begun together also end together.
      if connection.waitingPoll != nil, turns.isUsedUp {
        return connection.runInTurn { [unowned connection] in connection.edge.polls.finishWaiting(connection) }
      }
      measured {
        if connection.waitingPoll == nil { connection.notify(.timer) } else { polls.finishWaiting(connection) }
      }
    case Self.maintenanceTimer: runMaintenance()
    case Self.drainTimer: disconnectDue()
    case Registry.timerKind: measured(registry.timers[Int(token.slot.index)])
    default: break
    }
  }

  /// Disconnects the clients that want the newest messages. Such a client relies on the last message of each topic for as
  /// long as it is connected.
  public func unstoredMessagesWereDropped() {
    jobs.forEach(clientSlots) { [self] slot in
      if let connection = connections[slot: slot], connection.wantsNewest { memory.disconnect(connection) }
    }
  }

  /// Handles a reply or a push of a shard. Call `deliverPushes` after the last one of a turn.
  public func receive(_ reply: ShardReply) {
    switch reply {
    case .push(let push): reading.pushes.add(.stored(push))
    case .unstored(let push): reading.pushes.add(.unstored(push))
    case .published(let shard, let results): measured { route(results, of: shard) }
    case .read(let page) where registry.receive[page.ticket.owner] != nil:
      measured { _ = registry.receive[page.ticket.owner]?(reply) }
    case .read(let reply) where reply.ticket.owner == .feed: reading.pushes.add(.page(reply))
    case .read(let reply): reading.handle(reply)
    case .interest(let reply): reading.pushes.add(.interest(reply))
    case .feedEnded(let shard, _): reading.pushes.add(.ended(shard))
    // Only the router needs to know.
    case .newLeader, .unstoredAnswer, .epochEnded, .returned: break
    case .history(let answer): connection(of: answer.ticket)?.answer(answer.ticket.number, with: reply)
    case .owned(let answer): connection(of: answer.ticket)?.answer(answer.ticket.number, with: reply)
    case .feature(let signal) where signal.feature == .attachment: registry.leaders.receive(signal)
    case .feature(let message):
      if case .answer(let ticket, _) = message.content, ticket == .none || ticket.owner.connectionSlot != nil {
        connection(of: ticket)?.answer(ticket.number, with: reply)
      } else {
        measured { if registry.receive[.feature(message.feature)]?(reply) != true { counters.protocolErrors += 1 } }
      }
    }
  }

  public var identity: EdgeIdentity { registry.leaders.identity }

  private func route(_ results: [PublishResult], of shard: ShardID) {
    let publishing = publishing
    let now = now
    let isChild = shardMap.inherited(by: shard) > .zero
    var index = 0
    while index < results.count {
      let first = results[index].ticket
      guard let connection = connection(of: first) else {
        count(results[index])
        _ = registry.receive[first.owner]?(.published(author(of: results[index].outcome, in: shard), [results[index]]))
        index += 1
        continue
      }
      publishing.answered(connection.key, at: now)
      let session = connection.session
      // The results of one publisher usually follow each other.
      repeat {
        count(results[index])
        let author = isChild ? author(of: results[index].outcome, in: shard) : shard
        session.publishFinished(results[index].ticket.number, author, results[index].outcome, connection)
        index += 1
      } while index < results.count && isFor(connection, results[index].ticket) && connection.session === session
    }
  }

  /// The shard to name in the position of a published message. A message from before a split keeps the parent's number.
  private func author(of outcome: PublishResult.Outcome, in shard: ShardID) -> ShardID {
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _), .refused(.headMoved(let offset)),
      .refused(.topicClosed(let offset)):
      offset == .zero ? shard : shardMap.position(shard, offset).shard
    case .refused: shard
    }
  }

  @inline(__always) private func count(_ result: borrowing PublishResult) {
    switch result.outcome {
    case .accepted: counters.published += 1
    case .duplicate: break
    case .refused(let error): publishRefused(result.ticket, error)
    }
  }

  @inline(never) private func publishRefused(_ ticket: Ticket, _ error: ShardError) {
    counters.publishErrors += 1
    let topic = shards.removeTopic(ofRefused: ticket)
    // Only the protocol knows what the refusal of a feature means.
    if case .feature = error, error != .keysFull { return }
    // The cause is the refusal of the message before it. A library has set `ifStored`, and sends this one again.
    if error == .predecessorMissing { return }
    connection(of: ticket)?.recorded(Problem(error), topic: topic ?? Bytes())
  }

  /// Delivers the messages that shards have pushed, as far as the time of this turn allows.
  public func deliverPushes() { reading.pushes.deliver() }

  // MARK: The end of a turn

  /// Sends the requests of this turn to the shards. Call it before the shards end their turn.
  public func flushRequests() {
    if reading.hasWork {
      reading.handleCachedReplies()
      reading.advanceReaders()
    }
    if registry.requests.isDue { measured { registry.requests.flush() } }
    registry.leaders.finishReports()
    if publishing.hasUnstored { publishing.unstored.flush { shards.send(.publish($1, from: id), to: $0) } }
    if publishing.hasMessages, publishWaitEnd == nil {
      publishing.flush(at: now) { shards.send(.publish($1, from: id), to: $0) }
    }
    reading.pushes.flushFeeds()
    hasLateRequests = false
  }

  /// Whether `flushRequests` has more to send, for example because replies allowed readers to continue.
  public var hasRequests: Bool {
    reading.hasWork || publishing.hasUnstored || registry.requests.isDue
      || fanout.feedClients.needsCatchUpRead
  }

  /// Writes the output of this turn. Responses go first, so that publishers can continue while subscribers are served.
  public func flushOutput() {
    flushWrites()
    if !fanout.audiencesToAnswer.isEmpty { measured(polls.answerWaiters) }
    flushAudiences()
    if !fanout.audiencesToRecheck.isEmpty { reading.recheckAudiences() }
    flushWrites()
    if registry.carriedOutput.flush() { flushWrites() }
    memory.disconnectOverdrawn()
    if !sockets.written.isEmpty { socketMemory.measureWritten() }
    pressure.checkIfDue()
    serveWaitingInput()
    visitIfOverdue()
    runJobs()
    if addressShares.hasChanged { trimAnonymous() }
    reading.pushes.endTurn()
    costlyEvents = 0
    let hasInput = turns.waitingCount > 0 || !reading.pushes.isEmpty
    let hasOutput = !connectionsToWrite.isEmpty || registry.carriedOutput.isDue || !sockets.written.isEmpty
    if hasInput || hasOutput || hasRequests || hasLateRequests { host.requestImmediateTurn() }
    if publishing.hasMessages { requestTurnForPublishes() }
  }

  /// Evicts anonymous clients while a limit of the node is exceeded. Any event loop may have admitted the excess.
  func trimAnonymous() {
    addressShares.announce()
    connectionBudget.trim()
    memory.trimAnonymous()
  }

  private func runJobs() {
    guard !jobs.isEmpty else { return }
    jobs.run()
    flushWrites()
    // Jobs call clients too, but have their own time slice.
    turns.slice.renew()
    // Request a turn even after the last job has ended, because jobs leave requests and heartbeats to send.
    host.requestImmediateTurn()
  }

  /// Until when publishes are held back, to be batched with those of other clients. A draining node does not wait,
  /// because it may stop soon.
  private var publishWaitEnd: Instant? { isDraining || publishing.isFull ? nil : publishing.returning.waitEnd(at: now) }

  private func requestTurnForPublishes() {
    guard let end = publishWaitEnd else { return host.requestImmediateTurn() }
    if exchange(&requestedTurn, with: end) != end { host.requestTurn(at: end) }
  }

  private func flushAudiences() {
    guard !fanout.dirty.isEmpty else { return }
    var budget = settings.fanout.writesPerTurn
    let isDone = fanout.flush(budget: &budget, wallTime: host.wallTime) { event in
      switch event {
      case .stalled(let audience, let index): reading.stall(audience, index)
      case .fellBehind(let key): if let connection = connections[key] { reading.fallBehind(connection) }
      case .failed(let key): if let connection = connections[key] { close(connection) }
      }
    }
    if !isDone { host.requestImmediateTurn() }
  }
}

extension EdgeLoop: EdgeCommands {
  public var now: Instant { host.instant }
  public var runningTime: RunningInstant { host.runningTime }
  public var wallTime: WallTime { host.wallTime }
  public func time(of record: RecordView, _ shard: ShardID) -> WallTime {
    // The time of an unstored message comes from an edge, and must not move the clock of its shard.
    record.isUnstored ? record.time : fanout.time(of: record, shard, now: now, wallTime: host.wallTime)
  }
  public func schedule(_ timer: TimerKey, after span: TimeSpan) { _ = host.schedule(timer, at: runningTime + span) }
  public func requestImmediateTurn() { host.requestImmediateTurn() }
  public func randomNumber() -> UInt64 { host.randomNumber() }

  public var accessControl: AccessControl? {
    access.catchUp()
    return access.control
  }
  public func allowsAnyone(toRead filters: [Filter]) -> Bool {
    access.catchUp()
    let permissions = access.everybody.permissions
    return filters.allSatisfy { filter in filter.bytes.withUnsafeBytes { permissions.allows(.subscribe, $0) } }
  }
  public func client(_ key: SlotKey) -> Client? { connections[key] }
  public func client(inSlot slot: Int) -> Client? { connections[slot: slot] }
  public var clientSlots: Range<Int> { 0..<connections.slotCount }

  public func hasRoom(for bytes: Int, in shard: ShardID) -> Bool { publishing.hasRoom(for: bytes, in: shard) }

  public func accept(_ socket: any CarriedSocket, within carrier: Client, speaking listener: ListenerProtocol) {
    accept(sockets.add(socket, within: carrier.connection), from: carrier.address, speaking: listener)
  }
}

extension [Registry.Batch] {
  fileprivate var isDue: Bool { contains { $0.isDue() } }

  /// Returns whether any was due.
  @discardableResult fileprivate func flush() -> Bool {
    var wasDue = false
    for batch in self where batch.isDue() {
      batch.flush()
      wasDue = true
    }
    return wasDue
  }
}
