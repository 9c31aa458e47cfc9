public import Core
public import ShardAPI

/// Reads messages for one client at the client's own pace.
///
/// A client that returns after an hour is far behind, and may read slowly. A queue of its messages would grow without
/// limit, so the edge keeps only cursors, and fetches the next messages when the client has space. After an edge has
/// failed, thousands of clients return at once, and have missed only seconds. They would flood the shards with reads,
/// so the reader uses what the feeds have pushed recently if that goes back far enough.
///
/// The connection can break after any message, and the client then resumes from the positions that it has seen. So
/// **no message may be delivered whose position covers one that the client still lacks**. That is simple for one
/// subscription in one shard. Most of the reader exists because a client can have several subscriptions with different
/// starts, and because the halves of a split shard share their old positions.
///
/// The reader advances in rounds, and each asks the same three questions:
///
/// ```
///   RoundPlanner ──────────▶ SourceFinder ────────────────▶ Delivery ─────▶ client
///   Which cursors are next?  Where are their messages?  │   Which does the client accept?
///                                                       └─▶ AwaitedPages ─▶ shards ─▶ receive
/// ```
///
/// It has no clock and no connection: it only sees its `ReaderClient`. The client looks at `cursors` while it writes a
/// message, so never call it from a method that is mutating them.
open class LogReader {
  /// A request to a shard.
  public struct Read {
    public var shard: ShardID
    public var start: ReadStart
    public var filters: [Filter]
    public var maximumBytes: Int
    /// A probe only finds out whether an offset exists.
    public var isProbe: Bool
    /// See `ReadRequest`.
    public var known = Offset.zero
  }

  /// How far `advance` came.
  public enum Outcome {
    /// All messages that exist were delivered.
    case caughtUp
    /// The client accepts no more messages in this response.
    case responseFull
    /// It continues when a page arrives, a feed advances, or the client has space.
    case waiting
    /// It continues after `split`, or after `abandonReads` if the split does not come; see `cursorAheadOfMap`.
    case awaitsSplit
  }

  /// Whether the reader may continue. How far each subscription has come is its `Phase`.
  private enum State {
    case reading
    /// A cursor names a shard that this event loop has not adopted yet.
    case awaitsSplit
    /// The response has reached its limit of messages or bytes.
    case atLimit
    /// The next page begins with a gap that the client does not accept in this response.
    case beforeGap
    /// It delivers nothing more; see `retire`.
    case retired
  }

  /// What the reader can expect of the feeds.
  public enum FeedState {
    /// A poll that does not wait asks the shards instead: its client may have just published a message that the feed has
    /// not brought yet.
    case unused
    case opening
    /// Every shard pushes all messages that the client wants.
    case live
  }

  public final var cursors: [SubscriptionCursor]
  /// Set it before `advance`.
  public final var feedState = FeedState.unused
  /// How many times it has read from the recently pushed messages.
  public final var cacheReads = 0
  private var state = State.reading
  private var awaitedPages = AwaitedPages()
  private var inheritedPages = InheritedPages()

  public init(cursors: [SubscriptionCursor]) { self.cursors = cursors }

  // MARK: State

  /// Whether the response must end here.
  public final var limitReached: Bool { state == .atLimit || state == .beforeGap }
  final var isRetired: Bool { state == .retired }
  private var isFeedLive: Bool { feedState == .live }

  /// A cursor of the client that names a shard which this event loop has not adopted yet.
  public final var cursorAheadOfMap: ClientCursor? {
    for index in cursors.indices { if let cursor = cursors[index].cursorAheadOfMap { return cursor } }
    return nil
  }

  public final var filters: [Filter] { cursors.flatMap(\.allFilters) }

  public final var isWaitingForPages: Bool { !awaitedPages.isEmpty }

  /// Whether this is the number of a read whose page the reader waits for.
  public final func waits(forRead number: UInt32) -> Bool { awaitedPages[number] != nil }

  /// Whether this read asks for more last messages than fit into a usual page. The reader cannot drop such a page.
  public final func asksForAllLastMessages(inRead number: UInt32) -> Bool {
    awaitedPages[number]?.purpose == .allLastMessages
  }

  /// Whether the cursors belong to the subscriptions of a WebSocket or MQTT client, rather than to one HTTP request.
  public final var hasSubscriptions: Bool { cursors.haveNames }

