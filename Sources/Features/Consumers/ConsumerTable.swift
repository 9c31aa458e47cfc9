public import Core
public import FeatureKit
public import ShardAPI

/// The durable consumers of one shard.
public struct ConsumerTable: RowTable {
  public typealias Item = Consumer

  public static let feature = FeatureTag.consumers
  /// The maximum number of consumers per shard, and the maximum of their total size.
  public static let maximumCount = 160_000
  public static let maximumBytes = 64 << 20

  public var rows = Rows<Consumer>()

  public init() {}

  /// Returns the consumer as the command leaves it, or as it was before its deletion.
  public mutating func apply(_ command: ConsumerOperation, at offset: Offset, time: WallTime) -> Result<
    Consumer, ShardError
  > {
    switch command {
    case .show(let name): return find(name)
    case .open(let name, let filters, let cursor):
      guard let existing = rows[name] else {
        return rows.insert(
          Consumer(
            name: name, filters: filters, cursor: cursor, created: time, updated: time,
            anonymousAccount: rows.anonymousAccount))
      }
      return Set(existing.filters) == Set(filters) ? .success(existing) : .failure(.consumerDiffers)
    case .acknowledge(let name, let cursor, let reset):
      rows.update(name) { consumer in
        // Edges accept only cursors of their cluster.
        consumer.cursor.cluster = cursor.cluster
        if reset { consumer.cursor = cursor } else { consumer.cursor.acknowledge(cursor) }
        consumer.updated = time
      }
      return find(name)
    case .delete(let name): return rows.remove(name).map { .success($0) } ?? .failure(.noSuchConsumer)
    }
  }

  public mutating func keep(_ half: ShardHalf) { rows.keep { half.has(name: Bytes($0.name)) } }

  func find(_ name: String) -> Result<Consumer, ShardError> {
    rows[name].map { .success($0) } ?? .failure(.noSuchConsumer)
  }
}

extension Consumer: Row {
  public static var quota: Quota {
    Quota(count: ConsumerTable.maximumCount, bytes: ConsumerTable.maximumBytes, entryBytes: 256)
  }

  public var key: String { name }
  public var label: (name: Bytes, topic: Bytes) { (Bytes(name), Bytes()) }
  public var amount: Quota.Amount { Quota.Amount(count: 1, bytes: byteCount) }

  public var detail: Bytes { encodedWithinLimits() }
}
