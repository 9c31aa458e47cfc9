public import Core
internal import ShardAPI

/// Merges the records of several shards into the order in which they were published. See `PublishOrder`.
///
/// The records of one shard keep their order. The records are not copied.
public struct ShardMerge {
  private struct Source {
    let shard: ShardID
    /// Whether the shard has no more records than these.
    let isComplete: Bool
    var records: RecordQueue
    var order: PublishOrder

    var record: RecordView? { records.first }

    mutating func advance() {
      records.removeFirst()
      if let record { order = PublishOrder(record) }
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
    let records = RecordQueue(pieces)
    guard let first = records.first else { return }
    sources.append(Source(shard: shard, isComplete: isComplete, records: records, order: PublishOrder(first)))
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
    sources.first { $0.shard == shard }?.records.rest ?? []
  }
}
