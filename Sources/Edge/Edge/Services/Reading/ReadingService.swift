internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// The subscriptions of all clients. A new subscriber reads from the log, at its own pace, until it can join a live
/// stream.
///
/// ```
///   start ─▶ Reader ─ reads ─▶ shards          shards ─ pushes ─▶ Fanout ─▶ Audience ─▶ clients
///               └─ has caught up: joinAudience ────────────────────────────────▲  │
///               ▲───────────────── fallBehind ────────────────────────────────────┘
/// ```
final class ReadingService: EdgeService {
  unowned(unsafe) let edge: EdgeLoop
  /// Connections whose readers hold pages. The pages of clients that accept nothing are removed.
  var readersWithPages: [SlotKey] = []
  /// Connections whose readers can continue at the end of this turn.
  var readersToAdvance: [SlotKey] = []
  var sharedReads: SharedReads
  /// Whether a shard may be reading a page for a subscriber that has left.
  var hasReaderLeft = false
  var halfClosed = HalfClosedClients()
  /// Read replies that were served from `sharedReads`. They are handled in the next turn.
  var cachedReplies: [ReadReply] = []
  /// Pages for clients that are more than a page behind. They are delivered after the live messages of a turn. A client
  /// reads no further meanwhile.
  var oldPages = OldPages()
  /// Their size, without the pages that readers share. Beyond `EdgeSettings.waitingPageBytes`, the shards are asked for
  /// no more.
  var oldPageBytes = 0 {
    didSet {
      let limit = settings.waitingPageBytes
      if (oldPageBytes > limit) != (oldValue > limit) { edge.shards.pausePages(oldPageBytes > limit) }
    }
  }
  /// The weight of the filters of all audiences, and what it was after the abandoned ones were last removed.
  var audienceWeight = 0
  var usedAudienceWeight = 0
  var shapes = ShapeBudget()
  var splitWaiters: [SplitWaiter] = []
  let pushes: PushService
  private(set) lazy var unstored = UnstoredService(edge)
  private(set) lazy var headStarts = HeadStarts(edge)

  init(_ edge: EdgeLoop) {
    self.edge = edge
    sharedReads = SharedReads(edge.settings.reading)
    pushes = PushService(edge)
  }

  /// Whether readers can continue in this turn.
  var hasWork: Bool { !readersToAdvance.isEmpty || !cachedReplies.isEmpty || !fanout.audiencesToWake.isEmpty }
}

extension ReadingService {
  // MARK: Starting and advancing readers

  /// Attaches the reader to the connection. It starts at the end of the turn, so that many changes of subscriptions
  /// create only one audience. Without a format, it keeps no filters alive.
  func start(_ reader: Reader, on connection: Connection, format: EventFormat?) {
    connection.reader = reader
    reader.place = format.map(Reader.Place.joining) ?? .alone
    connection.requestVisit()
    scheduleReader(of: connection)
  }

  func release(_ reader: Reader, of connection: Connection) {
    reader.audience?.remove(reader: connection.key)
    reader.audience?.remove(parked: connection.key)
    requestVisit(of: reader.audience.take())
  }

  func scheduleReader(of connection: Connection) {
    guard !connection.isReaderScheduled else { return }
    connection.isReaderScheduled = true
    readersToAdvance.append(connection.key)
  }

  func advanceReaders() {
    // The readers of an audience are scheduled once per turn, however many messages have arrived.
    while let audience = fanout.audiencesToWake.popLast() {
      audience.isWakeScheduled = false
      readersToAdvance.append(contentsOf: audience.readers)
      if audience.parkedOffsets != nil { unpark(audience) }
    }
    if !readersToAdvance.isEmpty { edge.measured(advanceScheduledReaders) }
    if audienceWeight > 2 * usedAudienceWeight + settings.fanout.lingeringWeight { beginRemovingAbandonedAudiences() }
  }

  private func advanceScheduledReaders() {
    var hasTime = true
    var index = 0
    while index < readersToAdvance.count {
      if let connection = connections[readersToAdvance[index]] {
        hasTime = hasTime && !edge.turns.isUsedUp
        if hasTime { advanceReader(of: connection) } else { postponeReader(of: connection) }
        edge.flushWritesIfMany()
      }
      index += 1
    }
    readersToAdvance.clear()
  }

  func advanceReader(of connection: Connection) {
    connection.isReaderScheduled = false
    guard let reader = connection.reader, !connection.isClosed else { return }
    reader.hasYielded = false
    advance(reader, of: connection)
    if connection.unstoredBacklog != nil { connection.leaveRecentUnstoredIfStuck() }
  }

  /// Outside of its audience, a reader would miss unstored messages. If the budget does not allow one, it is told when
  /// it advances.
  func findAudienceIfWanted(of connection: Connection) {
    guard let reader = connection.reader, let format = reader.wantedFormat else { return }
    _ = findAudience(format, for: reader, connection)
  }

