public import Core
public import ShardAPI

extension LogReader {
  /// How far one subscription has been read, in each of its shards.
  public struct SubscriptionCursor {
    public var filters: [Filter]
    /// The client's ID of the subscription; empty if there is none.
    public var subscriptionID: String
    /// One for each shard, in the same order as `startOffsets`.
    public var shardCursors: [ShardCursor]
    /// The offset after which this subscription delivers messages, by shard. Other subscriptions skip messages that it
    /// has delivered.
    public var startOffsets: [Offset]
    /// Whether the client knows the start. Nothing is delivered before.
    public var isAnnounced = false
    /// Whether nothing can be read until its start is announced, so that it must not wait for other subscriptions.
    var blocksOthers = false
    /// Whether the subscription continues from a cursor of the client.
    public var isResumed = false
    /// See `ReadQuery.wantsNewest`.
    public var wantsNewest = false
    /// Further subscriptions at these offsets. Only the first cursor of a reader can have them.
    public internal(set) var index: SubscriptionIndex?
    /// An edge has a cursor for each subscription, and few have either of these. So they share one pointer.
    @OnDemand private var rare: (foreignCursor: String?, storedCursor: StoredCursor?)?

    /// Set if the client's cursor belongs to another cluster, also to one from before a restore. The first gap begins
    /// at this cursor, which tells the client that its cursors have a new ID from then on.
    public var foreignCursor: String? {
      get { rare?.foreignCursor }
      set { rare = newValue == nil && storedCursor == nil ? nil : (newValue, storedCursor) }
    }

    /// The stored cursor that this subscription advances.
    public var storedCursor: StoredCursor? {
      get { rare?.storedCursor }
      set { rare = newValue == nil && foreignCursor == nil ? nil : (foreignCursor, newValue) }
    }

    /// Includes those of the index. O(subscriptions).
    public var allFilters: [Filter] { index.map { filters + $0.filters } ?? filters }

    /// A subscription whose offsets are known.
    public init(filters: [Filter], subscriptionID: String, shardCursors: [ShardCursor]) {
      self.filters = filters
      self.subscriptionID = subscriptionID
      self.shardCursors = shardCursors
      startOffsets = shardCursors.map(\.offset)
    }

    /// A new subscription, with the start in each of its shards.
    public init(_ query: ReadQuery, subscriptionID: String = "", in cluster: ClusterID, shardMap: ShardMap) {
      let given = query.start.clientCursor
      let own = given?.cluster == cluster ? given : nil
      let cursor = own?.limited(to: shardMap)
      let notes = cursor?.known(for: query.filters) ?? []
      let phase: Phase =
        switch query.start {
        case .latest: .awaitsLive
        case .earliest: .start(.earliest)
        case .time(let time): .start(.time(time))
        case .last(let count): .start(.last(count))
        case .current: .start(.current)
        case .resume(let given) where given.cluster != cluster: .start(given.isAmongValues ? .current : .earliest)
        case .resume(let given): shardMap.isOlder(than: given) ? .awaitsSplit(given) : .ready
        }
      let shardCursors = shardMap.shards(of: query.filters).map { shard in
        var part = ShardCursor(
          shard: shard, filters: shardMap.filters(query.filters, in: shard),
          offset: cursor.map { shardMap.offset(of: shard, in: $0) } ?? .zero, phase: phase,
          known: shardMap.known(in: shard, by: notes))
        if let end = query.knownEnd { part.knownEnd = shardMap.offset(of: shard, in: end) }
        if let offset = own?.valuesEnd(in: shard) { part.values = PendingValues(after: offset) }
        return part
      }
      self.init(filters: query.filters, subscriptionID: subscriptionID, shardCursors: shardCursors)
      wantsNewest = query.wantsNewest
      guard query.start.isAfterCursor else { return }
      isResumed = own != nil
      if !isResumed { foreignCursor = given?.description }
    }

