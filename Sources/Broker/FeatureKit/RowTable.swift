public import Core
public import ShardAPI

/// Something that a client has created under a name, such as a consumer.
public protocol Row: Coded {
  associatedtype Key: Hashable

  /// The limits for all rows of a shard together. Each owner has a share of them.
  static var quota: Quota { get }

  var key: Key { get }
  /// The name, which begins with the `Owner`, and the topic or filter if it is part of the key.
  var label: (name: Bytes, topic: Bytes) { get }
  /// The row's usage of the quota. It must not change.
  var amount: Quota.Amount { get }
  /// If an anonymous client has created it, the account whose quota it uses. That must not change either.
  var anonymousAccount: AccountID? { get }
  /// The details that an administrator's list shows besides the label.
  var detail: Bytes { get }
}

extension Row {
  public var amount: Quota.Amount { Quota.Amount(count: 1) }
  public var anonymousAccount: AccountID? { nil }
  public var detail: Bytes { Bytes() }
  public var quotaOwner: Owner { Owner(of: label.name, chargedTo: anonymousAccount) }
}

/// Rows by their keys, within the quota of each owner.
public struct Rows<Element: Row> {
  /// In the same order on all replicas, so that a snapshot need not sort them.
  public private(set) var values = PagedArray<Element>()
  private var lookup = PagedLookup()
  fileprivate var quota = Element.quota

  public init() {}

  /// Set while the command of an anonymous client is being applied.
  public var anonymousAccount: AccountID? { quota.memory.anonymousAccount }

  public subscript(key: Element.Key) -> Element? { index(of: key).map { values[$0] } }

  private static func hash(_ key: Element.Key) -> UInt32 { UInt32(truncatingIfNeeded: key.hashValue) }

  private func index(of key: Element.Key) -> Int? { lookup.row(withHash: Self.hash(key)) { values[$0].key == key } }

  /// Adds a row whose key is new.
  public mutating func insert(_ row: Element) -> Result<Element, ShardError> {
    quota.allows(row.amount, for: row.quotaOwner) && restore(row) ? .success(row) : .failure(.quotaExceeded)
  }

  /// Returns nil if there is no such row.
  @discardableResult public mutating func update<Value>(_ key: Element.Key, _ change: (inout Element) -> Value)
    -> Value?
  {
    guard let index = index(of: key) else { return nil }
    return change(&values[index])
  }

  @discardableResult public mutating func remove(_ key: Element.Key) -> Element? {
    guard let index = index(of: key) else { return nil }
    let row = values.removeUnordered(at: index)
    lookup.remove(index, hash: Self.hash(key))
    if index < values.count { lookup.move(values.count, to: index, hash: Self.hash(values[index].key)) }
    quota.remove(row.amount, for: row.quotaOwner)
    return row
  }

  /// Removes the other rows.
  public mutating func keep(where isKept: (Element) -> Bool) {
    for row in values.filter({ !isKept($0) }) { remove(row.key) }
  }

  /// Adds a row regardless of the quota: a backup can be restored into fewer shards. Returns false if its key exists.
  public mutating func restore(_ row: Element) -> Bool {
    guard index(of: row.key) == nil else { return false }
    quota.add(row.amount, for: row.quotaOwner)
    lookup.add(values.count, hash: Self.hash(row.key))
    values.append(row)
    return true
  }
}

/// A table that consists of rows. It only has to apply its commands and keep its half: snapshots, and an
/// administrator's lists and removals, are provided.
public protocol RowTable: FeatureTable where Item: Row, Removal == [Item.Key] {
  var rows: Rows<Item> { get set }
}

extension RowTable {
  public var count: Int { rows.values.count }
  public subscript(key: Item.Key) -> Item? { rows[key] }

  /// Sorted by label.
  public var all: [Item] {
    let labelled = rows.values.map { (label: $0.label, row: $0) }
    return labelled.sorted {
      $0.label.name == $1.label.name ? $0.label.topic.precedes($1.label.topic) : $0.label.name.precedes($1.label.name)
    }.map(
      \.row)
  }

  public func snapshot() -> (count: Int, item: (Int) -> Item) { (count, { [values = rows.values] in values[$0] }) }

  public mutating func limit(to memory: ShardMemory) { rows.quota.memory = memory.limit(.rows) }
  public var memory: Int { rows.quota.usedMemory }

  public mutating func restore(_ item: Item) -> Bool { rows.restore(item) }

  public func list(into listing: inout OwnedListing) {
    for row in rows.values {
      let label = row.label
      label.name.withUnsafeBytes { listing.offer($0, topic: label.topic) { row.detail } }
    }
  }

  public mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: [Item.Key]) {
    let keys = rows.values.filter { $0.label.name.withUnsafeBytes(selection.contains) }.map(\.key)
    for key in keys { rows.remove(key) }
    return (keys.count, keys)
  }
}
