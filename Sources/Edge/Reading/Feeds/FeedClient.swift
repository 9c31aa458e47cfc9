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

    private var offset: Offset
    /// The number of subscribers.
    var holders: Int32 = 1
    private var phase: Phase

    init(liveFrom: Offset?) {
      offset = liveFrom ?? .zero
      phase = liveFrom == nil ? .requested : .live
    }

    /// The shard pushes all matching messages after this offset. Nil until the shard has confirmed the filter.
    var liveFrom: Offset? { phase == .live ? offset : nil }
    /// The value of `liveFrom` before the interruption. Everything after it and up to `upTo` was pushed.
    var resumesFrom: Offset? { phase == .interrupted ? offset : nil }

    mutating func becomeLive(from start: Offset) {
      offset = start
      phase = .live
    }
    mutating func interrupt() { if phase == .live { phase = .interrupted } }
    mutating func abandonResuming() { if phase == .interrupted { phase = .requested } }
  }

  public private(set) var shard: ShardID
  /// See `ShardMap.lastSharedOffset`. Nothing up to it is pushed.
  private(set) var lastSharedOffset: Offset
  public internal(set) var upTo: Offset = .zero
  public internal(set) var cache: RecentCache

  var filterStates: [Filter: FilterState] = [:]
  private(set) var liveFilterCount = 0
  /// No filter is live from a higher offset.
  private var highestLiveFrom = Offset.zero
  private var additions = FilterQueue<Void>()
  /// Released filters that the shard has not been told to remove. They remain live until then, from the stored offset.
  private var removals = FilterQueue<Offset?>()
  /// The closed topics that the shard pushes to this edge.
  private var closedTopics: Set<Filter> = []
  /// Topics whose messages were deleted up to an offset, while the cache may contain some of them.
  private var deletions: [Bytes: Offset] = [:]
  /// Changes that the shard has not answered, with the filters that they add.
  var pendingChanges: [(ticket: Ticket, filters: [Filter])] = []
  /// For each of these filters, the last change that adds it.
  private var lastAdditions: [Filter: Ticket] = [:]
  private var lastRequest: UInt32 = 0
  var catchUp: FeedCatchUp?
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

  /// Whether `change(for:)` has something to send.
  public var hasChange: Bool { !additions.isEmpty || !removals.isEmpty }

  public var heldFilters: Int { filterStates.count }
  public var areAllFiltersLive: Bool { liveFilterCount == filterStates.count }

  /// Adds a subscriber to `filter`. The shard is only told of the first one.
  public mutating func hold(_ filter: Filter) {
    if filterStates[filter] != nil {
      filterStates[filter]!.holders += 1
      return
    }
    if let liveFrom = removals.remove(filter) {
      // The shard still has the filter. If it were added twice, one removal would not be enough.
      filterStates[filter] = FilterState(liveFrom: liveFrom)
      if liveFrom != nil { liveFilterCount += 1 }
      return
    }
    filterStates[filter] = FilterState(liveFrom: nil)
    additions.append(filter, ())
  }

  /// Removes a subscriber from `filter`. The last one also removes the filter from the feed.
  public mutating func release(_ filter: Filter) {
    guard var state = filterStates[filter] else { preconditionFailure("released a filter that is not held") }
    state.holders -= 1
    if state.holders > 0 {
      filterStates[filter] = state
      return
    }
    filterStates[filter] = nil
    // Frees the memory when only a few of many filters remain. `Dictionary.filter` would keep the storage.
    if filterStates.capacity > FeedClient.smallCapacity, filterStates.count * 8 < filterStates.capacity {
      filterStates = Dictionary(uniqueKeysWithValues: filterStates.map { ($0.key, $0.value) })
    }
    if state.liveFrom != nil { liveFilterCount -= 1 }
    if additions.remove(filter) == nil { removals.append(filter, state.liveFrom) }
  }

  /// Up to this capacity, memory is not freed.
  private static let smallCapacity = 1024

  /// The maximum number of filters in one change. The rest follows with the next change.
  public static let filtersPerChange = 1000

  /// The next change to send to the shard, if any. The reply has the same ticket.
  public mutating func change(for edge: EdgeReactorID) -> ShardRequest? {
    guard hasChange else { return nil }
    let removed = removals.removeFirst(atMost: FeedClient.filtersPerChange)
    let added = additions.removeFirst(atMost: FeedClient.filtersPerChange - removed.count)
    let change = ShardRequest(
      edge: edge, ticket: nextTicket(),
      .interest(InterestChange(add: added, remove: removed, restarts: restarts, seen: upTo)))
    restarts = false
    if !added.isEmpty { pendingChanges.append((change.ticket, added)) }
    for filter in added { lastAdditions[filter] = change.ticket }
    if !closedTopics.isEmpty { closedTopics.subtract(removed) }
    return change
  }

  mutating func nextTicket() -> Ticket {
    lastRequest &+= 1
    return Ticket(.feed, lastRequest)
  }

  /// Handles the shard's reply to a change. Returns true if filters became live.
  public mutating func handle(_ reply: InterestReply) -> Bool {
    guard let index = pendingChanges.firstIndex(where: { $0.ticket == reply.ticket }) else { return false }
    let filters = pendingChanges.remove(at: index).filters
    for filter in filters where lastAdditions[filter] == reply.ticket { lastAdditions[filter] = nil }
    // Frees the memory.
    if pendingChanges.isEmpty { lastAdditions = [:] }
    closedTopics.subtract(filters)
    closedTopics.formUnion(reply.closed)
    if catchUp != nil || canResume(at: reply.liveFrom) {
      beginCatchUp(filters, liveFrom: reply.liveFrom)
      return false
    }
    wasInterrupted = false
    // No filter was live, so the shard has pushed nothing before `liveFrom`. The cache starts there.
    if liveFilterCount == 0 {
      cache.restart(at: reply.liveFrom)
      // This is lower than before only if the shard has lost data.
      upTo = reply.liveFrom
      for filter in filterStates.keys { filterStates[filter]!.abandonResuming() }
    }
    // A filter that was released and held again in the meantime waits for the reply to its own, later change.
    for filter in filters where filterStates[filter] != nil && filterStates[filter]!.liveFrom == nil {
      if lastAdditions[filter] == nil, !additions.contains(filter) { makeLive(filter, from: reply.liveFrom) }
    }
    if upTo < reply.liveFrom { upTo = reply.liveFrom }
    return true
  }

  mutating func makeLive(_ filter: Filter, from start: Offset) {
    filterStates[filter]!.becomeLive(from: start)
    liveFilterCount += 1
    highestLiveFrom = max(highestLiveFrom, start)
  }

  /// A record has closed this topic.
  public mutating func close(_ topic: Filter) {
    if filterStates[topic] != nil || removals.contains(topic) { closedTopics.insert(topic) }
  }

  /// A record has no previous one in its topic. If the topic was closed, retention has deleted its messages, and the
  /// name is used again.
  public mutating func topicBegins(_ topic: UnsafeRawBufferPointer) {
    guard !closedTopics.isEmpty, catchUp == nil else { return }
    closedTopics.remove(Filter(Topic(trusting: Bytes(copying: topic))))
  }

  /// The messages of a topic were deleted. Subscribers that resume later must not receive them from the cache.
  public mutating func deleteMessages(of topic: UnsafeRawBufferPointer, upTo offset: Offset) {
    let topic = Bytes(copying: topic)
    closedTopics.remove(Filter(Topic(trusting: topic)))
    if !deletions.isEmpty { deletions = deletions.filter { $0.value > cache.floor } }
    deletions[topic] = offset
  }

  /// Whether a record of the cache was deleted.
  public func isDeleted(_ record: RecordView) -> Bool {
    !deletions.isEmpty && deletions[Bytes(copying: record.topic)].map { record.offset <= $0 } ?? false
  }

  /// Whether the filter names a single topic that is closed, and everything before its end was pushed.
  public func isClosed(_ filter: Filter) -> Bool { catchUp == nil && closedTopics.contains(filter) }

  public func liveFrom(_ filter: Filter) -> Offset? { filterStates[filter]?.liveFrom }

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
      guard let live = filterStates[filter]?.liveFrom else { return nil }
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

  /// Whether the filters that were live before `reopen` are live again.
  public var hasResumed: Bool { liveFilterCount > 0 || filterStates.isEmpty }

  /// Becomes the feed of one half of its shard, and continues at the split. Subscribers that have not come so far need
  /// readers.
  mutating func keep(_ half: ShardHalf) {
    shard = half.shard
    lastSharedOffset = half.map.lastSharedOffset(of: shard)
    upTo = lastSharedOffset
    cache.restart(at: upTo)
    filterStates = filterStates.filter { half.overlaps($0.key) }
    closedTopics = closedTopics.filter { filterStates[$0] != nil }
    reopen()
  }

  /// Starts the feed again after its broker or the link was lost. All held filters are requested again.
  public mutating func reopen() {
    pendingChanges = []
    lastAdditions = [:]
    additions = FilterQueue()
    removals = FilterQueue()
    restarts = true
    reopenings += 1
    wasInterrupted = true
    liveFilterCount = 0
    catchUp = nil
    let held = filterStates.keys.sorted { $0.bytes.precedes($1.bytes) }
    for filter in held { filterStates[filter]!.interrupt() }
    for filter in held { additions.append(filter, ()) }
  }
}
