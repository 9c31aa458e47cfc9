internal import Core
internal import ShardAPI

/// A subscription first finds its start in each shard. Then the client is told that start, and then messages follow.
extension Cursors {
  var areResolved: Bool { allSatisfy { cursor in cursor.shardCursors.allSatisfy { $0.phase == .ready } } }

  func areResolved(in shard: ShardID) -> Bool {
    allSatisfy { cursor in cursor.shardCursors.allSatisfy { $0.shard != shard || $0.phase == .ready } }
  }

  /// Whether all subscriptions but the first start with new messages, and wait for their feeds. That can take as long as
  /// an election, so the first one continues as if it were alone.
  var areJoinedByNewOnes: Bool {
    count > 1 && self[0].isAnnounced
      && dropFirst().allSatisfy { cursor in cursor.shardCursors.allSatisfy { $0.phase == .awaitsLive } }
  }

  /// The next start that a shard must be asked for.
  ///
  /// All shards must know their start before any of them is read. A cursor that was sent earlier would lack some
  /// shards, and a reader that resumed with it would receive messages that it did not ask for. A shard that starts at
  /// the oldest message can wait: a missing shard in a cursor means the same.
  var firstUnknownStart: (CursorSlot, ReadStart)? {
    for index in indices {
      for part in self[index].shardCursors.indices {
        let slot = CursorSlot(index, part)
        if case .start(let start) = self[slot].phase, start != .earliest || haveNames { return (slot, start) }
      }
    }
    return nil
  }

  /// Returns true if the messages of a first page must wait for other starts, or for the announcement. The page is
  /// dropped if it can be read again.
  mutating func postpone(_ page: ReadReply.Page, from start: ReadStart, at slot: CursorSlot) -> Bool {
    switch start {
    case .time: return haveNames || firstUnknownStart != nil
    case .earliest: return haveNames
    case .last:
      // The last messages of each topic are not a contiguous range, so they cannot be read again by offset.
      // They can also be too many for one turn.
      self[slot].heldPage = page
      return true
    case .latest, .after, .current, .values, .topics, .state, .expiry, .entries: return false
    }
  }

  /// The subscription of an HTTP request waits for no announcement.
  func firstUnannounced(among aligned: AlignedCursors) -> CursorSlot? {
    haveNames ? aligned.first { !self[$0.cursor].isAnnounced } : nil
  }

  /// Marks the subscriptions whose start can be announced now, and returns their indices.
  mutating func announceStarts() -> [Int] {
    guard contains(where: { !$0.isAnnounced }) else { return [] }
    // The client adds an announced start to its cursor. If another subscription were still behind that start, a
    // reconnect would skip its messages in between. So a start waits until it is the lowest offset in all its shards.
    var least = leastOffsets
    for cursor in self { for part in cursor.shardCursors where part.phase != .ready { least[part.shard] = nil } }
    var ready = indices.filter {
      !self[$0].isAnnounced && self[$0].shardCursors.allSatisfy { $0.offset == least[$0.shard] }
    }
    if ready.isEmpty, let first = firstIndex(where: { $0.blocksOthers && !$0.isAnnounced }) ?? firstOfCrossed() {
      ready = [first]
    }
    for index in ready { self[index].isAnnounced = true }
    return ready
  }

  /// Two new subscriptions that start at 0.5~1.9 and at 0.9~1.5 would wait for each other for ever. Returns the one
  /// that goes first, or nil if there is no such circle.
  private func firstOfCrossed() -> Int? {
    guard areResolved else { return nil }
    var first: Int?
    for shard in Set(lazy.filter { !$0.isAnnounced }.flatMap { $0.shardCursors.map(\.shard) }) {
      guard let blocker = leastAdvanced(in: shard)?.first(where: { !self[$0.cursor].isAnnounced }) else {
        return nil
      }
      first = Swift.min(first ?? .max, blocker.cursor)
    }
    return first
  }
}
