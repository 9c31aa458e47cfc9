public import Core
internal import ShardAPI

/// Merges the records of several shards into the order in which they were published. See `PublishOrder`.
///
/// The records of one shard keep their order. The records are not copied.
public struct ShardMerge {
  private struct Source {
    let shard: ShardID
    let pieces: [Bytes]
    /// Whether the shard has no more records than these.
    let isComplete: Bool
    /// The index of the piece that contains `record`.
    var piece = 0
    /// The number of bytes before `record` in its piece.
    var position = 0
    /// The next record, or nil at the end.
    var record: RecordView?
    var order: PublishOrder

    init?(shard: ShardID, pieces: [Bytes], isComplete: Bool) {
      self.shard = shard
      self.pieces = pieces
      self.isComplete = isComplete
      guard let first = pieces.firstIndex(where: { !$0.isEmpty }) else { return nil }
      piece = first
      let record = RecordView(trusting: pieces[first].readPointer)
      self.record = record
      order = PublishOrder(record)
    }

    mutating func advance() {
      guard let current = record else { return }
      position += current.length
      while position >= pieces[piece].count {
        position = 0
        piece += 1
        guard piece < pieces.count else { return record = nil }
      }
      let next = RecordView(trusting: pieces[piece].readPointer + position)
      record = next
      order = PublishOrder(next)
    }
  }

  public enum End: Equatable, Sendable {
    /// All records were visited.
    case complete
    /// `body` returned false. That record counts as not visited.
    case stopped
    /// All added records of an incomplete shard were visited. Its next records may precede those of the other shards.
    case needsMore
  }

  private var sources: [Source] = []

  public init() {}

  /// Adds the records of a shard. Each piece contains complete records. `isComplete` is false if the shard has more
  /// records than these.
  public mutating func add(_ pieces: [Bytes], of shard: ShardID, isComplete: Bool = true) {
    if let source = Source(shard: shard, pieces: pieces, isComplete: isComplete) { sources.append(source) }
  }

  /// Calls `body` for each record, in order, until it returns false.
  public mutating func forEach(_ body: (ShardID, RecordView) -> Bool) -> End {
    while true {
      var next: Int?
      for index in sources.indices where sources[index].record != nil {
        if next.map({ sources[index].order.precedes(sources[$0].order) }) ?? true { next = index }
      }
      guard let next, let record = sources[next].record else { return .complete }
      // `sources` owns the memory of the record during the call.
      guard body(sources[next].shard, record) else { return .stopped }
      sources[next].advance()
      if sources[next].record == nil, !sources[next].isComplete { return .needsMore }
    }
  }

  /// The records of a shard that were not visited.
  public func unvisited(of shard: ShardID) -> [Bytes] {
    guard let source = sources.first(where: { $0.shard == shard }), source.record != nil else { return [] }
    let current = source.pieces[source.piece]
    return [current.slice(source.position..<current.count)] + source.pieces[(source.piece + 1)...]
  }
}