  /// Whether the offset in every shard is known.
  public final var isResolved: Bool { cursors.areResolved }

  /// The shards of all subscriptions, sorted and without duplicates.
  public final var shards: [ShardID] { cursors.shards }

  /// The reader's cursor for `shards`. If several subscriptions share a shard, the least advanced one counts, so that
  /// nothing is skipped.
  public final func offsets(of shards: [ShardID]) -> [Offset] {
    if cursors.count == 1, cursors[0].shardCursors.count == shards.count {
      return cursors[0].shardCursors.map(\.offset)
    }
    let least = cursors.leastOffsets
    return shards.map { least[$0] ?? .zero }
  }

  /// `Cursor.known` of the only subscription. Empty if it has passed all losses.
  public final var known: [Position] {
    guard cursors.count == 1, cursors[0].shardCursors.contains(where: { $0.known > $0.offset }) else { return [] }
    return cursors[0].shardCursors.map { Position($0.shard, $0.known) }
  }

  /// The position up to which current values were delivered; nil if none remain.
  public final var valuesPosition: Position? {
    cursors.first?.shardCursors.lazy.compactMap { cursor in cursor.values.map { Position(cursor.shard, $0.after) } }
      .first
  }

  /// The size of the pages that were read and not delivered completely.
  public final var heldBytes: Int {
    cursors.reduce(inheritedPages.byteCount) { sum, cursor in
      cursor.shardCursors.indices.reduce(sum) { $0 + Int(cursor.shardCursors[$1].heldBytes) }
    }
  }

  /// Whether a message is one of those that the only subscription has asked for with `last`. All other messages come
  /// after the start of their subscription.
  public final func isAmongLastMessages(_ offset: Offset, in shard: ShardID) -> Bool {
    guard let part = cursors[0].shardCursors.firstIndex(where: { $0.shard == shard }) else { return false }
    return offset > .zero && offset <= cursors[0].startOffsets[part]
  }

  /// What the subscriptions want of a topic.
  public enum Interest { case nothing, newest, everything }

  /// With `onlyAnnounced`, subscriptions do not count before the client knows their start.
  public final func interest(in topic: UnsafeRawBufferPointer, onlyAnnounced: Bool = false) -> Interest {
    var found = Interest.nothing
    for cursor in cursors where cursor.isAnnounced || !onlyAnnounced {
      guard cursor.index?.matches(topic) == true || cursor.filters.contains(where: { $0.matches(topic) }) else {
        continue
      }
      guard cursor.wantsNewest else { return .everything }
      found = .newest
    }
    return found
  }

  /// Increases with every message.
  public final var progress: UInt64 {
    cursors.reduce(0) { sum, cursor in
      cursor.shardCursors.reduce(sum) { $0 &+ $1.offset.value &+ ($1.values?.after.value ?? 0) }
    }
  }

  /// Whether every shard pushes all messages that the subscriptions want.
  public final func areFiltersLive(in feeds: FeedClients) -> Bool {
    cursors.allSatisfy { cursor in
      cursor.shardCursors.allSatisfy { part in
        feeds[part.shard].areAllFiltersLive
          || feeds[part.shard].coverage(of: part.filters) != nil
            && cursor.index.map { $0.coverage(in: part.shard, feeds) != nil } ?? true
      }
    }
  }

  // MARK: Changes by the client

  /// Says whether the response has room for the message that the client is offered.
  public final func noteResponse(hasRoom: Bool) {
    if state == .reading || state == .atLimit { state = hasRoom ? .reading : .atLimit }
  }

  /// Call this when the client has stopped, or another reader has taken over the cursors. A client that is told a start
  /// can do both within that call. If this reader continued afterwards, the client would get messages twice.
  public final func retire() { state = .retired }

  /// For a client that has written several records in one step; see `ReaderClient.deliverAll`.
  public final func move(_ aligned: AlignedCursors, to offset: Offset) { cursors.move(aligned, to: offset) }

  /// Marks the subscriptions whose start can be announced now, and returns their indices.
  public final func announceStarts() -> [Int] { cursors.announceStarts() }

