public import Core
public import ShardAPI

/// An edge's side of a feed: the stream of matching messages that one shard pushes to the edge. It stores the filters
/// of the subscribers, the offset from which each filter is live, the offset that the feed has reached (`upTo`), and
/// the latest pushes.
///
/// ```
///   hold(filter) ──▶ change() ──▶ shard ──▶ handle(reply) ──▶ liveFrom(filter)
///                                    └────▶ append(push)  ──▶ upTo, cache
/// ```
///
/// After an interruption the feed continues at `upTo`: it reads the missed messages (`FeedClient+CatchUp`) before it
/// accepts newer ones.
///
/// Invariant: everything after `liveFrom(filter)` and up to `upTo` that matches the filter was pushed, and all of it
/// after `cache.floor` is still in the cache.
public struct FeedClient {
  struct FilterState {
    private enum Phase { case requested, live, interrupted }

    private var offset = Offset.zero
    /// The number of subscribers. A filter without any stays, and stays live, until the shard is told to remove it.
    var holders: Int32 = 0
    /// The number of the change that has added it at the shard; nil if none has yet.
    var request: UInt32?
    private var phase = Phase.requested
    private var interruptions: UInt32 = 0

    /// The shard pushes all matching messages after this offset. Nil until the shard has confirmed the filter.
    var liveFrom: Offset? { phase == .live ? offset : nil }
    /// The value of `liveFrom` before the interruption. Everything after it and up to `upTo` was pushed.
    var resumesFrom: Offset? { phase == .interrupted ? offset : nil }

    mutating func becomeLive(from start: Offset) {
      offset = start
      phase = .live
    }
    /// The state when the feed has been interrupted so often.
    func after(_ count: UInt32) -> FilterState {
      guard count != interruptions else { return self }
      var state = self
      state.interruptions = count
      state.request = nil
      if phase == .live { state.phase = .interrupted }
      return state
    }
    mutating func abandonResuming() { if phase == .interrupted { phase = .requested } }
  }

  public private(set) var shard: ShardID
  /// See `ShardMap.lastSharedOffset`. Nothing up to it is pushed.
  private(set) var lastSharedOffset: Offset
  public internal(set) var upTo: Offset = .zero
  public internal(set) var cache: RecentCache
  /// When the oldest deletion arrived that may still be in the cache.
  private var hasNamesSince: Instant?

  var filterStates = FilterStates()
  /// The filters that have subscribers.
  public private(set) var heldFilters = 0
  private(set) var liveFilterCount = 0
  /// No filter is live from a higher offset.
  private var highestLiveFrom = Offset.zero
  /// The filters that have got their first subscriber or lost their last one. A client that reconnects does both
  /// within one turn, so `change` decides only afterwards whether the shard must be told.
  private var changed = Queue<Filter>()
  /// After an interruption, the filters below this index are still to be requested again. A hundred thousand of them
  /// would take too long for one turn.
  private(set) var unrequested = 0
  /// After a split, the table also has the filters of the other half, until they would be requested again.
  private var half: ShardHalf?
  /// The closed topics that the shard pushes to this edge.
  private var closedTopics: Set<Filter> = []
  /// Changes that the shard has not answered, with the filters that they add. If one `resumes` pushes, its reply says
  /// how far the feed must read.
  var pendingChanges: [(ticket: Ticket, filters: [Filter], resumes: Bool)] = []
  private var lastRequest: UInt32 = 0
  var catchUp: FeedCatchUp?
  /// When the feed began to read what it has missed. Another interruption does not change that.
  var readsSince: Instant?
  /// Where the last catch-up has ended.
  var readUpTo = Offset.zero
  /// Whether some filters may wait to continue after an interruption.
  var wasInterrupted = false
  /// Whether the next change opens the feed again. The shard then discards the edge's earlier filters.
  private var restarts = false
  /// While this stays the same, a filter that is live and held remains live, from the same offset.
  public private(set) var reopenings = 0

  public init(shard: ShardID, lastSharedOffset: Offset = .zero, cacheBytes: Int = RecentCache.defaultMaximumBytes) {
    self.shard = shard
    self.lastSharedOffset = lastSharedOffset
    cache = RecentCache(maximumBytes: cacheBytes)
  }

  /// Whether `change(for:)` may have something to send.
  public var hasChange: Bool {
    (!changed.isEmpty || unrequested > 0 || changesPause)
      && pendingChanges.reduce(0) { $0 + $1.filters.count } < Self.unansweredFilters
  }

  private var changesPause: Bool { catchUp?.wantsPause != catchUp?.isPaused }

  public var areAllFiltersLive: Bool { liveFilterCount == filterStates.count }

  private func index(of filter: Filter) -> Int? { filterStates.index(of: filter) }

  func state(of filter: Filter) -> FilterState? { index(of: filter).map { filterStates[at: $0] } }

  func filter(at index: Int) -> Filter { filterStates.filter(at: index) }

