public import Access
public import Core
public import FeatureKit
public import ShardAPI

/// A row of an access list, such as a revocation or a device. One shard stores the list, and nodes can keep a
/// `ListCopy`.
public protocol ListedRow: NamedRow, Coded {
  associatedtype Change: Coded

  static var feature: FeatureTag { get }
  static var gauge: FeatureGauge { get }
  /// Whether adding a row can reduce a connected client's access. If false, only changing or removing a row can.
  static var isRestriction: Bool { get }

  /// Applies a change, which the router may have sent twice.
  static func apply(_ change: Change, to table: inout ListTable<Self>, at time: WallTime) -> Result<
    ListAnswer<Self>, ShardError
  >
  /// Whether the change must be possible on a disk that is nearly full.
  static func isUrgent(_ change: Change) -> Bool
  static func requiredAccess(for change: Change) -> RequiredAccess
}

/// The sizes and times of the access lists.
public enum ListLimits {
  /// The shard that stores the lists. Every cluster has it.
  public static let shard = ShardID(0)
  /// The maximum rows of each list. Every node keeps all rows in memory.
  public static let rows = 250_000
  /// At this number of rows, the list of revocations refuses new topics, so that other kinds of revocation still fit.
  public static let rowsWithTopics = 200_000
  /// The maximum rows in one answer or one change.
  public static let rowsPerMessage = 1000
  /// How many rows one request for a page looks at.
  static let rowsPerSearch = 10_000
  /// A node that has missed more changes than this loads the whole list again.
  static let recentChanges = 20_000
  public static let nameLength = max(StoredRevocation.maximumNameLength, Device.maximumNameLength)
  /// How long a leader keeps a request for changes if there are none. It is well below the time after which the router
  /// tries another broker.
  static let longestWait = TimeSpan.seconds(1)
  static let retryDelay = TimeSpan.milliseconds(200)
}

/// Identifies the content of a list.
public struct ListVersion: Hashable, Coded {
  public static let blanks = [ListVersion(number: 0, offset: .zero)]

  /// How many rows were ever stored or removed.
  var number: UInt64
  /// The offset of the last change. A shard that was rebuilt from an older replica reuses numbers, but is unlikely to
  /// reuse them at the same offsets.
  var offset: Offset

  public func coded(by c: Coder) -> Self { Self(number: c.number(number), offset: c.value(offset)) }
}

/// A request to the shard that stores an access list.
public enum ListOperation<Row: ListedRow>: FeatureValue {
  case change(Row.Change)
  /// The rows after a name whose names contain `search`.
  case page(after: Bytes, search: Bytes, limit: Int)
  /// The changes after a version. If there are none, the leader waits up to `ListLimits.longestWait` for one.
  case follow(ListVersion)

  public static var feature: FeatureTag { Row.feature }
  public static var blanks: [Self] {
    [.change(.blank), .page(after: Bytes(), search: Bytes(), limit: 0), .follow(.blank)]
  }

  public var requiredAccess: RequiredAccess {
    switch self {
    case .change(let change): Row.requiredAccess(for: change)
    case .page: .admin
    case .follow: .node
    }
  }

  public var home: RequestHome? { .sameShard }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .change(let change): c.kind(0, .change(c.value(change)))
    case .page(let after, let search, let limit):
      c.kind(
        1,
        .page(
          after: c.bytes(after, atMost: ListLimits.nameLength), search: c.bytes(search, atMost: ListLimits.nameLength),
          limit: c.number(limit, atMost: ListLimits.rowsPerMessage)))
    case .follow(let version): c.kind(2, .follow(c.value(version)))
    }
  }
}

/// The answer to a `ListOperation`.
public enum ListAnswer<Row: ListedRow>: FeatureValue {
  /// A row that a change has stored or removed; nil if it found none.
  case changed(Row?)
  /// Nothing was changed, because this name is taken.
  case exists(Bytes)
  /// The next page begins after `next`.
  case page([Row], next: Bytes?, ListVersion)
  /// The rows as they are now, which can be newer than the version.
  case changes([Row], removed: [Bytes], ListVersion)
  /// The leader does not know the changes after that version.
  case outdated

  public static var feature: FeatureTag { Row.feature }
  public static var blanks: [Self] {
    [.changed(nil), .exists(Bytes()), .page([], next: nil, .blank), .changes([], removed: [], .blank), .outdated]
  }

  public var isBulk: Bool { if case .page = self { true } else { false } }

  public func coded(by c: Coder) -> Self {
    let most = ListLimits.rowsPerMessage
    func name(_ name: Bytes) -> Bytes { c.bytes(name, atMost: ListLimits.nameLength) }
    return switch self {
    case .changed(let row): c.kind(0, .changed(c.optional(row)))
    case .exists(let taken): c.kind(1, .exists(name(taken)))
    case .page(let rows, let next, let version):
      c.kind(2, .page(c.list(rows, atMost: most), next: c.optional(next, blank: Bytes(), name), c.value(version)))
    case .changes(let rows, let removed, let version):
      c.kind(
        3,
        .changes(
          c.list(rows, atMost: most), removed: c.list(removed, atMost: most, blank: Bytes(), name), c.value(version)))
    case .outdated: c.kind(4, .outdated)
    }
  }
}