  /// Moves the subscriptions that are level with the `SubscriptionIndex` into it. Without `keepingNames`, they become a
  /// plain set of filters.
  public final func indexLevelCursors(keepingNames: Bool, _ feeds: FeedClients) {
    // A pending read finds its cursors by their slots, which this would change.
    guard cursors.count > 1 || cursors.first?.index == nil, isFeedLive, awaitedPages.isEmpty, isResolved else { return }
    cursors.indexLevelOnes(keepingNames: keepingNames, feeds)
  }

  /// Removes the pages that can be read again, while the client accepts nothing.
  public final func dropPages() {
    guard awaitedPages.isEmpty else { return }
    inheritedPages = InheritedPages()
    for index in cursors.indices { cursors[index].dropPages() }
  }

  /// Takes a removed message out of the held pages. A page of last messages is never read again, so it would otherwise
  /// keep the message for as long as the client is stalled.
  public final func removeFromHeldPages(_ removed: Position) {
    for index in cursors.indices {
      guard let part = cursors[index].shardCursors.firstIndex(where: { $0.shard == removed.shard }),
        let page = cursors[index].shardCursors[part].heldPage, removed.offset <= page.upTo
      else { continue }
      var records = RecordQueue(page.pieces)
      while let record = records.first, record.offset < removed.offset { records.removeFirst() }
      guard records.first?.offset == removed.offset else { continue }
      let before = records.passed
      records.removeFirst()
      cursors[index].shardCursors[part].heldPage?.pieces = before + records.rest
    }
  }

  /// A read has failed. The client decides whether the reader continues.
  public final func abandonReads() {
    awaitedPages = AwaitedPages()
    if state == .awaitsSplit { state = .reading }
  }

  /// Continues with a newer map. The replies to earlier reads are ignored, so call `advance` afterwards.
  public final func split(from old: ShardMap, to new: ShardMap) {
    abandonReads()
    inheritedPages = InheritedPages()
    cursors.split(from: old, to: new)
  }

  // MARK: Advancing

  /// Advances as far as possible without waiting: through recent pushes, up to a read, or to the end. Call it whenever
  /// the client has space, or something that the reader waited for has happened.
  public final func advance(for client: any ReaderClient) -> Outcome {
    guard awaitedPages.isEmpty, !client.isFull else { return .waiting }
    switch state {
    case .reading, .atLimit: break
    case .beforeGap: return .responseFull
    case .awaitsSplit, .retired: return .waiting
    }
    if cursorAheadOfMap != nil {
      state = .awaitsSplit
      return .awaitsSplit
    }
    if let (slot, start) = cursors.firstUnknownStart {
      request(cursors.alone(slot), start, client)
      return .waiting
    }
    // The announcement contains a cursor. A client that resumed with it would never get the remaining current values.
    if !hasSubscriptions, let index = cursors.first?.shardCursors.firstIndex(where: { $0.values != nil }) {
      continueValues(at: CursorSlot(0, index), client)
      return limitReached ? .responseFull : .waiting
    }
    _ = client.announceStart()
    var planner = RoundPlanner(client.feeds, isFeedLive: isFeedLive)
    var result = Round.Result.advanced
    while !isRetired {
      let space = RoundPlanner.Space(isFull: client.isFull, limitReached: limitReached)
      switch planner.next(after: result, space, &cursors) {
      case .run(let round): result = run(round, client)
      case .announce: result = client.announceStart() ? .advanced : .stopped
      case .probe(let slot):
        request(cursors.alone(slot), .after(cursors[slot].offset), for: .probe, client)
        return .waiting
      case .announceAndWait:
        if client.announceStart() { client.continueReading() }
        return .waiting
      case .end(.caughtUp):
        assert(isResolved && awaitedPages.isEmpty, "a client that joins the live stream now would miss messages")
        _ = client.announceStart()
        return .caughtUp
      case .end(let outcome): return outcome
      }
    }
    return .waiting
  }

