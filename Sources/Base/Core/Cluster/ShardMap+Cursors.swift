/// A position in a cursor also counts for the shards that have inherited it. If shard 1 has left shard 0 at offset 10:
///
/// ```
///   cursor        0.7    0.50    0.9~1.7    0.50~1.20    1.20
///   in shard 0      7      50          9           50       0
///   in shard 1      7      10          9           20      20
/// ```
extension ShardMap {
  /// Whether a shard has split while the cluster ran.
  public var hasInheritedEntries: Bool { splits.last.map { $0.offset > .zero } ?? false }

  /// The offset of the shard's last split, or of its birth. No other shard has its entries after this one.
  public func lastSharedOffset(of shard: ShardID) -> Offset { inherited(by: ShardID(epoch(of: shard))) }

  /// The offset after which a client with this cursor continues in the shard.
  public func offset(of shard: ShardID, in cursor: Cursor) -> Offset {
    var offset = cursor[shard]
    var heir = shard
    while offset < inherited(by: heir) {
      let parent = splits[heir.index - 1].parent
      offset = max(offset, min(cursor[parent], inherited(by: heir)))
      heir = parent
    }
    return offset
  }

  /// The positions of a cursor that skips nothing after these offsets, one for each shard in ascending order. A shard
  /// that has inherited entries left to read holds its ancestors back.
  public func cursorPositions(_ offsets: [Position]) -> [Position] {
    let unfinished = offsets.filter { $0.shard.index < count && $0.offset < inherited(by: $0.shard) }
    guard !unfinished.isEmpty else { return offsets }
    var lowest = Dictionary(offsets.map { ($0.shard, $0.offset) }, uniquingKeysWith: min)
    for position in unfinished {
      var shard = position.shard
      while position.offset < inherited(by: shard) {
        shard = splits[shard.index - 1].parent
        lowest[shard] = min(lowest[shard] ?? position.offset, position.offset)
      }
    }
    return lowest.map { Position($0.key, $0.value) }.sorted { $0.shard < $1.shard }
  }

  /// Whether the cursor has advanced in a shard that this map does not have yet.
  public func isOlder(than cursor: Cursor) -> Bool {
    cursor.positions.contains { $0.shard.index >= count && $0.offset > .zero }
  }

  /// Whether the shard has appended or inherited the entry at this position.
  public func holds(_ position: Position, in shard: ShardID) -> Bool {
    position.shard == shard || self.position(shard, position.offset) == position
  }
}
