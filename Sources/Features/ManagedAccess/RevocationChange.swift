public import Access
public import Core
public import FeatureKit
public import ShardAPI

/// A command that adds a revocation, or removes the one with a name.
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
      // Keep the stricter revocation, so that a second one never restores access that the first has removed.
      if let old = table.rows[new.name], old.reach >= new.reach { return .success(.changed(old)) }
      removeObsolete(from: &table, at: time)
      // Users can trigger revocations of topics, for example by being removed from rooms. Reserve space, so that a user
      // cannot fill the list to prevent their own revocation.
      if new.kind == .topic, table.rows.count >= ListLimits.rowsWithTopics, table.rows[new.name] == nil {
        return .failure(.quotaExceeded)
      }
      return table.store(new)
    case .remove(let name): return table.remove(named: name)
    }
  }

  /// How many rows each new revocation examines.
  private static let rowsPerCleanup = 16

  /// Removes obsolete rows from a random part of the list. Revoking a topic is routine and would otherwise fill the
  /// list. This runs for each new row, so obsolete rows remain a small fraction.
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