  /// Finds the next messages in each shard of the round. Delivers them if all are at hand, and reads the missing ones
  /// otherwise: the earliest message could be among those.
  private func run(_ round: Round, _ client: any ReaderClient) -> Round.Result {
    assert(awaitedPages.isEmpty, "cursors must not move while a page for their offset is on its way")
    let finder = SourceFinder(client.feeds, followsFeeds: feedState != .unused, isFeedLive: isFeedLive)
    var supply = Supply()
    for index in 0..<round.shardCount(cursors) {
      let aligned = round.aligned(index, cursors)
      let source =
        if case .inherited = round { inheritedPages.source(for: aligned, cursors) } else {
          finder.source(for: aligned, &cursors)
        }
      switch (round, source) {
      case (_, .pushes): supply.add(aligned, page: nil)
      case (.mergedPushes, _), (_, .atEnd): break
      case (_, .page(let slot)): supply.add(aligned, page: slot)
      case (_, .shard(let start, let purpose)): supply.addMissing(aligned, start, purpose)
      case (_, .waiting): supply.addWaiting()
      case (_, .values(let slot)):
        continueValues(at: slot, client)
        return .stopped
      }
    }
    guard supply.missing.isEmpty else {
      requestMissing(of: supply, in: round, client)
      return .reading
    }
    return deliver(supply, in: round, client)
  }

  private func deliver(_ supply: Supply, in round: Round, _ client: any ReaderClient) -> Round.Result {
    guard let first = supply.first else { return supply.resultWhenDelivered }
    let delivery = Delivery(from: self, to: client)
    switch (round, supply.page) {
    case (.inherited(let shards), _):
      var merge = inheritedPages.merge(shards, &cursors)
      defer { inheritedPages.keepRest(of: merge, &cursors) }
      return delivery.deliver(&merge) ? .advanced : .stopped
    case (.single, let slot?):
      delivery.deliverHeldPage(at: slot, upTo: first.ceiling)
      return .stopped
    case (.mergedPushes, _):
      return supply.count > 1 && delivery.deliverMerged(supply.all) ? .advanced : .waiting
    case (.single, nil), (.merged, _):
      _ = client.announceStart()
      if isRetired { return .stopped }
      if supply.count > 1 || supply.page != nil { return delivery.deliverMerged(supply.all) ? .advanced : .stopped }
      // Usually a single shard has new messages. Then there is nothing to merge.
      return delivery.deliverPushes(first) ? supply.resultWhenDelivered : .stopped
    }
  }

  /// Delivers the current values at hand, or reads their next page.
  private func continueValues(at slot: CursorSlot, _ client: any ReaderClient) {
    if let start = cursors[slot].values?.nextRead(upTo: cursors[slot].offset) {
      request(cursors.alone(slot), start, client)
    } else {
      Delivery(from: self, to: client).deliverValues(at: slot)
    }
  }

  // MARK: Reading from the shards

  /// If `advance` has just asked for the current values of a new subscription, this asks for those of the next ones too.
  /// Such pages only set the start of their own cursor, so they may arrive in any order. Returns the number of reads.
  public final func requestMoreStarts(atMost limit: Int, _ client: any ReaderClient) -> Int {
    guard hasSubscriptions, let (first, start) = cursors.firstUnknownStart, start == .current else { return 0 }
    var count = 0
    for index in first.cursor..<cursors.count {
      for part in cursors[index].shardCursors.indices {
        guard count < min(limit, client.readingLimits.startsAtOnce - 1) else { return count }
        let slot = CursorSlot(index, part)
        guard slot != first, cursors[slot].phase == .start(.current) else { continue }
        request(cursors.alone(slot), .current, client)
        count += 1
      }
    }
    return count
  }

  private func requestMissing(of supply: Supply, in round: Round, _ client: any ReaderClient) {
    // With a full page from each of 64 shards, one client would hold 16 MiB. So the shards share the size of one.
    let limits = client.readingLimits
    let share = max(limits.pageBytes / (supply.missing.count + supply.count), limits.smallestPageBytes)
    let size = if case .single = round { limits.pageBytes } else { share }
    for (aligned, start, purpose) in supply.missing {
      request(aligned, start, for: purpose, maximumBytes: size, client)
    }
    guard case .merged = round else { return }
    // The pages end at about the same time. If each were replaced only then, each would cost its own round trip.
    for aligned in supply.all where cursors[0].dropPage(aligned.first.part, ifSmallerThan: size / 2) {
      request(aligned, .after(cursors.offset(of: aligned)), maximumBytes: size, client)
    }
  }

  /// Nearly all last messages fit into one page, so the first read asks for no more. Routers admit only a few of these
  /// larger reads at a time, which bounds their memory. The shards of a subscription share `lastBytes`.
  private func requestAllLastMessages(_ aligned: AlignedCursors, _ start: ReadStart, _ client: any ReaderClient) {
    let limits = client.readingLimits
    let held = cursors[aligned.first.cursor].shardCursors.reduce(0) { $0 + Int($1.heldBytes) }
    request(aligned, start, for: .allLastMessages, maximumBytes: max(limits.lastBytes - held, limits.pageBytes), client)
  }