    var cursorAheadOfMap: ClientCursor? {
      if !shardCursors.isEmpty, case .awaitsSplit(let cursor) = shardCursors[0].phase { cursor } else { nil }
    }

    /// Continues in one shard where an earlier connection has stopped.
    public mutating func resume(_ shardIndex: Int, at offset: Offset, startedAt start: Offset, valuesAfter: Offset?) {
      self.start(shardIndex, at: start)
      shardCursors[shardIndex].offset = offset
      shardCursors[shardIndex].values = valuesAfter.map { PendingValues(after: $0) }
    }

    mutating func start(_ shardIndex: Int, at offset: Offset) {
      assert(shardCursors[shardIndex].phase != .ready, "a second start would skip or repeat messages")
      shardCursors[shardIndex].offset = offset
      shardCursors[shardIndex].phase = .ready
      startOffsets[shardIndex] = offset
    }

    /// Takes over all that a page says apart from its messages and its gap.
    mutating func update(_ shardIndex: Int, from page: ReadReply.Page) {
      if let wanted = shardCursors[shardIndex].start {
        start(shardIndex, at: page.startOffset)
        shardCursors[shardIndex].known = page.known ?? page.committed
        // The last messages of each topic are not a contiguous range. Another subscription that wants a message in
        // between must not leave it to this one.
        if case .last = wanted { startOffsets[shardIndex] = page.upTo }
      }
      shardCursors[shardIndex].update(from: page)
    }

    var position: Cursor { Cursor(cluster: .blank, positions: shardCursors.map { Position($0.shard, $0.offset) }) }

    /// This subscription, or those of its index, as far as `hasLost` is true for some of their filters in the shard.
    func subscriptions(in shard: ShardID, part: Int, withIndex: Bool, _ map: ShardMap, where hasLost: (Filter) -> Bool)
      -> [(name: String, filters: [Filter], positions: [Position])]
    {
      let position = position
      let indexed = withIndex ? index?.subscriptions(in: shard) ?? [] : []
      let unnamed = withIndex && indexed.isEmpty ? index?.filters(in: shard) ?? [] : []
      let all =
        [(subscriptionID, shardCursors[part].filters + unnamed, position.positions)]
        + indexed.map { ($0.name, map.filters($0.filters, in: shard), $0.shards.map { Position($0, position[$0]) }) }
      return all.compactMap { name, filters, positions in
        let lost = filters.filter(hasLost).distinct
        return lost.isEmpty ? nil : (name, lost, positions)
      }
    }

    /// Removes the rest of a page if it can be read again, together with more messages. Returns whether it did.
    mutating func dropPage(_ shardIndex: Int, ifSmallerThan size: Int) -> Bool {
      guard let page = shardCursors[shardIndex].heldPage, page.upTo < page.committed, page.byteCount < size,
        shardCursors[shardIndex].offset >= startOffsets[shardIndex]
      else { return false }
      shardCursors[shardIndex].heldPage = nil
      return true
    }

    /// Removes the pages that can be read again. The last messages of each topic cannot.
    public mutating func dropPages() {
      for index in shardCursors.indices {
        shardCursors[index].values?.dropIfIncomplete()
        guard shardCursors[index].heldPage != nil, shardCursors[index].offset >= startOffsets[index] else { continue }
        shardCursors[index].heldPage = nil
        shardCursors[index].isAtEnd = false
      }
    }
  }

  public struct ShardCursor {
    public var shard: ShardID
    /// The size of `heldPage` and `values`. It is stored, because each page that arrives sums it over all shards.
    private(set) var heldBytes: UInt32 = 0
    /// The subscription's filters that can match in this shard.
    public var filters: [Filter]
    public var offset: Offset
    public var phase: Phase
    /// See `Cursor.known`.
    public var known: Offset
    /// Whether the last read reached the end of the committed log.
    public var isAtEnd = false
    /// Whether nothing can follow the last page, because its topics are closed.
    public private(set) var isLast = false
    /// An edge has a cursor for each subscription, and few have any of these. So they share one pointer.
    @OnDemand private var held: (page: ReadReply.Page?, values: PendingValues?, knownEnd: Offset)?

