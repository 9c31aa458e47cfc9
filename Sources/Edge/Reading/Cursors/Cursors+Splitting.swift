public import Core
internal import ShardAPI

extension [LogReader.SubscriptionCursor] {
  /// Gives each subscription a position in the shards that have its topics now.
  public mutating func split(from old: ShardMap, to new: ShardMap) {
    for index in indices { self[index].split(from: old, to: new) }
  }
}

extension LogReader.SubscriptionCursor {
  fileprivate mutating func split(from old: ShardMap, to new: ShardMap) {
    if let start = startAheadOfMap, let cluster = start.cursor?.cluster {
      let placed = Self(ReadQuery(filters: filters, start: start), in: cluster, shardMap: new)
      shardCursors = placed.shardCursors
      startOffsets = placed.startOffsets
      return
    }
    index?.use(new)
    // While a client is in a live stream, its audience has the offsets, and this cursor has only the starts.
    let isReduced = shardCursors.isEmpty
    let before = isReduced ? old.shards(of: filters) : shardCursors.map(\.shard)
    let starts = zip(before, startOffsets).flatMap { new.successors(of: Position($0, $1), since: old.count) }
    let parts = shardCursors.flatMap { $0.split(from: old, to: new) }
    shardCursors = parts.filter { !$0.filters.isEmpty || index?.hasFilters(in: $0.shard) == true }
    shardCursors.sort { $0.shard < $1.shard }
    let after = isReduced ? new.shards(of: filters) : shardCursors.map(\.shard)
    startOffsets = after.map { shard in starts.first { $0.shard == shard }?.offset ?? .zero }
  }
}

extension LogReader.ShardCursor {
  fileprivate func split(from old: ShardMap, to new: ShardMap) -> [Self] {
    guard new.epoch(of: shard) >= old.count else { return [self] }
    return new.successors(of: Position(shard, offset), since: old.count).map { position in
      let half = ShardHalf(position.shard, in: new)
      let known = new.known(in: half.shard, by: [Position(shard, known)])
      var part = Self(
        shard: half.shard, filters: filters.filter(half.overlaps), offset: position.offset, phase: phase, known: known)
      part.heldPage = heldPage
      part.heldPage?.pieces.keep(half)
      part.values = values
      part.values?.keep(half)
      return part
    }
  }
}

extension ShardMap {
  /// `Cursor.known` for one shard. One that is not listed has split off since, with the losses of its parent.
  func known(in shard: ShardID, by notes: [Position]) -> Offset {
    guard !notes.isEmpty else { return .zero }
    return notes.first { $0.shard == shard }?.offset ?? offset(of: shard, in: Cursor(cluster: .blank, positions: notes))
  }

  /// Where a reader continues that had come to this position when the map had `count` shards.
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
