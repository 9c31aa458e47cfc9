public import Access
public import Core
public import FeatureKit
public import Feeds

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
  public static let gauge = FeatureGauge("tidings_shard_revocations", "Revoked users and tokens. Shard 0 stores all of them.")
  public static let isRestriction = true

  public static func isUrgent(_ change: RevocationChange) -> Bool { true }

  public static func apply(_ change: RevocationChange, to table: inout ListTable<Self>, at time: WallTime) -> Result<ListAnswer<Self>, ShardError> {
    switch change {
    case .add(let new):
      // A second revocation of a user never returns what the first one has taken.
      if let old = table.rows[new.name], old.reach >= new.reach { return .success(.changed(old)) }
      return table.store(new)
    case .remove(let name): return table.remove(named: name)
    }
  }

  private var reach: Int64 { issuedBefore?.milliseconds ?? .max }
}
