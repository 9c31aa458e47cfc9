public import Core
public import FeatureKit
public import ShardAPI

/// Rows by their topics and keys.
struct RosterRows {
  /// Their order depends only on the changes, so a snapshot need not sort them.
  private(set) var all: [RosterRow] = []
  /// Indices in `all`.
  private(set) var byTopic: [Topic: [Bytes: Int]] = [:]

  subscript(topic: Topic, key: Bytes) -> RosterRow? { byTopic[topic]?[key].map { all[$0] } }
  subscript(entry: RosterEntry) -> RosterRow? { self[entry.topic, entry.key] }

  /// In no particular order.
  func matching(_ filter: Filter) -> [RosterRow] {
    guard filter.hasWildcard else { return byTopic[Topic(trusting: filter.bytes), default: [:]].values.map { all[$0] } }
    return byTopic.lazy.filter { $0.key.bytes.withUnsafeBytes(filter.matches) }.flatMap(\.value.values).map { all[$0] }
  }

  /// A count of 0 removes the row.
  mutating func set(_ row: RosterRow) {
    guard row.count > 0 else { return remove(row) }
    if let index = byTopic[row.topic]?[row.key] {
      all[index] = row
    } else {
      byTopic[row.topic, default: [:]][row.key] = all.count
      all.append(row)
    }
  }

  mutating func remove(_ row: RosterRow) {
    guard let index = byTopic[row.topic]?.removeValue(forKey: row.key) else { return }
    if byTopic[row.topic]?.isEmpty == true { byTopic[row.topic] = nil }
    let last = all.removeLast()
    guard index < all.count else { return }
    all[index] = last
    byTopic[last.topic]?[last.key] = index
  }
}

/// The rows that were announced, or are being announced.
public struct RosterTable: FeatureTable {
  /// Begins a round. The leader proposes it only when the previous one is published.
  public struct Command: Coded {
    public static let blanks = [Command(rows: [])]

    let rows: [RosterRow]

    public func coded(by c: Coder) -> Self { Self(rows: c.list(rows, atMost: RosterLimits.changesPerRound)) }
  }

  public enum Item: Coded {
    case row(RosterRow)
    case change(RosterChange)

    public static let blanks: [Self] = [.row(.blank), .change(.blank)]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .row(let row): c.kind(0, .row(c.value(row)))
      case .change(let change): c.kind(1, .change(c.value(change)))
      }
    }
  }

  public static let feature = FeatureTag.rosters
  private static let maximumRows = 3_200_000

  private(set) var rows = RosterRows()
  private(set) var lastRound: [RosterChange] = []
  private var quota = Quota(count: maximumRows, entryBytes: 512)

  public init() {}

  /// A new row that exceeds the quota is left out. It is then neither announced nor listed.
  public mutating func apply(_ command: Command, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    lastRound = []
    for wanted in command.rows {
      let old = rows[wanted.entry]
      let before = old?.count ?? 0
      let row = RosterRow(entry: old?.entry ?? wanted.entry, count: wanted.count)
      let owner = row.entry.owner
      guard row.count != before, before > 0 || quota.allows(row.amount, for: owner) else { continue }
      if before == 0 { quota.add(row.amount, for: owner) }
      if row.count == 0 { quota.remove(row.amount, for: owner) }
      rows.set(row)
      // A restore changes the offsets, and keeps the keys of messages.
      let id = "\(time.milliseconds).\(offset.value).\(lastRound.count)"
      lastRound.append(RosterChange(id: id, row: row, before: before))
    }
    return .success(())
  }

  public mutating func limit(to memory: ShardMemory) { quota.memory = memory.limit(.presence, for: Self.feature) }
  public var memory: Int { quota.usedMemory }

  /// Both halves publish their part of the last round again. The changes keep their keys, so nothing is stored twice.
  public mutating func keep(_ half: ShardHalf) {
    for row in rows.all where !half.has(topic: row.topic.bytes) {
      quota.remove(row.amount, for: row.entry.owner)
      rows.remove(row)
    }
    lastRound.removeAll { !half.has(topic: $0.topic) }
  }

  public func snapshot() -> (count: Int, item: (Int) -> Item) {
    let rows = rows.all
    let changes = lastRound
    return (rows.count + changes.count, { $0 < rows.count ? .row(rows[$0]) : .change(changes[$0 - rows.count]) })
  }

  public mutating func restore(_ item: Item) -> Bool {
    switch item {
    case .row(let row):
      guard row.count > 0, rows[row.entry] == nil else { return false }
      quota.add(row.amount, for: row.entry.owner)
      rows.set(row)
    case .change(let change): lastRound.append(change)
    }
    return lastRound.count <= RosterLimits.changesPerRound
  }

  /// Rows end with their connections, so administrators have nothing to remove.
  public func list(into listing: inout OwnedListing) {}
  public func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

extension RosterRow {
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: entry.byteCount) }
}
