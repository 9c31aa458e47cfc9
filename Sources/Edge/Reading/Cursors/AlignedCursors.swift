public import Core

/// The cursors of one reader. Only the first can have a `SubscriptionIndex`.
typealias Cursors = [LogReader.SubscriptionCursor]
typealias AlignedCursors = LogReader.AlignedCursors

/// Where a `ShardCursor` is among the cursors of a reader.
public struct CursorSlot: Equatable {
  let cursor: Int
  let part: Int

  init(_ cursor: Int, _ part: Int) {
    self.cursor = cursor
    self.part = part
  }
}

extension LogReader {
  /// Cursors at the same offset of one shard, which are read together.
  ///
  /// This is nearly always a single cursor without a ceiling. Only clients with several subscriptions have more.
  public struct AlignedCursors: RandomAccessCollection {
    public let shard: ShardID
    let first: CursorSlot
    fileprivate var others: [CursorSlot] = []
    /// Where they must stop, usually because a more advanced cursor joins them there.
    fileprivate(set) var ceiling: Offset?

    public var startIndex: Int { 0 }
    public var endIndex: Int { 1 + others.count }
    public subscript(index: Int) -> CursorSlot { index == 0 ? first : others[index - 1] }

    /// The offset, or the ceiling if that is lower.
    func limit(_ offset: Offset) -> Offset { Swift.min(offset, ceiling ?? offset) }

    func stopping(at ceiling: Offset?) -> Self { Self(shard: shard, first: first, others: others, ceiling: ceiling) }
  }
}

extension Cursors {
  subscript(slot: CursorSlot) -> LogReader.ShardCursor {
    @inline(__always) _read { yield self[slot.cursor].shardCursors[slot.part] }
    @inline(__always) _modify { yield &self[slot.cursor].shardCursors[slot.part] }
  }

  /// See `LogReader.hasSubscriptions`.
  var haveNames: Bool { !isEmpty && !self[0].subscriptionID.isEmpty }

  /// Whether the messages of all shards are merged into the order in which they were published. Clients with several
  /// subscriptions receive one shard after the other instead, because each subscription has its own position.
  var mergeShards: Bool { count == 1 && self[0].shardCursors.count > 1 && (self[0].isAnnounced || !haveNames) }

  var shards: [ShardID] {
    count == 1 ? self[0].shardCursors.map(\.shard) : Set(flatMap { $0.shardCursors.map(\.shard) }).sorted()
  }

  var leastOffsets: [ShardID: Offset] {
    Dictionary(lazy.flatMap(\.shardCursors).map { ($0.shard, $0.offset) }, uniquingKeysWith: Swift.min)
  }

  /// The cursors of all subscriptions in `shard`.
  func slots(in shard: ShardID) -> [CursorSlot] { indices.compactMap { slot(of: $0, in: shard) } }

  private func slot(of index: Int, in shard: ShardID) -> CursorSlot? {
    self[index].shardCursors.firstIndex { $0.shard == shard }.map { CursorSlot(index, $0) }
  }

  func alone(_ slot: CursorSlot) -> AlignedCursors { AlignedCursors(shard: self[slot].shard, first: slot) }

  /// Returns the least advanced cursors in `shard` whose offset is known.
  func leastAdvanced(in shard: ShardID) -> AlignedCursors? {
    var aligned: AlignedCursors?
    for index in indices {
      guard let slot = slot(of: index, in: shard), self[slot].phase == .ready else { continue }
      let offset = self[slot].offset
      let least = aligned.map { self[$0.first].offset }
      if offset == least {
        aligned?.others.append(slot)
      } else if let least, offset > least {
        let ceiling = aligned?.limit(offset)
        aligned?.ceiling = ceiling
      } else {
        aligned = AlignedCursors(shard: shard, first: slot, ceiling: least)
      }
    }
    return aligned
  }

  func offset(of aligned: AlignedCursors) -> Offset { self[aligned.first].offset }
  func index(of aligned: AlignedCursors) -> SubscriptionIndex? { self[aligned.first.cursor].index }

  /// The filters of these cursors for their shard, without duplicates, and without those of the index.
  func filters(of aligned: AlignedCursors) -> [Filter] {
    aligned.others.isEmpty ? self[aligned.first].filters : aligned.flatMap { self[$0].filters }.distinct
  }

  /// This can move them back: a client's cursor can be ahead of its shard.
  mutating func move(_ aligned: AlignedCursors, to offset: Offset) {
    self[aligned.first].offset = offset
    for slot in aligned.others { self[slot].offset = offset }
  }

  mutating func advance(_ aligned: AlignedCursors, to end: Offset) {
    if offset(of: aligned) < end { move(aligned, to: end) }
  }

  /// Whether another subscription has already delivered the record, or will deliver it when it gets there.
  func isDeliveredByOthers(_ record: RecordView, _ aligned: AlignedCursors) -> Bool {
    indices.contains { index in
      guard let slot = slot(of: index, in: aligned.shard), !aligned.contains(slot), self[index].isAnnounced,
        record.offset > self[index].startOffsets[slot.part]
      else { return false }
      return self[index].index?.includes(record, aligned.shard) == true
        || self[slot].filters.contains { $0.matches(record.topic) }
    }
  }
}
