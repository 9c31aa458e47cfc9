internal import Core
internal import ShardAPI

/// A client with many subscriptions has a cursor only for each new one. The others are in the `SubscriptionIndex` of
/// its first cursor.
extension LogReader {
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

  /// Moves the subscriptions that are level with the index into it. Without `keepingNames`, they become a plain set of
  /// filters.
  public final func indexLevelCursors(keepingNames: Bool, _ feeds: FeedClients) {
    guard cursors.count > 1 || cursors.first?.index == nil, isFeedLive, pendingReads.isEmpty, isResolved else { return }
    let least = leastOffsets
    var rest = exchange(&cursors, with: [])
    var common = rest.first?.index == nil ? SubscriptionCursor(SubscriptionIndex(feeds.shardMap)) : rest.removeFirst()
    rest.removeAll { cursor in
      guard common.canInclude(cursor, least, feeds) else { return false }
      common.include(cursor, keepingName: keepingNames, feeds)
      return true
    }
    cursors = common.shardCursors.isEmpty ? rest : [common] + rest
  }

  /// The next step for cursors that include the index, and whose feed has all that the index wants after their offset.
  final func nextStep(withIndex aligned: AlignedCursors, _ feeds: FeedClients) -> NextStep {
    let shard = aligned.shard
    let offset = offset(of: aligned)
    guard let start = feeds[shard].coverage(of: filters(of: aligned)) else { return .waiting }
    guard offset >= start else { return .readWithoutIndex }
    if feeds[shard].cache.hasPushes(after: offset) { return .deliverPushes }
    move(aligned, to: min(feeds[shard].upTo, aligned.ceiling ?? feeds[shard].upTo))
    return .atEnd
  }

  /// Delivers a page that was read for the new subscriptions alone. The messages of the index in between come from the
  /// recent pushes.
  final func deliverAmongPushes(_ page: ReadReply.Page, _ aligned: AlignedCursors, _ client: any ReaderClient) {
    guard let start = cursors[aligned.cursorIndex].index?.coverage(in: aligned.shard, client.feeds),
      start <= offset(of: aligned)
    else {
      return client.continueReading()
    }
    let end = min(page.upTo, client.feeds[aligned.shard].upTo, aligned.ceiling ?? page.upTo)
    var limited = aligned
    let isDelivered = page.pieces.allSatisfy { piece in
      piece.withUnsafeBytes { bytes in
        for record in RecordSequence(trusting: bytes) where record.offset > offset(of: aligned) && record.offset <= end
        {
          limited.ceiling = Offset(record.offset.value - 1)
          guard deliverPushes(limited, client), deliver(record, aligned, client) else { return false }
          move(aligned, to: record.offset)
        }
        return true
      }
    }
    limited.ceiling = end
    if isDelivered, deliverPushes(limited, client) { client.continueReading() }
  }
}

extension LogReader.SubscriptionCursor {
  fileprivate init(_ index: SubscriptionIndex) {
    self.init(filters: [], subscriptionID: "index", shardCursors: [])
    self.index = index
    isAnnounced = true
  }

  /// A subscription with a stored cursor keeps its own offsets, and the index does not know which ones want only the
  /// newest messages.
  fileprivate func canInclude(_ other: Self, _ least: [ShardID: Offset], _ feeds: FeedClients) -> Bool {
    guard other.isAnnounced, other.storedCursor == nil, !other.wantsNewest else { return false }
    return zip(other.shardCursors, other.startOffsets).allSatisfy { part, start in
      guard part.heldPage == nil, part.values == nil, part.offset >= start, part.offset == least[part.shard] else {
        return false
      }
      guard let own = shardCursors.first(where: { $0.shard == part.shard }) else { return true }
      // What was published before its filters were live must not be read with all filters.
      return own.offset == part.offset && own.heldPage == nil
        && part.filters.allSatisfy { feeds[part.shard].liveFrom($0).map { $0 <= part.offset } ?? false }
    }
  }

  fileprivate mutating func include(_ other: Self, keepingName: Bool, _ feeds: FeedClients) {
    index?.insert(other, keepingName: keepingName, feeds)
    for part in other.shardCursors {
      let at = shardCursors.firstIndex { $0.shard >= part.shard } ?? shardCursors.count
      if at == shardCursors.count || shardCursors[at].shard != part.shard {
        shardCursors.insert(LogReader.ShardCursor(shard: part.shard, filters: [], offset: part.offset), at: at)
        startOffsets.insert(.zero, at: at)
      }
      assert(shardCursors[at].offset == part.offset, "joining at another offset would skip or repeat messages")
      if !keepingName { startOffsets[at] = part.offset }
    }
  }
}
