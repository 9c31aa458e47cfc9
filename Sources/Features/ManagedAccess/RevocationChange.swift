public import Access
public import Core
public import FeatureKit
public import ShardAPI

public enum RevocationChange: Coded {
  case add(StoredRevocation)
  case remove(Bytes)

  public static let blanks = [Self.add(.blank), .remove(Bytes())]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .add(let revocation): c.kind(0, .add(c.value(revocation)))
    case .remove(let name): c.kind(1, .remove(c.bytes(name, atMost: StoredRevocation.maximumNameLength)))
    }
  }
}

extension StoredRevocation: ListedRow {
  public static let feature = FeatureTag(20)
  public static let gauge = FeatureGauge(
    "tidings_revocations", "Revoked users, tokens and topics. Shard 0 stores all of them.")
  public static let isRestriction = true

  public static func requiredAccess(for change: RevocationChange) -> RequiredAccess {
    if case .add(let new) = change, let topic = new.topic { .server(managing: topic) } else { .admin }
  }

  public static func isUrgent(_ change: RevocationChange) -> Bool { true }

  public static func apply(_ change: RevocationChange, to table: inout ListTable<Self>, at time: WallTime) -> Result<
    ListAnswer<Self>, ShardError
  > {
    switch change {
    case .add(let new):
      // A second revocation of a user never returns what the first one has taken.
      if let old = table.rows[new.name], old.reach >= new.reach { return .success(.changed(old)) }
      removeObsolete(from: &table, at: time)
      // Users can cause removals from rooms, and must not be able to prevent their own revocation that way.
      if new.kind == .topic, table.rows.count >= ListLimits.rowsWithTopics, table.rows[new.name] == nil {
        return .failure(.quotaExceeded)
      }
      return table.store(new)
    case .remove(let name): return table.remove(named: name)
    }
  }

  /// How many rows each new revocation examines.
  private static let rowsPerCleanup = 16

  /// Taking a user out of a room is routine, and would fill the list. Each new row looks at another part, so obsolete
  /// ones stay a small share.
  private static func removeObsolete(from table: inout ListTable<Self>, at time: WallTime) {
    let count = table.rows.count
    guard count > 0 else { return }
    var random = SeededGenerator(seed: table.version.number)
    let start = random.below(count)
    let examined = (start..<start + min(count, rowsPerCleanup)).map { $0 % count }.map(table.rows.byPosition())
    for row in examined where row.isObsolete(at: time) { _ = table.remove(named: row.name) }
  }

  private var reach: Int64 { issuedBefore?.milliseconds ?? .max }
}
