import Core
import FeatureKit
import ShardAPI

/// The request of an edge, and the command in the log.
struct Increment: FeatureValue {
  static let feature = FeatureTag(200)
  static let maximumNameLength = 64
  static let blanks = [Increment(name: Bytes())]

  var name: Bytes
  var home: RequestHome? { .name(name) }
  var requiredAccess: RequiredAccess { .admin }

  func coded(by c: Coder) -> Self { Self(name: c.bytes(name, atMost: Self.maximumNameLength)) }
}

/// The answer, and an item of a snapshot.
struct Counter: FeatureValue {
  static let feature = Increment.feature
  static let blanks = [Counter(name: Bytes(), value: 0)]

  var name: Bytes
  var value: UInt64

  func coded(by c: Coder) -> Self {
    Self(name: c.bytes(name, atMost: Increment.maximumNameLength), value: c.number(value))
  }
}

struct CounterTable: FeatureTable {
  static let feature = Increment.feature
  static let maximumCount = 1000

  private(set) var values: [Bytes: UInt64] = [:]

  var memory: Int { 128 * values.count }

  mutating func apply(_ command: Increment, at offset: Offset, time: WallTime) -> Result<Counter, ShardError> {
    guard values[command.name] != nil || values.count < Self.maximumCount else { return .failure(.quotaExceeded) }
    let value = values[command.name, default: 0] &+ 1
    values[command.name] = value
    return .success(Counter(name: command.name, value: value))
  }

  mutating func keep(_ half: ShardHalf) { values = values.filter { half.has(name: $0.key) } }

  func snapshot() -> (count: Int, item: (Int) -> Counter) {
    let sorted = values.sorted { $0.key.precedes($1.key) }
    return (sorted.count, { Counter(name: sorted[$0].key, value: sorted[$0].value) })
  }

  mutating func restore(_ item: Counter) -> Bool { values.updateValue(item.value, forKey: item.name) == nil }

  func list(into listing: inout OwnedListing) { for name in values.keys { name.withUnsafeBytes { listing.offer($0) } } }

  mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) {
    let before = values.count
    values = values.filter { !$0.key.withUnsafeBytes(selection.contains) }
    return (before - values.count, ())
  }
}

final class CounterFeature: ShardFeature {
  typealias Answer = Counter

  static let requirement = ShardRequirement.leading
  static let gauges = [FeatureGauge("tidings_shard_counters", "Counters stored in the shard.")]

  init() {}

  func handle(_ operation: Increment, from requester: Requester, _ shard: ShardContext<CounterTable>) {
    shard.propose(operation) { shard.reply(to: requester, $0) }
  }

  func handle(_ event: ShardEvent, _ shard: ShardContext<CounterTable>) {}

  func measure(_ shard: ShardContext<CounterTable>) -> [FeatureGauge: Int] {
    [Self.gauges[0]: shard.table.values.count]
  }
}
