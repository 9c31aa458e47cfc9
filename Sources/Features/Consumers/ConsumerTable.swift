public import Core
public import FeatureKit
public import Feeds

/// The durable consumers of one shard.
public struct ConsumerTable: FeatureTable {
  public static let feature = FeatureTag.consumers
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

  /// Returns the consumer as the command leaves it, or as it was before its deletion.
  public mutating func apply(_ command: ConsumerOperation, at offset: Offset, time: WallTime) -> Result<Consumer, ShardError> {
    switch command {
    case .show(let name): find(name)
    case .open(let name, let filters, let cursor): open(name, filters, cursor, at: time)
    case .acknowledge(let name, let cursor, let reset): acknowledge(name, cursor, reset: reset, at: time)
    case .delete(let name): delete(name)
    }
  }

  func find(_ name: String) -> Result<Consumer, ShardError> { byName[name].map { .success($0) } ?? .failure(.noSuchConsumer) }

  private mutating func open(_ name: String, _ filters: [Filter], _ cursor: Cursor, at time: WallTime) -> Result<Consumer, ShardError> {
    if let existing = byName[name] {
      return Set(existing.filters) == Set(filters) ? .success(existing) : .failure(.consumerDiffers)
    }
    let consumer = Consumer(name: name, filters: filters, cursor: cursor, created: time, updated: time)
    guard quota.allows(consumer.amount, for: consumer.owner) else { return .failure(.quotaExceeded) }
    _ = restore(consumer)
    return .success(consumer)
  }

  /// Moves a consumer's cursor. Edges accept only cursors of their cluster.
  private mutating func acknowledge(_ name: String, _ cursor: Cursor, reset: Bool, at time: WallTime) -> Result<Consumer, ShardError> {
    guard var consumer = byName[name] else { return .failure(.noSuchConsumer) }
    if reset {
      consumer.cursor = cursor
    } else {
      consumer.cursor.cluster = cursor.cluster
      for position in cursor.positions { consumer.cursor.advance(to: position) }
    }
    consumer.updated = time
    byName[name] = consumer
    return .success(consumer)
  }

  private mutating func delete(_ name: String) -> Result<Consumer, ShardError> {
    guard let consumer = byName.removeValue(forKey: name) else { return .failure(.noSuchConsumer) }
    quota.remove(consumer.amount, for: consumer.owner)
    return .success(consumer)
  }

  public func list(into listing: inout OwnedListing) {
    for consumer in all {
      Bytes(consumer.name).withUnsafeBytes {
        listing.offer($0) {
          do throws(CodingError) { return try consumer.encoded() } catch { preconditionFailure("a stored consumer exceeds a limit: \(error)") }
        }
      }
    }
  }

  public mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) {
    let names = byName.keys.filter { Bytes($0).withUnsafeBytes { selection.contains($0) } }
    for name in names { _ = delete(name) }
    return (names.count, ())
  }

  public func snapshot() -> (count: Int, item: (Int) -> Consumer) { (count, { [all] in all[$0] }) }

  public mutating func restore(_ consumer: Consumer) -> Bool {
    quota.add(consumer.amount, for: consumer.owner)
    return byName.updateValue(consumer, forKey: consumer.name) == nil
  }
}

extension Consumer {
  fileprivate var owner: Owner { Owner(of: Bytes(name)) }
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: byteCount) }
}
