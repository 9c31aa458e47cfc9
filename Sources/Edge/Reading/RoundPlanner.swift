internal import Core

/// Decides which cursors advance next, during one call of `LogReader.advance`. It sees neither messages nor the client.
///
/// ```
///   inherited ─┬─▶ merged                       one subscription, in several shards
///              ├─▶ onlyShard                    an HTTP request, in one shard
///              └─▶ mergedPushes ─▶ eachShard    otherwise
/// ```
struct RoundPlanner {
  enum Step {
    case run(Round)
    /// Ask the shard whether the offset of this cursor exists.
    case probe(CursorSlot)
    /// No cursor can move until the client is told the start of a subscription.
    case announce
    /// Some cursors wait. The others may have reached the start of a new subscription, which can then be announced.
    case announceAndWait
    case end(LogReader.Outcome)
  }

  /// See `ReaderClient.isFull` and `LogReader.limitReached`.
  struct Space {
    let isFull: Bool
    let limitReached: Bool
  }

  private enum Stage {
    case inherited, merged, onlyShard, mergedPushes
    /// With one of the cursors of the last round, and their ceiling.
    case eachShard(CursorSlot, ceiling: Offset?)
  }

  private let feeds: FeedClients
  private let isFeedLive: Bool
  private var stage = Stage.inherited
  /// The shards of `eachShard`, and how many of them have had their turn.
  private var shards: [ShardID] = []
  private var visited = 0
  private var isAnyWaiting = false

  init(_ feeds: FeedClients, isFeedLive: Bool) {
    self.feeds = feeds
    self.isFeedLive = isFeedLive
  }

  /// `result` is that of the previous step, and `advanced` at first.
  mutating func next(after result: Round.Result, _ space: Space, _ cursors: inout Cursors) -> Step {
    switch (stage, result) {
    case (_, .reading): return .end(.waiting)
    case (_, .stopped): return .end(space.limitReached ? .responseFull : .waiting)
    case (.inherited, _):
      guard hasInheritedMessages(cursors) else { return beginAfterSplits(space, &cursors) }
      return space.limitReached ? .end(.responseFull) : nextInherited(&cursors)
    case (.merged, .advanced): return .run(.merged)
    case (.merged, _): return .end(result == .atEnd ? .caughtUp : .waiting)
    case (.onlyShard, _): return .end(result == .atEnd && !space.isFull ? .caughtUp : .waiting)
    case (.mergedPushes, .advanced): return .run(.mergedPushes)
    case (.mergedPushes, _): return nextShard(space, &cursors)
    case (.eachShard(let slot, let ceiling), _):
      if space.isFull { return .end(.waiting) }
      let shard = cursors[slot].shard
      if result == .atEnd, let ceiling, cursors[slot].offset >= ceiling, let step = nextRound(in: shard, cursors) {
        return step
      }
      if result != .atEnd || ceiling != nil || !cursors.areResolved(in: shard) { isAnyWaiting = true }
      return nextShard(space, &cursors)
    }
  }

  // MARK: Before a split

  /// A reader of a single shard gets them in the order of their offsets anyway.
  private func hasInheritedMessages(_ cursors: Cursors) -> Bool {
    cursors.contains { $0.shardCursors.contains { $0.offset < feeds[$0.shard].lastSharedOffset && $0.phase == .ready } }
      && cursors.shards.count > 1 && (cursors.haveNames || cursors.areResolved)
  }

