internal import Core
internal import ShardAPI

/// Where the next messages of some cursors are.
enum MessageSource {
  /// There are none.
  case atEnd
  /// The feed must advance, or become live.
  case waiting
  /// This cursor still lacks current values.
  case values(CursorSlot)
  /// A page that was read for this cursor.
  case page(CursorSlot)
  /// The recent pushes of the feed.
  case pushes
  case shard(ReadStart, PagePurpose = .messages)
}

/// Finds the cheapest source that has all the next messages of some cursors.
struct SourceFinder {
  private let feeds: FeedClients
  private let followsFeeds: Bool
  private let isFeedLive: Bool

  init(_ feeds: FeedClients, followsFeeds: Bool, isFeedLive: Bool) {
    self.feeds = feeds
    self.followsFeeds = followsFeeds
    self.isFeedLive = isFeedLive
  }

  /// Also moves the cursors past what contains no messages.
  func source(for aligned: AlignedCursors, _ cursors: inout Cursors) -> MessageSource {
    if let slot = aligned.first(where: { cursors[$0].values != nil }) { return .values(slot) }
    if let slot = aligned.first(where: { cursors[$0].heldPage != nil }) {
      // Among several cursors, even an empty page takes a round of its own. Another of them may hold a page too, whose
      // messages would come twice if all moved on together now.
      if aligned.count > 1 || !cursors[slot].finishPageIfEmpty() { return .page(slot) }
    }
    let slot = aligned.first
    switch cursors[slot].phase {
    case .awaitsSplit: return .waiting
    case .start(let start): return .shard(start)
    case .awaitsLive:
      assert(aligned.count == 1, "a cursor without an offset is level with no other")
      guard followsFeeds else { return .shard(.latest) }
      guard isFeedLive else { return .waiting }
      cursors[slot.cursor].start(slot.part, at: feeds[aligned.shard].upTo)
      return .atEnd
    case .ready:
      if followsFeeds { return sourceWithFeed(for: aligned, &cursors) }
      return cursors[slot].isAtEnd ? .atEnd : .shard(.after(cursors[slot].offset))
    }
  }

  private func sourceWithFeed(for aligned: AlignedCursors, _ cursors: inout Cursors) -> MessageSource {
    let shard = aligned.shard
    let offset = cursors.offset(of: aligned)
    let end = feeds[shard].upTo
    // The feed cannot help while it is not live, or is behind the cursor. A cursor that has read to the end of the shard
    // then waits for it. Otherwise it would ask for one empty page after the other.
    let withoutFeed: MessageSource = cursors[aligned.first].isAtEnd ? .waiting : .shard(.after(offset))
    guard offset <= end else { return withoutFeed }
    for slot in aligned where cursors[slot].knownEnd > .zero {
      guard cursors[slot].knownEnd <= end else { return withoutFeed }
      cursors[slot].knownEnd = .zero
    }
    if let index = cursors.index(of: aligned) {
      guard let indexFrom = index.coverage(in: shard, feeds) else { return withoutFeed }
      guard offset >= indexFrom else { return .shard(.after(offset)) }
      guard let othersFrom = feeds[shard].coverage(of: cursors.filters(of: aligned)) else { return .waiting }
      // A client adds one subscription to thousands. Only its filter is sent to the shard, not all of them each time.
      guard offset >= othersFrom else { return .shard(.after(offset), cursors.mergeShards ? .messages : .withoutIndex) }
    } else {
      guard isFeedLive || cursors.areJoinedByNewOnes else { return withoutFeed }
      guard feeds[shard].covers(cursors.filters(of: aligned), after: offset) else {
        return isFeedLive ? .shard(.after(offset)) : withoutFeed
      }
    }
    if feeds[shard].cache.hasPushes(after: offset) { return .pushes }
    cursors.move(aligned, to: aligned.limit(end))
    return .atEnd
  }
}
