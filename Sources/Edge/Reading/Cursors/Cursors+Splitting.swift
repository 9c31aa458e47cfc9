public import Core
internal import ShardAPI

// When a shard splits, the subscriptions that read it must continue in both halves, without missing or repeating a
// message. The child inherits the parent's log up to the split, with the same offsets. Suppose that shard 1 is split from
// shard 0 at offset 100:
//
//   the subscription was at    it continues at
//   0.70                       0.70 and 1.70      each half returns its own topics of 71 to 100
//   0.130                      0.130 and 1.100    101 to 130 were of the parent alone, so the child begins at the split

extension [LogReader.SubscriptionCursor] {
  /// Gives each subscription a position in the shards that have its topics now. `new` is `old` with more splits.
  public mutating func split(from old: ShardMap, to new: ShardMap) {
    for index in indices { self[index].split(from: old, to: new) }
  }
}

extension LogReader.SubscriptionCursor {
  fileprivate mutating func split(from old: ShardMap, to new: ShardMap) {
    // The client came with a cursor from a node that knew of the split earlier. Nothing has been read yet, so the
    // subscription starts again from that cursor.
    if let cursor = cursorAheadOfMap {
      let placed = Self(ReadQuery(filters: filters, start: .resume(cursor)), in: cursor.cluster, shardMap: new)
      shardCursors = placed.shardCursors
      startOffsets = placed.startOffsets
      return
    }
    index?.use(new)
    // A client that has caught up shares its offsets with the other live subscribers, and has no `shardCursors`. It still
    // has one start offset for each shard of its filters, and the map says which shards those are.
    let isLive = shardCursors.isEmpty
    let oldShards = isLive ? old.shards(of: filters) : shardCursors.map(\.shard)
    let starts = zip(oldShards, startOffsets).flatMap { new.successors(of: Position($0, $1), since: old.count) }
    let parts = shardCursors.flatMap { $0.split(from: old, to: new) }
    // A half in which no filter can match is not read.
    shardCursors = parts.filter { !$0.filters.isEmpty || index?.hasFilters(in: $0.shard) == true }
    shardCursors.sort { $0.shard < $1.shard }
    let newShards = isLive ? new.shards(of: filters) : shardCursors.map(\.shard)
    // `startOffsets` and `shardCursors` are matched by index. Each new shard descends from an old one, so it has a start.
    startOffsets = newShards.map { shard in starts.first { $0.shard == shard }?.offset ?? .zero }
  }
}

extension LogReader.ShardCursor {
  /// Returns one cursor for this shard, and one for each shard that has split from it since `old`.
  fileprivate func split(from old: ShardMap, to new: ShardMap) -> [Self] {
    // Shards are numbered in the order of their creation, and the epoch is the number of the newest child.
    let hasNewChild = new.epoch(of: shard) >= old.count
    guard hasNewChild else { return [self] }
    return new.successors(of: Position(shard, offset), since: old.count).map { position in
      let half = ShardHalf(position.shard, in: new)
      let known = new.known(in: half.shard, by: [Position(shard, known)])
      var part = Self(
        shard: half.shard, filters: filters.filter(half.overlaps), offset: position.offset, phase: phase, known: known)
      // Messages that were read but not delivered have topics of both halves. Each must be delivered by one half only.
      // The page ends before the split, because the parent answers a later read only with the new map.
      part.heldPage = heldPage
      part.heldPage?.pieces.keep(half)
      part.values = values
      part.values?.keep(half)
      // The replacement of a value that the start has left out can be in either half.
      part.knownEnd = new.offset(of: half.shard, in: Cursor(cluster: .blank, positions: [Position(shard, knownEnd)]))
      return part
    }
  }
}

extension ShardMap {
  /// The offset of `Cursor.known` for one shard. A shard that `notes` lacks was split off later. The reader has heard of
  /// its losses as losses of the parent, so the parent's offset applies, up to the split.
  func known(in shard: ShardID, by notes: [Position]) -> Offset {
    guard !notes.isEmpty else { return .zero }
    return notes.first { $0.shard == shard }?.offset ?? offset(of: shard, in: Cursor(cluster: .blank, positions: notes))
  }

  /// Translates a position from the time when the map had `count` shards: one position for the same shard, and one for
  /// each shard that has descended from it since.
  func successors(of position: Position, since count: Int) -> [Position] {
    let cursor = Cursor(cluster: .blank, positions: [position])
    return successors(of: position.shard, since: count).map { Position($0, offset(of: $0, in: cursor)) }
  }
}

extension [Bytes] {
  /// Removes the records of other shards.
  mutating func keep(_ half: ShardHalf) {
    var kept = ByteBuffer()
    for piece in self {
      piece.withUnsafeBytes { bytes in
        for record in RecordSequence(trusting: bytes) where half.has(topic: record.topic) {
          kept.append(record.encoded)
        }
      }
    }
    self = kept.isEmpty ? [] : [kept.freeze()]
  }
}
