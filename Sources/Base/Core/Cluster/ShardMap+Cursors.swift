/// Translates cursors across splits. A new shard inherits the log of its parent up to the split, so a cursor's position
/// in the parent also applies to that part of the child. For example, if shard 1 was split from shard 0 at offset 10:
///
/// ```
///   cursor        0.7    0.50    0.9~1.7    0.50~1.20    1.20
///   in shard 0      7      50          9           50       0
///   in shard 1      7      10          9           20      20
/// ```
extension ShardMap {
  /// Whether any shard was split after the cluster was created.
  public var hasInheritedEntries: Bool { splits.last.map { $0.offset > .zero } ?? false }

  /// The offset of the latest split that involved the shard, as parent or as child. Later entries belong to this shard
  /// alone.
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

  /// Converts one offset for each shard, in ascending order of shard, into cursor positions that skip no message. If a
  /// shard still has unread inherited entries, the positions of its ancestors are lowered to its offset.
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

  /// Whether the shard has appended or inherited the entry at this position.
  public func holds(_ position: Position, in shard: ShardID) -> Bool {
    position.shard == shard || self.position(shard, position.offset) == position
  }
}
