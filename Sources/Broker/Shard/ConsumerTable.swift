internal import Core
public import Feeds

/// The durable consumers of one shard.
public struct ConsumerTable {
  /// The maximum number of consumers per shard, and the maximum of their total size.
  public static let maximumCount = 10_000
  public static let maximumBytes = 64 << 20

  /// Not ordered: `all` sorts by name.
  private var byName: [String: Consumer] = [:]
  private var quota = Quota(count: ConsumerTable.maximumCount, bytes: ConsumerTable.maximumBytes)

  public init() {}

  public var count: Int { byName.count }
  public subscript(name: String) -> Consumer? { byName[name] }
  public var all: [Consumer] { byName.values.sorted { $0.name < $1.name } }

  mutating func open(_ name: String, _ filters: [Filter], _ cursor: Cursor, at time: WallTime) -> CommandOutcome {
    if let existing = byName[name] {
      return Set(existing.filters) == Set(filters) ? .consumer(existing) : .refused(.consumerDiffers)
    }
    let consumer = Consumer(name: name, filters: filters, cursor: cursor, created: time, updated: time)
    guard quota.allows(consumer.amount, for: consumer.owner) else { return .refused(.quotaExceeded) }
    _ = restore(consumer)
    return .consumer(consumer)
  }

  /// Moves a consumer's cursor. Edges accept only cursors of their cluster.
  mutating func acknowledge(_ name: String, _ cursor: Cursor, reset: Bool, at time: WallTime) -> CommandOutcome {
    guard var consumer = byName[name] else { return .refused(.noSuchConsumer) }
    if reset {
      consumer.cursor = cursor
    } else {
      consumer.cursor.cluster = cursor.cluster
      for position in cursor.positions { consumer.cursor.advance(to: position) }
    }
    consumer.updated = time
    byName[name] = consumer
    return .consumer(consumer)
  }

  mutating func delete(_ name: String) -> CommandOutcome {
    guard let consumer = byName.removeValue(forKey: name) else { return .refused(.noSuchConsumer) }
    quota.remove(consumer.amount, for: consumer.owner)
    return .consumer(consumer)
  }

  mutating func restore(_ consumer: Consumer) -> Bool {
    quota.add(consumer.amount, for: consumer.owner)
    return byName.updateValue(consumer, forKey: consumer.name) == nil
  }
}

extension Consumer {
  fileprivate var owner: Owner { Owner(of: Bytes(name)) }
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: byteCount) }
}
