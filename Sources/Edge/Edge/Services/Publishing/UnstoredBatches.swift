internal import Core
internal import EdgeKit
internal import ShardAPI

/// Collects the unstored messages of one turn into batches for each shard. They are never held back for larger batches,
/// because they have no disk sync to share.
struct UnstoredBatches {
  private static let reservation = 256

  private var shardMap: ShardMap
  /// Numbers the messages, so that subscribers of several shards get those of one turn in order.
  private var key: EdgeKey
  private var batches: [(shard: ShardID, batch: PublishBatch)] = []
  /// For each shard, the index of the batch that is being filled.
  private var filling: [Int?]
  private(set) var byteCount = 0

  init(shardMap: ShardMap, key: EdgeKey) {
    self.shardMap = shardMap
    self.key = key
    filling = Array(repeating: nil, count: shardMap.count)
  }

  mutating func adopt(_ map: ShardMap) {
    shardMap = map
    filling.append(nil)
  }

  mutating func append(_ message: borrowing NewMessage, _ ticket: Ticket, at time: WallTime) {
    let length = message.lengthWithoutKey + EdgeKey.length
    let batch = batch(for: message.topic.withUnsafeBytes { shardMap.shard(of: $0) }, adding: length)
    let start = batch.records.count
    key.withNext { message.encode(key: $0.bytes, into: &batch.records) }
    batch.records.store(littleEndian: time.milliseconds, at: start + RecordLayout.time)
    batch.entries.append(PublishEntry(ticket: ticket, length: length, wantsAnswer: message.number != nil))
    byteCount += length
  }

  private mutating func batch(for shard: ShardID, adding length: Int) -> PublishBatch {
    if let index = filling[shard.index], batches[index].batch.records.count + length <= PublishBatch.maximumBytes {
      return batches[index].batch
    }
    let batch = PublishBatch(capacity: max(Self.reservation, length))
    batch.isUnstored = true
    filling[shard.index] = batches.count
    batches.append((shard, batch))
    return batch
  }

  mutating func flush(_ send: (ShardID, PublishBatch) -> Void) {
    for (shard, batch) in batches {
      filling[shard.index] = nil
      send(shard, batch)
    }
    batches.clear()
    byteCount = 0
  }
}