  func isOwn(_ filter: Filter) -> Bool { half?.overlaps(filter) ?? true }

  /// Adds a subscriber to `filter`. The shard is only told of the first one.
  public mutating func hold(_ filter: Filter) {
    let index = filterStates.insert(filter)
    filterStates[at: index].holders += 1
    guard filterStates[at: index].holders == 1 else { return }
    heldFilters += 1
    changed.append(filter)
  }

  /// Removes a subscriber from `filter`. The last one also removes the filter from the feed.
  public mutating func release(_ filter: Filter) {
    guard let index = index(of: filter), filterStates[at: index].holders > 0 else {
      preconditionFailure("released a filter that is not held")
    }
    filterStates[at: index].holders -= 1
    guard filterStates[at: index].holders == 0 else { return }
    heldFilters -= 1
    changed.append(filter)
  }

  /// The maximum number of filters in one change. The rest follows with the next change.
  public static let filtersPerChange = 1000
  /// With this many unanswered filters, further changes wait. Otherwise they would pile up in the router during an
  /// election, and the new leader would have to add all of them in one long turn.
  private static let unansweredFilters = 4 * filtersPerChange

  /// The next change to send to the shard, if any. The reply has the same ticket.
  public mutating func change(for edge: EdgeLoopID, atMost limit: Int = filtersPerChange) -> ShardRequest? {
    guard hasChange else { return nil }
    let ticket = nextTicket()
    var change = InterestChange(add: [], remove: [], restarts: restarts, seen: upTo)
    change.pausesPushes = catchUp?.wantsPause == true
    requestAgain(in: &change, ticket, limit)
    let resumes = !change.add.isEmpty || (changesPause && !change.pausesPushes)
    // `requestAgain` walks the table by index. A removal moves a row, so a filter could be requested twice.
    if unrequested == 0 { addChanged(to: &change, ticket, limit) }
    guard !change.add.isEmpty || !change.remove.isEmpty || changesPause else { return nil }
    restarts = false
    catchUp?.isPaused = change.pausesPushes
    if !change.add.isEmpty || resumes { pendingChanges.append((ticket, change.add, resumes)) }
    return ShardRequest(edge: edge, ticket: ticket, .interest(change))
  }

  /// A catch-up can end only after this pass, and the edge checks for that when a reply arrives. If only filters of the
  /// other half were left for the last change, nothing would be sent, and no reply would come. So the pass pauses only
  /// before a filter that must be requested.
  private mutating func requestAgain(in change: inout InterestChange, _ ticket: Ticket, _ limit: Int) {
    while unrequested > 0 {
      let index = unrequested - 1
      let filter = filter(at: index)
      if isOwn(filter) {
        guard change.add.count < limit else { return }
        filterStates[at: index].request = ticket.number
        change.add.append(filter)
      } else {
        if filterStates[at: index].holders > 0 { heldFilters -= 1 }
        remove(filter)
      }
      unrequested = index
    }
    half = nil
  }

  private mutating func addChanged(to change: inout InterestChange, _ ticket: Ticket, _ limit: Int) {
    while change.add.count + change.remove.count < limit, !changed.isEmpty {
      let filter = changed.removeFirst()
      guard let index = index(of: filter) else { continue }
      let state = filterStates[at: index]
      if state.holders > 0, state.request == nil {
        filterStates[at: index].request = ticket.number
        change.add.append(filter)
      } else if state.holders == 0 {
        // The shard adds before it removes, so one change can do both.
        if state.request != nil { change.remove.append(filter) }
        remove(filter)
      }
    }
  }

  private mutating func remove(_ filter: Filter) {
    if filterStates.remove(filter)?.liveFrom != nil { liveFilterCount -= 1 }
    closedTopics.remove(filter)
  }

  mutating func nextTicket() -> Ticket {
    lastRequest &+= 1
    return Ticket(.feed, lastRequest)
  }

  /// Handles the shard's reply to a change. Returns true if filters became live.
  public mutating func handle(_ reply: InterestReply) -> Bool {
    guard let index = pendingChanges.firstIndex(where: { $0.ticket == reply.ticket }) else { return false }
    let (_, filters, resumes) = pendingChanges.remove(at: index)
    closedTopics.subtract(filters)
    closedTopics.formUnion(reply.closed)
    if catchUp != nil || canResume(at: reply.liveFrom) {
      let mustRead = resumes || catchUp == nil
      catchUp = catchUp ?? FeedCatchUp()
      if mustRead { catchUp?.extend(to: reply.liveFrom) } else { catchUp?.addedFrom = reply.liveFrom }
      return false
    }
    wasInterrupted = false
    readsSince = nil
    // No filter was live, so the shard has pushed nothing before `liveFrom`. The cache starts there.
    if liveFilterCount == 0 {
      cache.restart(at: reply.liveFrom)
      // This is lower than before only if the shard has lost data.
      upTo = reply.liveFrom
      readUpTo = .zero
      abandonResuming()
    }
    // A filter that was released and held again in the meantime waits for the reply to its own, later change.
    for case let index? in filters.map(index(of:)) where filterStates[at: index].request == reply.ticket.number {
      // A catch-up can have passed `liveFrom` without this filter.
      makeLive(at: index, from: max(reply.liveFrom, readUpTo))
    }
    if upTo < reply.liveFrom { upTo = reply.liveFrom }
    return true
  }

