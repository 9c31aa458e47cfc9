public import Core

/// Something that clients of an edge hold, such as a subscription. The edge reports how many hold it.
public protocol ReportedRow: Coded {
  /// Rows with the same key and kind are the same row.
  var key: Bytes { get }
  var kind: UInt32 { get }
  /// About its size in a report.
  var byteCount: Int { get }
  /// Whether a shard needs the row after a split. Both halves may.
  func belongs(to half: ShardHalf) -> Bool
}

extension Topic {
  /// The key of a row for one member of this topic. No topic contains a zero.
  public func key(ofMember member: Bytes) -> Bytes { Bytes(joining: [bytes, Bytes([0]), member]) }
}

/// Rows of one edge that have changed. The counts are not differences, so a report can be repeated.
public struct Report<Row: ReportedRow>: Coded {
  public static var blanks: [Self] { [Self([])] }
  public static var maximumRows: Int { 1000 }
  /// A report is also full once its rows have this size.
  static var fullBytes: Int { 128 << 10 }

  public var rows: [(row: Row, count: UInt32)]

  public init(_ rows: [(row: Row, count: UInt32)]) { self.rows = rows }

  public func coded(by c: Coder) -> Self {
    Self(c.list(rows, atMost: Self.maximumRows, blank: (.blank, 0)) { (c.value($0.row), c.number($0.count)) })
  }
}

/// The rows of one edge for one shard, and which of them its leader does not have yet. The leader keeps them in a
/// `ReportedTable`. One report is on its way at a time, so that a large table floods neither the link nor the leader.
public struct Reporter<Row: ReportedRow> {
  private struct Entry {
    var row: Row
    var count: UInt32 = 0
    /// Its last place in `changed`, counted from the start.
    var change = 0
  }

  /// A row that nobody holds stays until that is sent.
  private var entries = ByteKeyTable<Entry>()
  private var changed = Queue<Row>()
  /// How many changes there have been, and how many of them the leader has confirmed.
  public private(set) var changeCount = 0
  public private(set) var confirmedCount = 0
  /// With this change, the leader has all rows again.
  private var completingChange = 0
  private var pending: Report<Row>?

  public init() {}

  private var sentCount: Int { changeCount - changed.count }
  /// Whether the last report had no room for all changes.
  public private(set) var isBehind = false
  public var isReportingAgain: Bool { confirmedCount < completingChange }

  /// The held row with the same key.
  public subscript(row: Row) -> Row? {
    index(of: row).flatMap { entries[at: $0].count > 0 ? entries[at: $0].row : nil }
  }

  public func isConfirmed(_ row: Row) -> Bool {
    index(of: row).map { entries[at: $0].change <= confirmedCount } ?? false
  }

  /// Replaces the row, and changes the number of its holders.
  public mutating func change(_ row: Row, by difference: Int) {
    let index = insert(row)
    entries[at: index].row = row
    entries[at: index].count = UInt32(clamping: Int(entries[at: index].count) + difference)
    markChanged(index)
  }

  public mutating func remove(_ row: Row) { change(row, by: -Int(UInt32.max)) }

  public mutating func reportAgain() {
    for index in 0..<entries.count { markChanged(index) }
    completingChange = changeCount
  }

  /// The held rows of one half after a split, none of them reported. Its leader has forgotten all rows.
  public func rows(of half: ShardHalf) -> Reporter {
    var kept = Reporter()
    for index in 0..<entries.count {
      let entry = entries[at: index]
      if entry.count > 0, entry.row.belongs(to: half) { kept.change(entry.row, by: Int(entry.count)) }
    }
    return kept
  }

  public mutating func nextReport() -> Report<Row>? {
    guard pending == nil, !changed.isEmpty else { return nil }
    var report = Report<Row>([])
    var bytes = 0
    while !changed.isEmpty, report.rows.count < Report<Row>.maximumRows, bytes < Report<Row>.fullBytes {
      // As an argument of `index`, this would change the queue while the call holds it, and so copy it for each row.
      let row = changed.removeFirst()
      guard let index = index(of: row) else { preconditionFailure("a changed row stays") }
      let entry = entries[at: index]
      report.rows.append((entry.row, entry.count))
      bytes += entry.row.byteCount
      if entry.count == 0 { entry.row.key.withUnsafeBytes { _ = entries.remove($0, scope: entry.row.kind) } }
    }
    pending = report
    isBehind = !changed.isEmpty
    return report
  }

  /// Ends the report that is on its way. Returns its rows if it was accepted; otherwise they are reported again.
  public mutating func finishReport(isAccepted: Bool) -> [Row] {
    let rows = pending.take()?.rows.map(\.row) ?? []
    if isAccepted {
      confirmedCount = sentCount
      return rows
    }
    for row in rows { markChanged(insert(row)) }
    if isReportingAgain { completingChange = changeCount }
    return []
  }

  private func index(of row: Row) -> Int? { row.key.withUnsafeBytes { entries.index(of: $0, scope: row.kind) } }

  private mutating func insert(_ row: Row) -> Int {
    row.key.withUnsafeBytes { entries.insert($0, scope: row.kind, default: Entry(row: row)).index }
  }

  private mutating func markChanged(_ index: Int) {
    guard entries[at: index].change <= sentCount else { return }
    changed.append(entries[at: index].row)
    changeCount += 1
    entries[at: index].change = changeCount
  }
}