    /// A page that was read and not delivered completely: the other shards do not know their start yet, or the messages
    /// are being merged.
    public internal(set) var heldPage: ReadReply.Page? {
      get { held?.page }
      set { hold(newValue, values, knownEnd) }
    }

    /// The current values that the client has yet to receive. They come before all messages after `offset`.
    public var values: PendingValues? {
      get { held?.values }
      set { hold(heldPage, newValue, knownEnd) }
    }

    /// The log reached this far when the current values were read; 0 if that no longer matters. A value that was
    /// replaced meanwhile is left out, and the feed may not have brought its replacement yet. So the client has all
    /// values only from here on.
    var knownEnd: Offset {
      get { held?.knownEnd ?? .zero }
      set { hold(heldPage, values, newValue) }
    }

    private mutating func hold(_ page: ReadReply.Page?, _ values: PendingValues?, _ knownEnd: Offset) {
      held = page == nil && values == nil && knownEnd == .zero ? nil : (page, values, knownEnd)
      let valueBytes = values?.byteCount ?? 0
      heldBytes = UInt32(clamping: valueBytes + (page?.byteCount ?? 0))
    }

    public init(shard: ShardID, filters: [Filter], offset: Offset, phase: Phase = .ready, known: Offset = .zero) {
      self.known = known
      self.shard = shard
      self.filters = filters
      self.offset = offset
      self.phase = phase
    }

    /// What a read must find out about the start; nil if the offset is known.
    var start: ReadStart? {
      switch phase {
      case .start(let start): start
      case .awaitsLive: .latest
      case .ready, .awaitsSplit: nil
      }
    }

    /// The read that finds out the start, or checks that it exists.
    public var firstRead: ReadStart { start ?? .after(offset) }

    /// Where the cursor begins according to the reply to `firstRead`, if its client is not told of that reply's gap.
    public func started(by page: ReadReply.Page) -> (offset: Offset, known: Offset) {
      guard start == nil else { return (page.startOffset, page.known ?? page.committed) }
      return (min(offset, page.committed), min(known, page.committed))
    }

    fileprivate mutating func update(from page: ReadReply.Page) {
      isLast = page.isLast
      guard page.isCurrentValues else { return }
      values = PendingValues(page, after: values?.after ?? .zero)
      isAtEnd = offset == page.committed
      if !isAtEnd, !isLast { knownEnd = page.committed }
    }

    /// Moves to the end of the held page if it has no messages left. Returns whether it did.
    mutating func finishPageIfEmpty() -> Bool {
      guard let page = heldPage, page.pieces.allSatisfy(\.isEmpty) else { return false }
      heldPage = nil
      offset = max(offset, page.upTo)
      isAtEnd = page.upTo >= page.committed
      return true
    }
  }

  /// How far the current values of one shard have been delivered. They are read page by page, in the order of their
  /// offsets.
  public struct PendingValues {
    /// The offset of the last value that was delivered.
    public private(set) var after: Offset
    private var pieces: [Bytes] = []
    /// Whether the shard has values after those in `pieces`.
    private var hasMore = true

    public init(after: Offset) { self.after = after }

    fileprivate init?(_ page: ReadReply.Page, after: Offset) {
      if page.pieces.isEmpty { return nil }
      self.after = after
      pieces = page.pieces
      hasMore = page.hasMoreValues
    }

    var byteCount: Int { pieces.reduce(0) { $0 + $1.count } }
    var isFinished: Bool { pieces.isEmpty && !hasMore }

    /// Nil while values are at hand.
    func nextRead(upTo start: Offset) -> ReadStart? { pieces.isEmpty ? .values(after: after, upTo: start) : nil }