  private func nextInherited(_ cursors: inout Cursors) -> Step {
    let shards = cursors.shards
    for shard in shards { for slot in cursors.slots(in: shard) { startIfLive(slot, &cursors) } }
    let unfinished = shards.compactMap { cursors.leastAdvanced(in: $0) }.filter {
      cursors.offset(of: $0) < feeds[$0.shard].lastSharedOffset
    }
    // Say a new subscription starts at 0.7 in one half. If the other half delivered 0.8 before that start is announced,
    // the client's cursor would already be beyond it. So all shards stop there.
    let barrier = unfinished.compactMap { cursors.firstUnannounced(among: $0) }.min {
      cursors[$0].offset < cursors[$1].offset
    }
    let readable: [AlignedCursors] = unfinished.compactMap { aligned in
      let end = aligned.limit(feeds[aligned.shard].lastSharedOffset)
      let ceiling = barrier.map { min(end, cursors[$0].offset) } ?? end
      return cursors.offset(of: aligned) < ceiling ? aligned.stopping(at: ceiling) : nil
    }
    if readable.isEmpty, let barrier {
      cursors[barrier.cursor].blocksOthers = cursors.areResolved
      return .announce
    }
    assert(!readable.isEmpty, "only a start that is not announced can hold back the least advanced cursor")
    if let withValues = readable.first(where: { $0.contains { cursors[$0].values != nil } }) {
      return .run(.single(withValues))
    }
    // A page that was read for one subscription lacks the messages of those that have become level with it.
    for aligned in readable where aligned.count > 1 { for slot in aligned { cursors[slot].heldPage = nil } }
    return .run(.inherited(readable))
  }

  // MARK: After the splits

  private mutating func beginAfterSplits(_ space: Space, _ cursors: inout Cursors) -> Step {
    if cursors.mergeShards {
      stage = .merged
      return .run(.merged)
    }
    // A full response accepts no more messages, so another read would be wasted.
    if space.limitReached { return .end(.responseFull) }
    guard cursors.haveNames else {
      assert(cursors.count == 1, "a subscription without a name is the only one of its client")
      stage = .onlyShard
      return cursors[0].shardCursors.isEmpty ? .end(.caughtUp) : .run(.single(cursors.alone(CursorSlot(0, 0))))
    }
    shards = cursors.shards
    guard cursors.areJoinedByNewOnes else { return nextShard(space, &cursors) }
    stage = .mergedPushes
    return .run(.mergedPushes)
  }

  private mutating func nextShard(_ space: Space, _ cursors: inout Cursors) -> Step {
    while visited < shards.count {
      let shard = shards[visited]
      visited += 1
      for slot in cursors.slots(in: shard) {
        startIfLive(slot, &cursors)
        if needsProbe(slot, cursors) { return .probe(slot) }
      }
      if let step = nextRound(in: shard, cursors) { return step }
      if space.isFull { return .end(.waiting) }
      isAnyWaiting = true
    }
    return isAnyWaiting ? .announceAndWait : .end(.caughtUp)
  }

  /// A client has one cursor for all its subscriptions. If one is at offset 10 and another at 50, message 51 would move
  /// that cursor past all that the first still lacks. So the first is read alone up to 50, and then both together.
  ///
  /// Returns nil if the least advanced cursors wait for their start, or for its announcement.
  private mutating func nextRound(in shard: ShardID, _ cursors: Cursors) -> Step? {
    guard let aligned = cursors.leastAdvanced(in: shard), cursors.firstUnannounced(among: aligned) == nil else {
      return nil
    }
    stage = .eachShard(aligned.first, ceiling: aligned.ceiling)
    return .run(.single(aligned))
  }

  /// A client can send an offset that its shard has never reached. That subscription would wait for ever until the
  /// others are level with it. But the feed may just be late, and only the shard knows which is the case.
  ///
  /// A cursor with a page has its offset from the shard. If those messages have expired since, a probe would report
  /// them as a gap, and then the page would deliver them.
  private func needsProbe(_ slot: CursorSlot, _ cursors: Cursors) -> Bool {
    let shard = cursors[slot].shard
    return cursors[slot].offset > feeds[shard].upTo && cursors[slot].phase == .ready && !cursors[slot].isAtEnd
      && cursors[slot].heldPage == nil && cursors.leastAdvanced(in: shard)?.contains(slot) == false
  }

  private func startIfLive(_ slot: CursorSlot, _ cursors: inout Cursors) {
    guard isFeedLive, cursors[slot].phase == .awaitsLive else { return }
    cursors[slot.cursor].start(slot.part, at: feeds[cursors[slot].shard].upTo)
  }
}
