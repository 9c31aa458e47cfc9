public import Core

extension LogReader {
  /// Cursors at the same offset of one shard, which are read together.
  ///
  /// This is nearly always a single cursor without a limit. Only clients with several subscriptions have more.
  public struct AlignedCursors {
    public var shard: ShardID
    var cursorIndex: Int
    var shardIndex: Int
    /// The other cursors at the same offset, as indexes.
    var others: [(cursorIndex: Int, shardIndex: Int)] = []
    /// The offset of the next, more advanced cursor. The reader stops there.
    var ceiling: Offset?
    /// Whether their page lacks the messages of the index.
    var isReadWithoutIndex = false
    /// Whether their page is merged with those of other shards by offset.
    var isInherited = false

    init(shard: ShardID, cursorIndex: Int, shardIndex: Int, ceiling: Offset? = nil) {
      self.shard = shard
      self.cursorIndex = cursorIndex
      self.shardIndex = shardIndex
      self.ceiling = ceiling
    }

    func contains(_ index: Int) -> Bool { index == cursorIndex || others.contains { $0.cursorIndex == index } }

    func allSatisfy(_ condition: ((cursorIndex: Int, shardIndex: Int)) -> Bool) -> Bool {
      condition((cursorIndex, shardIndex)) && others.allSatisfy(condition)
    }

    func first(where condition: ((cursorIndex: Int, shardIndex: Int)) -> Bool) -> (cursorIndex: Int, shardIndex: Int)? {
      condition((cursorIndex, shardIndex)) ? (cursorIndex, shardIndex) : others.first(where: condition)
    }
  }

  /// Whether the cursors belong to the subscriptions of a WebSocket or MQTT client, rather than to one HTTP request.
  public final var hasSubscriptions: Bool { !(cursors.first?.subscriptionID.isEmpty ?? true) }

  /// The cursors of all subscriptions in `shard`.
  public final func shardCursors(in shard: ShardID) -> [(cursorIndex: Int, shardIndex: Int)] {
    cursors.indices.compactMap { cursorIndex in
      cursors[cursorIndex].shardCursors.firstIndex { $0.shard == shard }.map { (cursorIndex, $0) }
    }
  }

  func isResolved(in shard: ShardID) -> Bool {
    shardCursors(in: shard).allSatisfy { cursors[$0.cursorIndex].shardCursors[$0.shardIndex].phase == .ready }
  }

  /// Returns the least advanced cursors in `shard` whose offset is known.
  func leastAdvancedCursors(in shard: ShardID) -> AlignedCursors? {
    var aligned: AlignedCursors?
    for (cursorIndex, shardIndex) in shardCursors(in: shard)
    where cursors[cursorIndex].shardCursors[shardIndex].phase == .ready {
      let offset = cursors[cursorIndex].shardCursors[shardIndex].offset
      guard let current = aligned else {
        aligned = AlignedCursors(shard: shard, cursorIndex: cursorIndex, shardIndex: shardIndex)
        continue
      }
      let least = self.offset(of: current)
      if offset < least {
        aligned = AlignedCursors(shard: shard, cursorIndex: cursorIndex, shardIndex: shardIndex, ceiling: least)
      } else if offset == least {
        aligned?.others.append((cursorIndex, shardIndex))
      } else {
        aligned?.ceiling = min(offset, current.ceiling ?? offset)
      }
    }
    return aligned
  }

  public final func offset(of aligned: AlignedCursors) -> Offset {
    cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].offset
  }

  public final func move(_ aligned: AlignedCursors, to offset: Offset) {
    cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].offset = offset
    for (cursorIndex, shardIndex) in aligned.others { cursors[cursorIndex].shardCursors[shardIndex].offset = offset }
  }

  func setAtEnd(_ aligned: AlignedCursors, _ isRead: Bool) {
    cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].isAtEnd = isRead
    for (cursorIndex, shardIndex) in aligned.others { cursors[cursorIndex].shardCursors[shardIndex].isAtEnd = isRead }
  }

  /// The filters of these cursors for their shard, without duplicates, and without those of the index.
  func filters(of aligned: AlignedCursors) -> [Filter] {
    let first = cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].filters
    return aligned.others.isEmpty
      ? first
      : (first + aligned.others.flatMap { cursors[$0.cursorIndex].shardCursors[$0.shardIndex].filters }).distinct
  }

  /// Whether another subscription has already delivered the record, or will deliver it when it gets there.
  func isDeliveredByOthers(_ record: RecordView, _ aligned: AlignedCursors) -> Bool {
    for (cursorIndex, shardIndex) in shardCursors(in: aligned.shard) where !aligned.contains(cursorIndex) {
      guard record.offset > cursors[cursorIndex].startOffsets[shardIndex], cursors[cursorIndex].isAnnounced else {
        continue
      }
      if cursors[cursorIndex].index?.includes(record, aligned.shard) == true { return true }
      let topic = record.topic
      if cursors[cursorIndex].shardCursors[shardIndex].filters.contains(where: { $0.matches(topic) }) { return true }
    }
    return false
  }

  /// Marks the subscriptions whose start can be announced now, and returns their indices.
  public final func announceStarts() -> [Int] {
    guard cursors.contains(where: { !$0.isAnnounced }) else { return [] }
    // The start must be known, and no other cursor may be behind it in any of its shards.
    var least = leastOffsets
    for cursor in cursors { for part in cursor.shardCursors where part.phase != .ready { least[part.shard] = nil } }
    var ready = cursors.indices.filter {
      !cursors[$0].isAnnounced && cursors[$0].shardCursors.allSatisfy { $0.offset == least[$0.shard] }
    }
    if ready.isEmpty, let first = cursors.firstIndex(where: { $0.blocksOthers && !$0.isAnnounced }) ?? firstOfCrossed()
    {
      ready = [first]
    }
    for index in ready { cursors[index].isAnnounced = true }
    return ready
  }

  /// New subscriptions wait for each other if each is behind another one in some shard. Returns the one that goes
  /// first, or nil if they do not.
  private func firstOfCrossed() -> Int? {
    guard isResolved else { return nil }
    var first: Int?
    for shard in Set(cursors.lazy.filter { !$0.isAnnounced }.flatMap { $0.shardCursors.map(\.shard) }) {
      guard let blocker = leastAdvancedCursors(in: shard)?.first(where: { !cursors[$0.cursorIndex].isAnnounced }) else {
        return nil
      }
      first = min(first ?? .max, blocker.cursorIndex)
    }
    return first
  }
}