    /// Passes the values at hand to `accept` until it returns false. Returns whether it has accepted all.
    mutating func deliver(to accept: (RecordView) -> Bool) -> Bool {
      let page = pieces
      let isAccepted = page.allRecordsSatisfy { record in
        guard record.offset > after else { return true }
        guard accept(record) else { return false }
        after = record.offset
        return true
      }
      if isAccepted { pieces = [] }
      return isAccepted
    }

    mutating func keep(_ half: ShardHalf) { pieces.keep(half) }

    /// A page that is read again lacks the values that were replaced meanwhile. Most subscriptions have only one page,
    /// so the last page is kept, and they get exactly the values at their start.
    mutating func dropIfIncomplete() { if hasMore { pieces = [] } }
  }

  public enum Phase: Equatable {
    /// The cursor is from an event loop that has adopted a split earlier. Ignoring its newest shard would repeat messages.
    indirect case awaitsSplit(ClientCursor)
    /// A read must find out the start offset.
    case start(ReadStart)
    /// Starts at the end, as soon as the feeds are live.
    case awaitsLive
    /// The offset is known.
    case ready
  }
}

extension [LogReader.SubscriptionCursor] {
  /// Removes filters from all subscriptions, and the subscriptions that have no others.
  public mutating func remove(_ filters: [Filter]) {
    if let index = first?.index { for filter in filters { index.remove(filter) } }
    let removed = Set(filters)
    for at in indices where self[at].index != nil || self[at].filters.contains(where: removed.contains) {
      self[at].remove(removed)
    }
    removeAll { $0.filters.isEmpty && $0.shardCursors.isEmpty }
  }

  public func contains(subscription name: String) -> Bool {
    contains { $0.index?.contains(name) ?? ($0.subscriptionID == name) }
  }

  /// Removes a subscription, and returns its filters.
  public mutating func remove(subscription name: String) -> [Filter] {
    if let at = firstIndex(where: { $0.index == nil && $0.subscriptionID == name }) { return remove(at: at).filters }
    guard let filters = first?.index?.remove(name) else { return [] }
    remove([])
    return filters
  }
}

extension LogReader.SubscriptionCursor {
  fileprivate mutating func remove(_ removed: Set<Filter>) {
    filters.removeAll(where: removed.contains)
    for at in shardCursors.indices.reversed() {
      if shardCursors[at].filters.contains(where: removed.contains) {
        shardCursors[at].filters.removeAll(where: removed.contains)
        // The values at hand may belong to these filters.
        shardCursors[at].values = shardCursors[at].values.map { LogReader.PendingValues(after: $0.after) }
      }
      guard shardCursors[at].filters.isEmpty, index?.hasFilters(in: shardCursors[at].shard) != true else { continue }
      shardCursors.remove(at: at)
      startOffsets.remove(at: at)
    }
  }

  /// The same cursor, with the filters of its index as its own. O(subscriptions).
  public var withoutIndex: Self {
    guard let index else { return self }
    var cursor = self
    cursor.filters = allFilters
    cursor.index = nil
    for at in shardCursors.indices { cursor.shardCursors[at].filters += index.filters(in: shardCursors[at].shard) }
    return cursor
  }
}

/// A cursor that a feature stores under a name, and that advances with a subscription.
public struct StoredCursor {
  public var name: String
  /// Whether messages count as acknowledged when they have been sent.
  public var acknowledgesAutomatically: Bool
  public var acknowledged: Cursor?

  public init(name: String, acknowledgesAutomatically: Bool, acknowledged: Cursor?) {
    self.name = name
    self.acknowledgesAutomatically = acknowledgesAutomatically
    self.acknowledged = acknowledged
  }
}

extension ReadReply.Page {
  /// The offset before the first message, where a cursor stays until the messages have been written.
  var startOffset: Offset { isCurrentValues ? upTo : pieces.offsetBeforeFirstRecord ?? upTo }
}