  mutating func abandonResuming() { for index in 0..<filterStates.count { filterStates[at: index].abandonResuming() } }

  mutating func makeLive(at index: Int, from start: Offset) {
    filterStates[at: index].becomeLive(from: start)
    liveFilterCount += 1
    highestLiveFrom = max(highestLiveFrom, start)
  }

  /// A record has closed this topic.
  public mutating func close(_ topic: Filter) {
    if index(of: topic) != nil { closedTopics.insert(topic) }
  }

  /// A record has no previous one in its topic. If the topic was closed, retention has deleted its messages, and the
  /// name is used again.
  public mutating func topicBegins(_ topic: UnsafeRawBufferPointer) {
    guard !closedTopics.isEmpty, catchUp == nil else { return }
    closedTopics.remove(Filter(Topic(trusting: Bytes(copying: topic))))
  }

  /// The messages of a topic were deleted, the last of which had this offset.
  public mutating func deleteMessages(of topic: UnsafeRawBufferPointer, upTo offset: Offset) {
    closedTopics.remove(Filter(Topic(trusting: Bytes(copying: topic))))
    forgetPushes(upTo: offset)
  }

  /// Subscribers that resume before this offset ask the shard, which knows what was deleted.
  public mutating func forgetPushes(upTo offset: Offset) { cache.forget(upTo: offset) }

  /// A deleted name must leave the memory within a minute. Readers that come later than this get it from the shard.
  private static let cachedNameLifetime = TimeSpan.seconds(50)

  /// The cache is about to get a record for which `RecordView.isDeletion` is true.
  public mutating func noteDeletion(at now: Instant) { hasNamesSince = hasNamesSince ?? now }

  /// Call this once a second. The cache of a quiet feed would otherwise keep the name of a deleted topic for days.
  public mutating func forgetOldNames(at now: Instant) {
    guard let since = hasNamesSince, now - since >= Self.cachedNameLifetime else { return }
    hasNamesSince = nil
    forgetPushes(upTo: upTo)
  }

  /// Whether the filter names a single topic that is closed, and everything before its end was pushed.
  public func isClosed(_ filter: Filter) -> Bool { catchUp == nil && closedTopics.contains(filter) }

  public func liveFrom(_ filter: Filter) -> Offset? { state(of: filter)?.liveFrom }

  /// Whether the shard pushes these filters now, and has done so without a break since this offset.
  public func hasPushedAll(matching filters: [Filter], after offset: Offset) -> Bool {
    filters.allSatisfy { filter in liveFrom(filter).map { $0 <= offset } ?? false }
  }

  /// Moves `upTo` to a record that is being delivered now.
  public mutating func advance(to offset: Offset) {
    if upTo < offset { upTo = offset }
  }

  /// Adds a push to the cache, for subscribers that resume later, and moves `upTo` to its end.
  public mutating func append(_ push: FeedPush) {
    cache.append(push.pieces, upTo: push.upTo)
    if upTo < push.upTo { upTo = push.upTo }
  }

  /// The offset after which the cache contains everything that matches `filters`, or nil if one of them is not live.
  public func coverage(of filters: [Filter]) -> Offset? {
    var lowest = cache.floor
    for filter in filters {
      guard let live = liveFrom(filter) else { return nil }
      if lowest < live { lowest = live }
    }
    return lowest
  }

  /// Whether the cache contains everything after `offset` that matches these filters, which must be held. Usually, none
  /// has to be looked up.
  public func covers(_ filters: [Filter], after offset: Offset) -> Bool {
    if areAllFiltersLive, offset >= highestLiveFrom { return offset >= cache.floor }
    return coverage(of: filters).map { offset >= $0 } ?? false
  }

  /// Becomes the feed of one half of its shard, and continues at the split. Subscribers that have not come so far need
  /// readers.
  mutating func keep(_ half: ShardHalf) {
    shard = half.shard
    lastSharedOffset = half.map.lastSharedOffset(of: shard)
    upTo = lastSharedOffset
    readUpTo = .zero
    cache.restart(at: upTo)
    self.half = half
    closedTopics = closedTopics.filter(half.overlaps)
    reopen()
  }

  /// Starts the feed again after its broker or the link was lost. All held filters are requested again.
  public mutating func reopen() {
    pendingChanges = []
    while !changed.isEmpty {
      let filter = changed.removeFirst()
      if state(of: filter)?.holders == 0 { remove(filter) }
    }
    restarts = true
    reopenings += 1
    wasInterrupted = true
    liveFilterCount = 0
    catchUp = nil
    filterStates.interruptAll()
    unrequested = filterStates.count
  }
}