  private func postponeReader(of connection: Connection) {
    findAudienceIfWanted(of: connection)
    connection.isReaderScheduled = true
    edge.turns.add(connection)
  }

  /// The feed of `shard` has advanced: readers that wait for it may continue.
  func wakeReadersWaiting(on shard: ShardID) {
    fanout.forEachAudienceWithReaders { if $0.shardIndices[shard.index] >= 0 { fanout.wakeReaders(of: $0) } }
  }

  // MARK: Advancing

  /// Advances the reader as far as possible without waiting.
  ///
  /// Any call to the client can end the connection or replace its reader, so only the connection's present reader goes
  /// on to the next step.
  private func advance(_ reader: Reader, of connection: Connection) {
    if let format = reader.wantedFormat, !findAudience(format, for: reader, connection) {
      return reader.poll == nil ? connection.report(.overBudget) : fail(reader, .overloaded, connection)
    }
    // Its selection was too slow for the burst, and would make each turn of the burst longer.
    if let audience = reader.audience, audience.isBarred, audience.format.selection != nil { return }
    reader.poll?.collectExcerpt()
    guard canDeliver(from: reader, to: connection), let outcome = deliver(from: reader, to: connection) else { return }
    if reader.isWaitingForPages {
      headStarts.used += reader.requestMoreStarts(atMost: headStarts.remaining, connection)
    }
    switch outcome {
    case .waiting: suspend(reader, of: connection)
    case .awaitsSplit: awaitSplit(for: reader, connection)
    case .responseFull:
      if let poll = reader.poll { edge.polls.finish(poll, reader, connection) }
      if let replay = reader.replay { connection.finish(replay, reader, hasCaughtUp: false) }
    case .caughtUp: finishCatchingUp(reader, of: connection)
    }
  }

  /// If not, the reader keeps its cursor, and is scheduled again when a page arrives or the socket drains.
  private func canDeliver(from reader: Reader, to connection: Connection) -> Bool {
    guard !reader.isWaitingForPages, !reader.isParked, !connection.isBlocked, !connection.isFull else { return false }
    return !reader.hasSubscriptions || connection.subscriber?.canRead(connection) != false
  }

  /// Delivers the messages that the reader has in memory. Returns nil if it is no longer the connection's reader.
  private func deliver(from reader: Reader, to connection: Connection) -> LogReader.Outcome? {
    let own = reader.audience?.own
    if let audience = reader.audience {
      let isLive = own != nil ? reader.areFiltersLive(in: fanout.feedClients) : fanout.isLive(audience)
      reader.feedState = isLive ? .live : .opening
    }
    if let own { reader.indexLevelCursors(keepingNames: own.countsRepetitions, fanout.feedClients) }
    let outcome = connection.collectingPages { reader.advance(for: connection) }
    counters.cacheReads += exchange(&reader.cacheReads, with: 0)
    guard connection.reader === reader else { return nil }
    if let own { reader.indexLevelCursors(keepingNames: own.countsRepetitions, fanout.feedClients) }
    return outcome
  }

  /// The reader needs a page from a shard, or its feed is not live yet.
  private func suspend(_ reader: Reader, of connection: Connection) {
    waitForFeed(reader, connection)
    if let poll = reader.poll {
      if reader.isWaitingForPages { edge.polls.finishIfOverdue(poll, reader, connection) }
    } else if connection.wantsNewest, !reader.isWaitingForPages, !connection.isReaderScheduled {
      // A feed can take long to open, and no newer message is at hand.
      connection.sendNewest(reader)
    }
  }

  /// The reader has reached the end of the log. A subscriber joins the live stream, and a poll answers or waits.
  private func finishCatchingUp(_ reader: Reader, of connection: Connection) {
    if connection.mayHaveWaiting, !connection.deliverWaiting(reader) {
      if let poll = reader.poll, reader.limitReached { edge.polls.finish(poll, reader, connection) }
      return
    }
    connection.dropsUnstored = false
    if let poll = reader.poll {
      edge.polls.caughtUp(poll, reader, connection)
    } else if let replay = reader.replay {
      connection.finish(replay, reader, hasCaughtUp: true)
    } else if reader.audience?.isBarred == true {
      waitForFeed(reader, connection)
    } else if let subscriptions = connection.subscriptionSet {
      subscriptions.caughtUp(reader)
    } else {
      connection.caughtUp(reader)
    }
  }

  func fail(_ reader: Reader, _ error: ShardError, _ connection: Connection) {
    switch reader.goal {
    case .subscribe, .replay: connection.report(.failed(error))
    case .poll(let poll): edge.polls.finish(poll, reader, connection, error: error)
    }
  }
}
