public import Core
public import ShardAPI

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

  public var isCatchingUp: Bool { catchUp != nil }

  /// For how long subscribers have been waiting for the feed to catch up.
  public func catchUpTime(at now: Instant) -> TimeSpan {
    guard isCatchingUp, heldFilters > 0, let readsSince else { return .zero }
    return now - readsSince
  }

  /// Returns whether a push can be delivered now. Otherwise the push is held, or read again later. `feeds` is the number
  /// of feeds of this event loop that are catching up.
  public mutating func acceptOrHold(_ push: FeedPush, _ limits: ReadingLimits, among feeds: Int) -> Bool {
    // Without live filters, the push belongs to an earlier opening of the feed. Its messages will be read.
    guard catchUp != nil else { return liveFilterCount > 0 }
    catchUp?.hold(push, limits, among: feeds)
    return false
  }

  /// Pages have another lane of the link than pushes. So the last page of a catch-up can overtake pushes with the same
  /// messages, which must not be delivered again.
  public func removeRead(from push: inout FeedPush) {
    guard let first = push.pieces.first, !first.isEmpty,
      first.withUnsafeBytes({ RecordView(trusting: $0.baseAddress!).offset }) <= readUpTo
    else { return }
    push.pieces = push.pieces.compactMap { $0.records(after: readUpTo) }
  }

  public var needsCatchUpRead: Bool {
    catchUp.map { $0.pendingRead == nil && (upTo < $0.target || $0.wantsPause) } ?? false
  }

  /// The next read to send to the shard, if one is needed.
  public mutating func nextCatchUpRead(
    for edge: EdgeLoopID, _ limits: ReadingLimits, among feeds: Int, at now: Instant
  ) -> ShardRequest? {
    guard needsCatchUpRead else { return nil }
    var filters = interruptedIndices.prefix(limits.catchUpFilters + 1).map(filter(at:))
    filters = filters.count > limits.catchUpFilters ? [] : filters.filter(isOwn)
    if filters.isEmpty { filters = Filter.allTopics }
    let ticket = nextTicket()
    readsSince = readsSince ?? now
    let bytes = catchUp!.beginRead(ticket, limits, among: feeds, at: now)
    var read = ReadRequest(filters: filters, start: .after(upTo), maximumBytes: bytes)
    read.wantsDeletions = true
    return ShardRequest(edge: edge, ticket: ticket, .read(read))
  }

  public enum CatchUpStep: Sendable {
    /// The read failed and is repeated in the next turn, or it belongs to an earlier opening of the feed.
    case failed
    /// The missed messages, to be delivered like a push.
    case page(FeedPush)
    /// Some of the messages have expired. Each subscriber reads on from its own cursor and receives a gap notice.
    /// Also if no subscriber is left who has missed them.
    case expired
  }

  /// Handles the reply to a catch-up read.
  public mutating func handleCatchUpReply(_ reply: ReadReply, at now: Instant) -> CatchUpStep {
    guard catchUp?.pendingRead?.ticket == reply.ticket else { return .failed }
    catchUp?.finishRead(reply.result, at: now)
    switch reply.result {
    case .failure: return .failed
    case .success(let page):
      guard page.gap == nil else { return .expired }
      // All who have missed something have left, so the feed reads all topics for nobody. A pause lasts until the reads
      // reach the present, which they never do if the shard gets more than the network carries.
      if catchUp?.wantsPause == true, interruptedIndices.isEmpty { return .expired }
      // Unlike a push, a page does not say which messages were removed meanwhile. Any in the cache can be among them.
      cache.forget(upTo: page.upTo)
      return .page(FeedPush(shard: shard, pieces: page.pieces, upTo: page.upTo))
    }
  }

  /// Skips the missed messages. The feed starts again at the offset from which the shard pushes.
  public mutating func abandonCatchUp() {
    guard let missed = catchUp else { return }
    catchUp?.endPause()
    upTo = max(upTo, missed.target)
    cache.restart(at: upTo)
    abandonResuming()
  }

  /// Whether the held pushes continue what was read, without a hole.
  private var hasReadAll: Bool {
    guard let catchUp, upTo >= catchUp.target, !catchUp.wantsPause, !catchUp.isPaused else { return false }
    return unrequested == 0 && !pendingChanges.contains(where: \.resumes)
  }

  /// If filters were added meanwhile, the feed must come to their start before it can finish. Returns the held pushes
  /// that lead there, to be delivered like a page.
  public mutating func removeHeldAsPage() -> FeedPush? {
    guard hasReadAll, let start = catchUp?.addedFrom, upTo < start, let held = catchUp?.removeHeldPushes(after: upTo)
    else { return nil }
    return FeedPush(shard: shard, pieces: held.flatMap(\.pieces), upTo: max(start, held.last?.upTo ?? start))
  }

  /// Ends the catch-up and returns the held pushes, or nil while earlier messages are missing. All filters that
  /// the shard has confirmed are live afterwards.
  ///
  /// It does not wait for the filters of new subscribers. On a busy and distant edge, some are always on their way.
  public mutating func finishCatchUp() -> [FeedPush]? {
    guard hasReadAll, var done = catchUp, upTo >= done.addedFrom else { return nil }
    catchUp = nil
    readsSince = nil
    readUpTo = upTo
    let unanswered = Set(pendingChanges.map(\.ticket.number))
    for index in 0..<filterStates.count {
      guard let request = filterStates[at: index].request, !unanswered.contains(request) else { continue }
      // The reads included only the filters that were live before. A new filter is live from here.
      makeLive(at: index, from: filterStates[at: index].resumesFrom ?? upTo)
    }
    return done.removeHeldPushes(after: upTo)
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
