public import Core
public import ShardAPI

/// Reads messages for one client at the client's own pace.
///
/// ```
///   pages ──▶ receive ─┐                  ┌─▶ send(Read)
///   feeds, space ─▶ advance ─▶ LogReader ─┼─▶ deliver, deliverCurrent, report, announceStart
///                                         └─▶ Outcome
/// ```
///
/// It reads from the recently pushed messages if they go back far enough, and from the shards otherwise, and only as
/// much as the client accepts. It has no clock and no connection: it only sees its `ReaderClient`.
///
/// A client can have several subscriptions, each with its own cursor. They are read together where they are level.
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
    public var due = Offset.zero
  }

  /// How far `advance` came.
  public enum Outcome {
    /// All messages that exist were delivered.
    case caughtUp
    /// The client accepts no more messages in this response.
    case responseFull
    /// It continues when a page arrives, a feed advances, or the client has space.
    case waiting
  }

  public final var cursors: [SubscriptionCursor]
  /// Whether the reader uses the feeds. A single response does not, so that a client that has published reads its own
  /// message.
  public final var followsFeeds = false
  /// Whether every shard pushes all messages that the client wants. Set it before `advance`.
  public final var isFeedLive = false
  /// How many times it has read from the recently pushed messages.
  public final var cacheReads = 0
  /// Whether the response has reached its limit of messages or bytes. The client sets it.
  public final var limitReached = false
  /// Whether another reader has taken over its cursors. A client may cause that when it is told a start.
  public final var isReplaced = false
  final var pendingReads: [(number: UInt32, cursors: AlignedCursors, isProbe: Bool)] = []
  /// Pages from before a split, each for the least advanced cursors of its shard. For lookups only.
  final var inheritedPages: [ShardID: ReadReply.Page] = [:]

  public init(cursors: [SubscriptionCursor]) { self.cursors = cursors }

  // MARK: State

  public final var filters: [Filter] { cursors.flatMap(\.allFilters) }

  public final var isWaitingForPages: Bool { !pendingReads.isEmpty }

  /// The shards of all subscriptions, sorted and without duplicates.
  public final var shards: [ShardID] {
    if cursors.count == 1 { return cursors[0].shardCursors.map(\.shard) }
    return Set(cursors.flatMap { $0.shardCursors.map(\.shard) }).sorted()
  }

  /// The reader's cursor for `shards`. If several subscriptions share a shard, the least advanced one counts, so that
  /// nothing is skipped.
  public final func offsets(of shards: [ShardID]) -> [Offset] {
    if cursors.count == 1, cursors[0].shardCursors.count == shards.count {
      return cursors[0].shardCursors.map(\.offset)
    }
    let least = leastOffsets
    return shards.map { least[$0] ?? .zero }
  }

  /// `Cursor.known` and `Cursor.due`, each empty when the reader has passed it.
  public final var notes: (known: [Position], due: [Position]) {
    func positions(_ note: (ShardCursor) -> Offset) -> [Position] {
      guard cursors.count == 1, cursors[0].shardCursors.contains(where: { note($0) > $0.offset }) else { return [] }
      return cursors[0].shardCursors.map { Position($0.shard, note($0)) }
    }
    return (positions(\.known), positions(\.due))
  }

  final var leastOffsets: [ShardID: Offset] {
    Dictionary(cursors.lazy.flatMap(\.shardCursors).map { ($0.shard, $0.offset) }, uniquingKeysWith: min)
  }

  /// Whether the messages of all shards are merged into the order in which they were published. Clients with several
  /// subscriptions receive one shard after the other instead, because each subscription has its own position.
  final var mergesShards: Bool {
    cursors.count == 1 && cursors[0].shardCursors.count > 1 && (cursors[0].isAnnounced || !hasSubscriptions)
  }

  /// The size of the pages that were read and not delivered completely.
  public final var heldBytes: Int {
    let inherited = inheritedPages.values.reduce(0) { $0 + $1.byteCount }
    return cursors.reduce(inherited) { sum, cursor in
      cursor.shardCursors.indices.reduce(sum) { $0 + Int(cursor.shardCursors[$1].heldBytes) }
    }
  }

  /// Removes the pages that can be read again, while the client accepts nothing.
  public final func dropPages() {
    guard pendingReads.isEmpty else { return }
    inheritedPages = [:]
    for index in cursors.indices { cursors[index].dropPages() }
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

  /// Whether the offset in every shard is known.
  public final var isResolved: Bool {
    cursors.allSatisfy { cursor in cursor.shardCursors.allSatisfy { $0.phase == .ready } }
  }

  /// Whether no shard needs a read to find out its start.
  final var hasKnownStarts: Bool {
    cursors.allSatisfy { cursor in
      cursor.shardCursors.allSatisfy { shardCursor in
        if case .start(let start) = shardCursor.phase { start == .earliest } else { true }
      }
    }
  }

  // MARK: Advancing

  /// Advances as far as possible without waiting: through recent pushes, up to a read, or to the end. Call it whenever
  /// the client has space, or something that the reader waited for has happened.
  public final func advance(for client: any ReaderClient) -> Outcome {
    guard pendingReads.isEmpty, !client.isFull, !requestNextStart(client) else { return .waiting }
    // A client must not get a cursor before it has all current values.
    if !hasSubscriptions, let index = cursors.first?.shardCursors.firstIndex(where: { $0.values != nil }) {
      deliverValues(0, index, client)
      return limitReached ? .responseFull : .waiting
    }
    _ = client.announceStart()
    if isReplaced { return .waiting }
    let outcome = advanceInherited(client) ?? advanceShards(client)
    if case .caughtUp = outcome { _ = client.announceStart() }
    return outcome
  }

  /// Requests the next unknown start offset. Returns true if there was one.
  ///
  /// All shards must know their start before any of them is read. A cursor that was sent earlier would lack some
  /// shards, and a reader that resumed with it would receive messages that it did not ask for. A shard that starts at
  /// the oldest message can wait: a missing shard in a cursor means the same.
  private func requestNextStart(_ client: any ReaderClient) -> Bool {
    for cursorIndex in cursors.indices {
      for shardIndex in cursors[cursorIndex].shardCursors.indices {
        guard case .start(let start) = cursors[cursorIndex].shardCursors[shardIndex].phase,
          start != .earliest || hasSubscriptions
        else { continue }
        let shard = cursors[cursorIndex].shardCursors[shardIndex].shard
        request(AlignedCursors(shard: shard, cursorIndex: cursorIndex, shardIndex: shardIndex), start, client)
        return true
      }
    }
    return false
  }

  final func request(
    _ aligned: AlignedCursors, _ start: ReadStart, isProbe: Bool = false, maximumBytes: Int? = nil,
    _ client: any ReaderClient
  ) {
    var filters = filters(of: aligned)
    if let index = cursors[aligned.cursorIndex].index, !aligned.isReadWithoutIndex {
      filters += index.filters(in: aligned.shard)
    }
    let known = aligned.others.reduce(cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].known) {
      min($0, cursors[$1.cursorIndex].shardCursors[$1.shardIndex].known)
    }
    let due = cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].due
    let read = Read(
      shard: aligned.shard, start: start, filters: filters,
      maximumBytes: maximumBytes ?? client.readingLimits.pageBytes, isProbe: isProbe,
      known: start == .after(offset(of: aligned)) && known > offset(of: aligned) ? known : .zero,
      due: due > offset(of: aligned) ? due : .zero)
    pendingReads.append((client.send(read), aligned, isProbe))
  }

  /// How far the reader advanced in one shard.
  private enum Progress {
    /// It is level with the shard's feed or, for a response, with the end of the shard.
    case atEnd
    /// It waits for something else, for example another cursor.
    case waiting
    /// It has sent a read, or the client accepts no more.
    case stopped
  }

  /// Advances in every shard.
  private func advanceShards(_ client: any ReaderClient) -> Outcome {
    if mergesShards { return advanceMerged(client) }
    if cursors.areJoinedByNewOnes { deliverPushesInOrder(client) }
    var hasArrived = true
    let shards = hasSubscriptions ? shards : []
    for index in 0..<(hasSubscriptions ? shards.count : cursors[0].shardCursors.count) {
      // This must be checked before the next read: a full response accepts no more messages, however many there are.
      if limitReached { return .responseFull }
      let progress =
        hasSubscriptions
        ? advance(in: shards[index], client)
        : advance(
          AlignedCursors(shard: cursors[0].shardCursors[index].shard, cursorIndex: 0, shardIndex: index), client)
      switch progress {
      case .atEnd: break
      case .waiting: hasArrived = false
      case .stopped: return limitReached ? .responseFull : .waiting
      }
      if client.isFull { return .waiting }
    }
    if !hasArrived, hasSubscriptions, client.announceStart() { client.continueReading() }
    return hasArrived ? .caughtUp : .waiting
  }

  /// Reads a shard for several subscriptions. The least advanced ones are read first, up to the next one, and then
  /// together. So the positions that a client receives never decrease, and the cursor that it derives from them is
  /// valid for all its subscriptions.
  private func advance(in shard: ShardID, _ client: any ReaderClient) -> Progress {
    let end = client.feeds[shard].upTo
    for (cursorIndex, shardIndex) in shardCursors(in: shard) {
      let current = cursors[cursorIndex].shardCursors[shardIndex]
      if current.phase == .awaitsLive {
        if isFeedLive { cursors[cursorIndex].start(shardIndex, at: end) }
      } else if current.phase == .ready, current.offset > end, !current.isAtEnd,
        leastAdvancedCursors(in: shard)?.contains(cursorIndex) == false
      {
        // This cursor is ahead of the feed and might never be read. Only the shard knows whether its offset exists.
        request(
          AlignedCursors(shard: shard, cursorIndex: cursorIndex, shardIndex: shardIndex), .after(current.offset),
          isProbe: true, client)
        return .stopped
      }
    }
    while let aligned = leastAdvancedCursors(in: shard) {
      // No messages of a subscription are read before its start has been announced.
      guard aligned.allSatisfy({ cursors[$0.cursorIndex].isAnnounced }) else { return .waiting }
      let progress = advance(aligned, client)
      guard case .atEnd = progress else { return progress }
      guard let ceiling = aligned.ceiling else { return isResolved(in: shard) ? .atEnd : .waiting }
      guard offset(of: aligned) >= ceiling else { return .waiting }
      if client.isFull { return .stopped }
    }
    return .waiting
  }

  private func advance(_ aligned: AlignedCursors, _ client: any ReaderClient) -> Progress {
    switch nextStep(aligned, client) {
    case .atEnd: return .atEnd
    case .waiting: return .waiting
    case .deliverValues(let cursorIndex, let shardIndex):
      deliverValues(cursorIndex, shardIndex, client)
      return .stopped
    case .deliverPage(let cursorIndex, let shardIndex):
      deliverHeldPage(cursorIndex, shardIndex, upTo: aligned.ceiling, client)
      return .stopped
    case .deliverPushes:
      _ = client.announceStart()
      return !isReplaced && deliverPushes(aligned, client) ? .atEnd : .stopped
    case .read(let start):
      request(aligned, start, client)
      return .stopped
    case .readWithoutIndex:
      var aligned = aligned
      aligned.isReadWithoutIndex = true
      request(aligned, .after(offset(of: aligned)), client)
      return .stopped
    }
  }

  /// What the reader can do next in one shard.
  enum NextStep {
    case atEnd
    /// The feed or the shard must advance first.
    case waiting
    /// A page that one of the cursors holds.
    case deliverPage(cursorIndex: Int, shardIndex: Int)
    case deliverValues(cursorIndex: Int, shardIndex: Int)
    /// Recently pushed messages.
    case deliverPushes
    case read(ReadStart)
    /// The recent pushes lack messages of the new subscriptions only.
    case readWithoutIndex
  }

  /// Decides what to do next, and moves the cursors past what contains no messages.
  final func nextStep(_ aligned: AlignedCursors, _ client: any ReaderClient) -> NextStep {
    if let (cursorIndex, shardIndex) = firstWithValues(among: aligned) {
      return .deliverValues(cursorIndex: cursorIndex, shardIndex: shardIndex)
    }
    if let (cursorIndex, shardIndex) = aligned.first(where: {
      cursors[$0.cursorIndex].shardCursors[$0.shardIndex].heldPage != nil
    }), let page = cursors[cursorIndex].shardCursors[shardIndex].heldPage {
      guard page.pieces.allSatisfy(\.isEmpty) else {
        return .deliverPage(cursorIndex: cursorIndex, shardIndex: shardIndex)
      }
      cursors[cursorIndex].shardCursors[shardIndex].finishPage()
    }
    let current = cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex]
    switch current.phase {
    case .start(let start): return .read(start)
    case .awaitsLive:
      guard followsFeeds else { return .read(.latest) }
      guard isFeedLive else { return .waiting }
      let end = client.feeds[aligned.shard].upTo
      move(aligned, to: end)
      cursors[aligned.cursorIndex].start(aligned.shardIndex, at: end)
      return .atEnd
    case .ready:
      guard followsFeeds else { return current.isAtEnd ? .atEnd : .read(.after(current.offset)) }
      let feeds = client.feeds
      let end = feeds[aligned.shard].upTo
      if let index = cursors[aligned.cursorIndex].index {
        guard let start = index.coverage(in: aligned.shard, feeds) else {
          return current.isAtEnd ? .waiting : .read(.after(current.offset))
        }
        if current.offset >= start, current.offset <= end { return nextStep(withIndex: aligned, feeds) }
      } else if !isFeedLive,
        !(cursors.areJoinedByNewOnes && feeds[aligned.shard].covers(filters(of: aligned), after: current.offset))
      {
        return current.isAtEnd ? .waiting : .read(.after(current.offset))
      } else if current.offset <= end, feeds[aligned.shard].covers(filters(of: aligned), after: current.offset) {
        if feeds[aligned.shard].cache.hasPushes(after: current.offset) { return .deliverPushes }
        move(aligned, to: min(end, aligned.ceiling ?? end))
        return .atEnd
      }
      // The cursor is ahead of the feed: the messages up to it are still on their way to this edge.
      return current.isAtEnd && current.offset > end ? .waiting : .read(.after(current.offset))
    }
  }

  /// Delivers recently pushed messages. Returns whether all of them were delivered.
  final func deliverPushes(_ aligned: AlignedCursors, _ client: any ReaderClient) -> Bool {
    cacheReads += 1
    let feeds = client.feeds
    let upTo = feeds[aligned.shard].upTo
    let end = min(upTo, aligned.ceiling ?? upTo)
    let filters = filters(of: aligned)
    let index = cursors[aligned.cursorIndex].index
    var isAtEnd = true
    let cache = feeds[aligned.shard].cache
    cache.forEach(after: offset(of: aligned)) { record in
      if record.offset > end { return false }
      if client.isFull {
        isAtEnd = false
        return false
      }
      if isWanted(record, aligned.shard, filters, index, client) {
        guard deliver(record, aligned, client) else {
          isAtEnd = false
          return false
        }
      }
      move(aligned, to: record.offset)
      return true
    }
    if isAtEnd, offset(of: aligned) < end { move(aligned, to: end) }
    return isAtEnd
  }

  /// Recent pushes also contain messages for other subscribers, and records that nobody may see.
  final func isWanted(
    _ record: RecordView, _ shard: ShardID, _ filters: [Filter], _ index: SubscriptionIndex?, _ client: any ReaderClient
  ) -> Bool {
    (index?.matches(record.topic) == true || filters.contains { $0.matches(record.topic) }) && !record.isSilent
      && !record.isExpired(at: client.time(of: record, shard))
  }

  /// Returns false, and writes nothing, if the client accepts no more now.
  final func deliver(_ record: RecordView, _ aligned: AlignedCursors, _ client: any ReaderClient) -> Bool {
    if cursors.count > 1, isDeliveredByOthers(record, aligned) { return true }
    return client.deliver(record, aligned)
  }
}