  private func request(
    _ aligned: AlignedCursors, _ start: ReadStart, for purpose: PagePurpose = .messages, maximumBytes: Int? = nil,
    _ client: any ReaderClient
  ) {
    var filters = cursors.filters(of: aligned)
    if let index = cursors.index(of: aligned), purpose != .withoutIndex { filters += index.filters(in: aligned.shard) }
    let offset = cursors.offset(of: aligned)
    // A loss that one subscription already knows of can be a gap for another subscription that began earlier.
    let known = aligned.reduce(Offset(.max)) { min($0, cursors[$1].known) }
    let read = Read(
      shard: aligned.shard, start: start, filters: filters,
      maximumBytes: maximumBytes ?? client.readingLimits.pageBytes, isProbe: purpose == .probe,
      known: start == .after(offset) && known > offset ? known : .zero)
    let number = client.send(read)
    awaitedPages.add(number, aligned, purpose, hasOnlyValues: start == .current)
  }

  /// Handles the reply to a read.
  public final func receive(_ page: ReadReply.Page, forRead number: UInt32, _ client: any ReaderClient) {
    guard let (aligned, purpose) = awaitedPages.remove(number) else { return }
    let slot = aligned.first
    assert(cursors[slot].shard == aligned.shard, "cursors must keep their slots while a read is pending")
    let delivery = Delivery(from: self, to: client)
    let start = cursors[slot].start
    if page.isTruncated, purpose != .allLastMessages, let start {
      return requestAllLastMessages(aligned, start, client)
    }
    guard page.gap == nil || client.acceptsGap else {
      state = .beforeGap
      return client.continueReading()
    }
    cursors[slot.cursor].update(slot.part, from: page)
    // This must come before a gap, whose cursor can lie beyond the change.
    if page.hidesChange, purpose != .probe {
      client.reportHiddenChange { client.feeds.shardMap.overlaps($0, aligned.shard) }
    }
    if page.isCurrentValues { return client.continueReading() }
    if let start {
      delivery.reportForeignCursor(of: slot.cursor)
      if cursors.postpone(page, from: start, at: slot) {
        delivery.reportTruncation(of: slot.cursor)
        return client.continueReading()
      }
    } else if purpose != .probe || page.gap?.reason == .future {
      if let gap = page.gap { delivery.report(gap, aligned, purpose) }
      if isRetired { return }
      noteTold(of: page, aligned, purpose)
    }
    switch purpose {
    case .inherited: inheritedPages.store(page, of: aligned.shard)
    case .probe: cursors[slot].isAtEnd = true
    case .messages, .withoutIndex, .allLastMessages:
      _ = client.announceStart()
      if isRetired { return }
      if purpose == .withoutIndex { return delivery.deliverAmongPushes(page, aligned) }
      guard cursors.mergeShards else { return delivery.deliver(page, aligned) }
      cursors[slot].heldPage = page
    }
    client.continueReading()
  }

  /// The subscriptions that the page was read for have been told of all losses so far.
  private func noteTold(of page: ReadReply.Page, _ aligned: AlignedCursors, _ purpose: PagePurpose) {
    guard let known = page.known else { return }
    for slot in aligned where purpose != .withoutIndex || cursors[slot.cursor].index == nil {
      cursors[slot].known = known
    }
  }

  /// Delivers about `limit` bytes from the start of a page, and removes them from it. The reader still waits for the
  /// rest. Returns false, and delivers nothing, if the page must be passed to `receive`: it is small enough, or cannot
  /// be divided for this client.
  public final func receivePart(
    of page: inout ReadReply.Page, limit: Int, forRead number: UInt32, _ client: any ReaderClient
  ) -> Bool {
    guard let (aligned, purpose) = awaitedPages[number], purpose != .probe, cursors.count == 1, !cursors.mergeShards,
      isResolved, page.gap == nil, !page.isCurrentValues, page.byteCount > limit
    else { return false }
    _ = client.announceStart()
    return Delivery(from: self, to: client).deliverPart(of: &page, limit: limit, aligned)
  }
}
