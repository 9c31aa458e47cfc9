internal import Core
internal import ShardAPI

/// A client with many subscriptions has a cursor only for each new one. The others are in the `SubscriptionIndex` of
/// its first cursor.
extension Cursors {
  /// See `LogReader.indexLevelCursors`.
  mutating func indexLevelOnes(keepingNames: Bool, _ feeds: FeedClients) {
    assert(dropFirst().allSatisfy { $0.index == nil }, "only the first cursor has an index")
    let least = leastOffsets
    var rest = exchange(&self, with: [])
    var common = rest.first?.index == nil ? Element(SubscriptionIndex(feeds.shardMap)) : rest.removeFirst()
    rest.removeAll { cursor in
      guard common.canInclude(cursor, least, feeds) else { return false }
      common.include(cursor, keepingName: keepingNames, feeds)
      return true
    }
    self = common.shardCursors.isEmpty ? rest : [common] + rest
  }
}

extension [LogReader.SubscriptionCursor] {
  /// Gives each subscription of the index a cursor again. Returns false, and changes nothing, while the common cursor holds
  /// messages that cannot be read again.
  public mutating func dissolveIndex() -> Bool {
    guard let common = first, let index = common.index else { return true }
    guard common.shardCursors.allSatisfy({ $0.heldPage == nil && $0.values == nil && $0.phase == .ready }) else {
      return false
    }
    let (named, unnamed) = index.contents
    var cursors = named.map { common.cursor(named: $0.name, for: $0.filters, starts: $0.starts, index.shardMap) }
    if case let filters = (common.filters + unnamed).distinct, !filters.isEmpty {
      cursors.insert(common.cursor(named: common.subscriptionID, for: filters, starts: [], index.shardMap), at: 0)
    }
    replaceSubrange(...0, with: cursors)
    return true
  }
}

extension LogReader.SubscriptionCursor {
  /// A subscription at the offsets of this cursor. In a shard that `starts` lacks, it has this cursor's start too.
  fileprivate func cursor(named name: String, for filters: [Filter], starts: [Position], _ map: ShardMap) -> Self {
    var cursor = Self(filters: filters, subscriptionID: name, shardCursors: [])
    cursor.isAnnounced = true
    for (part, start) in zip(shardCursors, startOffsets) {
      guard case let own = map.filters(filters, in: part.shard), !own.isEmpty else { continue }
      cursor.shardCursors.append(
        LogReader.ShardCursor(shard: part.shard, filters: own, offset: part.offset, known: part.known))
      cursor.startOffsets.append(starts.first { $0.shard == part.shard }?.offset ?? start)
    }
    return cursor
  }

  fileprivate init(_ index: SubscriptionIndex) {
    self.init(filters: [], subscriptionID: "index", shardCursors: [])
    self.index = index
    isAnnounced = true
  }

  /// A subscription with a stored cursor keeps its own offsets, and the index does not know which ones want only the
  /// newest messages, or still have the cursor of another cluster.
  fileprivate func canInclude(_ other: Self, _ least: [ShardID: Offset], _ feeds: FeedClients) -> Bool {
    guard other.isAnnounced, other.storedCursor == nil, other.foreignCursor == nil, !other.wantsNewest else {
      return false
    }
    return zip(other.shardCursors, other.startOffsets).allSatisfy { part, start in
      guard part.heldPage == nil, part.values == nil, part.offset >= start, part.offset == least[part.shard] else {
        return false
      }
      guard let own = shardCursors.first(where: { $0.shard == part.shard }) else { return true }
      // If it joined before the offset from which its filters are pushed, the recent pushes would no longer cover the
      // index. The next read would then carry thousands of filters.
      return own.offset == part.offset && own.heldPage == nil
        && part.filters.allSatisfy { feeds[part.shard].liveFrom($0).map { $0 <= part.offset } ?? false }
    }
  }

  fileprivate mutating func include(_ other: Self, keepingName: Bool, _ feeds: FeedClients) {
    index?.insert(other, keepingName: keepingName, feeds)
    for part in other.shardCursors {
      let at = shardCursors.firstIndex { $0.shard >= part.shard } ?? shardCursors.count
      if at == shardCursors.count || shardCursors[at].shard != part.shard {
        shardCursors.insert(
          LogReader.ShardCursor(shard: part.shard, filters: [], offset: part.offset, known: part.known), at: at)
        startOffsets.insert(.zero, at: at)
      }
      assert(shardCursors[at].offset == part.offset, "joining at another offset would skip or repeat messages")
      shardCursors[at].known = Swift.min(shardCursors[at].known, part.known)
      if !keepingName { startOffsets[at] = part.offset }
    }
  }
}
