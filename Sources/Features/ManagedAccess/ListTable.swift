public import Access
public import Core
public import FeatureKit
public import ShardAPI

/// The replicated state of one access list: its rows, its version, and the recent changes that nodes use to catch up.
public struct ListTable<Row: ListedRow>: FeatureTable {
  public enum Item: Coded {
    case version(ListVersion)
    case row(Row)

    public static var blanks: [Self] { [.version(.blank), .row(.blank)] }

    public func coded(by c: Coder) -> Self {
      switch self {
      case .version(let version): c.kind(0, .version(c.value(version)))
      case .row(let row): c.kind(1, .row(c.value(row)))
      }
    }
  }

  public static var feature: FeatureTag { Row.feature }

  public private(set) var rows = SortedRows<Row>()
  private(set) var version = ListVersion.blank
  /// The last changed names, each with the version before its change. Snapshots leave them out, and no command depends
  /// on them.
  private var recent = Queue<(name: Bytes, before: ListVersion)>()
  /// The offset of the command that is being applied.
  private var offset = Offset.zero

  public init() {}

  public var memory: Int { 256 * (rows.count + recent.count) }

  public mutating func apply(_ command: Row.Change, at offset: Offset, time: WallTime) -> Result<
    ListAnswer<Row>, ShardError
  > {
    self.offset = offset
    return Row.apply(command, to: &self, at: time)
  }

  mutating func store(_ row: Row) -> Result<ListAnswer<Row>, ShardError> {
    guard rows.count < ListLimits.rows || rows[row.name] != nil else { return .failure(.quotaExceeded) }
    rows.store(row)
    countChange(of: row.name)
    return .success(.changed(row))
  }

  mutating func remove(named name: Bytes) -> Result<ListAnswer<Row>, ShardError> {
    let row = rows.remove(name)
    if row != nil { countChange(of: name) }
    return .success(.changed(row))
  }

  private mutating func countChange(of name: Bytes) {
    if recent.count == ListLimits.recentChanges { recent.removeFirst() }
    recent.append((name, version))
    version = ListVersion(number: version.number &+ 1, offset: offset)
  }

  public mutating func keep(_ half: ShardHalf) { if half.shard != ListLimits.shard { self = Self() } }

  // MARK: Reading

  func changes(after known: ListVersion) -> ListAnswer<Row> {
    func version(at index: Int) -> ListVersion { index < recent.count ? recent[index].before : self.version }
    let missed = self.version.number &- known.number
    guard missed <= UInt64(recent.count), case let start = recent.count - Int(missed), version(at: start) == known
    else { return .outdated }
    let end = min(recent.count, start + ListLimits.rowsPerMessage)
    var stored = [Row]()
    var removed = [Bytes]()
    for index in start..<end {
      if let row = rows[recent[index].name] { stored.append(row) } else { removed.append(recent[index].name) }
    }
    return .changes(stored, removed: removed, version(at: end))
  }

  func page(after: Bytes, search: Bytes, limit: Int) -> ListAnswer<Row> {
    var found = [Row]()
    var last = after
    var examined = 0
    for row in rows.rows(after: after) {
      guard found.count < limit, examined < ListLimits.rowsPerSearch else { return .page(found, next: last, version) }
      if row.name.has(part: search) { found.append(row) }
      // Long names take longer to search.
      last = row.name
      examined = examined + 1 + (search.isEmpty ? 0 : row.name.count / 32)
    }
    return .page(found, next: nil, version)
  }

  // MARK: Snapshots

  public func snapshot() -> (count: Int, item: (Int) -> Item) {
    let row = rows.byPosition()
    let count = rows.count
    let version = version
    return (count + (version == .blank ? 0 : 1), { $0 < count ? .row(row($0)) : .version(version) })
  }

  public mutating func restore(_ item: Item) -> Bool {
    switch item {
    case .version(let stored): return stored != .blank && exchange(&version, with: stored) == .blank
    case .row(let row):
      let count = rows.count
      rows.store(row)
      return rows.count > count
    }
  }

  // Lists nothing, because rows do not belong to clients.
  public func list(into listing: inout OwnedListing) {}
  public func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

extension Bytes {
  fileprivate func has(part: Bytes) -> Bool {
    guard part.count <= count else { return false }
    return withUnsafeBytes { text in
      part.withUnsafeBytes { part in
        (0...text.count - part.count).contains {
          part.isEqual(to: text.slice($0..<$0 + part.count))
        }
      }
    }
  }
}
