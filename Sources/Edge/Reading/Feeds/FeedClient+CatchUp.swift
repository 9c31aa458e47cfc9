public import Core
public import ShardAPI

/// What a feed must read after an interruption, until it reaches the offset from which the shard pushes again.
struct FeedCatchUp {
  /// Everything up to this offset must be read.
  private(set) var target = Offset.zero
  /// The read in progress.
  var pendingRead: Ticket?
  /// Pushes that arrived in the meantime.
  var heldPushes: [FeedPush] = []
  var heldBytes = 0

  mutating func extend(to offset: Offset) { target = max(target, offset) }
}

/// After an interruption, a feed reads the messages that its subscribers have missed, once for all of them.
///
/// ```
///  reopen ─▶ change ─▶ handle(reply): upTo ··········▶ liveFrom ── pushes ──▶
///                                      └─ read, as if pushed ─┘      held meanwhile
/// ```
extension FeedClient {
  /// Whether everything up to `upTo` that matches the filter was pushed, from some offset on.
  public func isCovered(_ filter: Filter) -> Bool {
    state(of: filter).map { $0.liveFrom != nil || $0.resumesFrom != nil } ?? false
  }

  /// Whether filters were live before the interruption, so that the feed must continue at `upTo`.
  func canResume(at liveFrom: Offset) -> Bool {
    wasInterrupted && liveFrom >= upTo && !interruptedIndices.isEmpty
  }

  private var interruptedIndices: some Collection<Int> {
    (0..<filterStates.count).lazy.filter { filterStates[at: $0].resumesFrom != nil }
  }

  /// Returns whether a push can be delivered now. Otherwise the push is held, or read again later.
  public mutating func acceptOrHold(_ push: FeedPush, _ limits: ReadingLimits = ReadingLimits()) -> Bool {
    // Without live filters, the push belongs to an earlier opening of the feed. Its messages will be read.
    guard catchUp != nil else { return liveFilterCount > 0 }
    catchUp!.heldPushes.append(FeedPush(shard: shard, pieces: push.pieces.compacted, upTo: push.upTo))
    for piece in push.pieces { catchUp!.heldBytes += piece.count }
    if catchUp!.heldBytes > limits.heldPushBytes {
      for each in catchUp!.heldPushes { catchUp!.extend(to: each.upTo) }
      catchUp!.heldPushes.removeAll()
      catchUp!.heldBytes = 0
    }
    return false
  }

  public var needsCatchUpRead: Bool { catchUp.map { $0.pendingRead == nil && upTo < $0.target } ?? false }

  /// The next read to send to the shard, if one is needed.
  public mutating func nextCatchUpRead(for edge: EdgeReactorID, _ limits: ReadingLimits) -> ShardRequest? {
    guard needsCatchUpRead else { return nil }
    var filters = interruptedIndices.prefix(limits.catchUpFilters + 1).map(filter(at:))
    filters = filters.count > limits.catchUpFilters ? [] : filters.filter(isOwn)
    if filters.isEmpty { filters = Filter.allTopics }
    let ticket = nextTicket()
    catchUp?.pendingRead = ticket
    return ShardRequest(
      edge: edge, ticket: ticket,
      .read(ReadRequest(filters: filters, start: .after(upTo), maximumBytes: limits.pageBytes)))
  }

  public enum CatchUpStep: Sendable {
    /// The read failed and is repeated in the next turn, or it belongs to an earlier opening of the feed.
    case failed
    /// The missed messages, to be delivered like a push.
    case page(FeedPush)
    /// Some of the messages have expired. Each subscriber reads on from its own cursor and receives a gap notice.
    case expired
  }

  /// Handles the reply to a catch-up read.
  public mutating func handleCatchUpReply(_ reply: ReadReply) -> CatchUpStep {
    guard let asked = catchUp?.pendingRead, asked == reply.ticket else { return .failed }
    catchUp?.pendingRead = nil
    switch reply.result {
    case .failure: return .failed
    case .success(let page):
      guard page.gap == nil, page.lossAhead == .zero else { return .expired }
      // Unlike a push, a page does not say which messages were removed meanwhile. Any in the cache can be among them.
      cache.forget(upTo: page.upTo)
      return .page(FeedPush(shard: shard, pieces: page.pieces, upTo: page.upTo))
    }
  }

  /// Skips the missed messages. The feed starts again at the offset from which the shard pushes.
  public mutating func abandonCatchUp() {
    guard let missed = catchUp else { return }
    cache.restart(at: missed.target)
    upTo = missed.target
    abandonResuming()
  }

  /// Ends the catch-up and returns the held pushes, or nil while earlier messages are missing. All filters are live
  /// afterwards.
  public mutating func finishCatchUp() -> [FeedPush]? {
    guard let done = catchUp, pendingChanges.isEmpty, unrequested == 0, upTo >= done.target else { return nil }
    catchUp = nil
    for index in 0..<filterStates.count where filterStates[at: index].request != nil {
      // The reads included only the filters that were live before. A new filter is live from here.
      makeLive(at: index, from: filterStates[at: index].resumesFrom ?? upTo)
    }
    return done.heldPushes.compactMap { push in
      guard push.upTo > upTo else { return nil }
      return FeedPush(shard: shard, pieces: push.pieces.compactMap { $0.records(after: upTo) }, upTo: push.upTo)
    }
  }
}

extension Bytes {
  /// The records after an offset, or nil if there are none.
  func records(after offset: Offset) -> Bytes? {
    var start = 0
    withUnsafeBytes { memory in
      for record in RecordSequence(trusting: memory) {
        if record.offset > offset { break }
        start += record.length
      }
    }
    return start < count ? slice(start..<count) : nil
  }
}
