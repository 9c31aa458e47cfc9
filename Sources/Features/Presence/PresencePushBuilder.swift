internal import Core
internal import Feeds

/// Packs changes for watching edges into pushes of a bounded size.
struct PresencePushBuilder {
  private struct Batch {
    let source: Int
    var changes: [PresenceChange]
    var size: Int
  }

  let shard: ShardID
  let table: UInt64
  private var batches: [Batch] = []
  /// The index of the batch of a source that has space left. Only for lookup.
  private var openBatches: [Int: Int] = [:]

  init(shard: ShardID, table: UInt64) {
    self.shard = shard
    self.table = table
  }

  mutating func add(_ change: PresenceChange, to source: Int) {
    // Counts entries in bytes: each entry counts for its share of a full message.
    let share = PresenceLimits.messageBytes / PresenceLimits.messageEntries
    let size = share * (1 + change.joined.count + change.left.count)
    if let index = openBatches[source], batches[index].size + size <= PresenceLimits.messageBytes {
      batches[index].changes.append(change)
      batches[index].size += size
    } else {
      openBatches[source] = batches.count
      batches.append(Batch(source: source, changes: [change], size: size))
    }
  }

  /// Returns the pushes in the order in which they were started. `address` returns the edge and the push number for a
  /// source.
  mutating func build(_ address: (Int) -> (EdgeReactorID, UInt64)) -> [PresenceDelivery] {
    let deliveries = batches.map { batch in
      let (edge, number) = address(batch.source)
      return PresenceDelivery(
        edge: edge, push: PresencePush(shard: shard, table: table, number: number, changes: batch.changes))
    }
    batches = []
    openBatches = [:]
    return deliveries
  }
}
