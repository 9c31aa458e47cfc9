public import Core
public import FeatureKit
public import ShardAPI

/// Rows by their topics and keys.
struct RosterRows {
  /// Their order depends only on the changes, so a snapshot need not sort them.
  private(set) var all: [Holding] = []
  /// Indices in `all`, sorted by key.
  private(set) var byTopic = ByteKeyTable<[Int]>()

  subscript(row: Holding) -> Holding? { find(row).flatMap { $0.index }.map { all[$0] } }

  /// Whether the row is announced. The kind is compared too, because a row of another kind can have the same name.
  func contains(_ row: Holding) -> Bool { self[row]?.kind.section == row.kind.section }

  func rows(ofTopicAt topic: Int, ifIn filter: Filter) -> [Holding] {
    byTopic.withKey(at: topic, filter.matches) ? byTopic[at: topic].map { all[$0] } : []
  }

  /// Where the row is or belongs. Nil if its topic has none.
  private func find(_ row: Holding) -> (topic: Int, position: Int, index: Int?)? {
    guard let topic = row.topic.bytes.withUnsafeBytes({ byTopic.index(of: $0) }) else { return nil }
    let indices = byTopic[at: topic]
    let position = indices.lowerBound { all[$0].key.precedes(row.key) }
    let isThere = position < indices.count && all[indices[position]].key == row.key
    return (topic, position, isThere ? indices[position] : nil)
  }

  /// A count of 0 removes the row.
  mutating func set(_ row: Holding) {
    guard row.count > 0 else { return remove(row) }
    let place = find(row)
    if let index = place?.index { return all[index] = row }
    if let place {
      byTopic[at: place.topic].insert(all.count, at: place.position)
    } else {
      byTopic[named: row.topic.bytes] = [all.count]
    }
    all.append(row)
  }

  mutating func remove(_ row: Holding) {
    guard let place = find(row), let index = place.index, let moved = find(all[all.count - 1]) else { return }
    byTopic[at: moved.topic][moved.position] = index
    byTopic[at: place.topic].remove(at: place.position)
    if byTopic[at: place.topic].isEmpty { byTopic[named: row.topic.bytes] = nil }
    all.swapAt(index, all.count - 1)
    all.removeLast()
  }
}

/// The replicated record of the presence rows that were announced, or are being announced, so that a new leader
/// announces only what has changed. The quota of the leader's `HoldingTable` limits its size.
public struct RosterTable: FeatureTable {
  /// Begins a round. The leader proposes it only when the previous one is published.
  public struct Command: Coded {
    public static let blanks = [Command(rows: [])]

    let rows: [Holding]

    public func coded(by c: Coder) -> Self { Self(rows: c.list(rows, atMost: PresenceLimits.changesPerRound)) }
  }

  public enum Item: Coded {
    case row(Holding)
    case change(RosterChange)

    public static let blanks: [Self] = [.row(.blank), .change(.blank)]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .row(let row): c.kind(0, .row(c.value(row)))
      case .change(let change): c.kind(1, .change(c.value(change)))
      }
    }
  }

  public static let feature = FeatureTag.presence

  private(set) var rows = RosterRows()
  private(set) var lastRound: [RosterChange] = []

  public init() {}

  public var memory: Int { 256 * (rows.all.count + lastRound.count) }

  public mutating func apply(_ command: Command, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    lastRound = []
    for wanted in command.rows {
      let old = rows[wanted]
      guard wanted.count != (old?.count ?? 0) else { continue }
      let row = (old ?? wanted).counting(wanted.count)
      rows.set(row)
      // The ID is an idempotency key. It includes the time, because a restore changes offsets but keeps the old keys.
      lastRound.append(RosterChange(id: "\(time.milliseconds).\(offset.value).\(lastRound.count)", row: row))
    }
    return .success(())
  }

  /// Both halves publish their part of the last round again. The changes keep their keys, so nothing is stored twice.
  public mutating func keep(_ half: ShardHalf) {
    for row in rows.all where !half.has(topic: row.topic.bytes) { rows.remove(row) }
    lastRound.removeAll { !half.has(topic: $0.row.topic.bytes) }
  }

  public func snapshot() -> (count: Int, item: (Int) -> Item) {
    let rows = rows.all
    let changes = lastRound
    return (rows.count + changes.count, { $0 < rows.count ? .row(rows[$0]) : .change(changes[$0 - rows.count]) })
  }

  public mutating func restore(_ item: Item) -> Bool {
    switch item {
    case .row(let row):
      guard row.count > 0, rows[row] == nil else { return false }
      rows.set(row)
    case .change(let change): lastRound.append(change)
    }
    return lastRound.count <= PresenceLimits.changesPerRound
  }

  /// Rows end with their connections, so administrators have nothing to remove.
  public func list(into listing: inout OwnedListing) {}
  public func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}
