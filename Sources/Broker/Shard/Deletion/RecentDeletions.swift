public import Core

/// The records of some deletions that are still in the log.
public struct DeletedRecords {
  /// Each names one deleted topic, or topics whose expired messages must go.
  public private(set) var topics: [Filter] = []
  private var ranges: [ClosedRange<Offset>] = []

  var count: Int { topics.count + ranges.count }

  init() {}

  init(topic: UnsafeRawBufferPointer) {
    topics = [Filter(Topic(trusting: Bytes(copying: topic)))]
  }

  init(matching filter: Filter) { topics = [filter] }

  init(offsets: ClosedRange<Offset>) { ranges = [offsets] }

  /// Whether records between these offsets must go, besides those of `topics`.
  public func hasOthers(in offsets: ClosedRange<Offset>) -> Bool { ranges.contains { $0.overlaps(offsets) } }

  /// Nil if they are too many together.
  public func adding(_ other: DeletedRecords) -> DeletedRecords? {
    guard count + other.count <= RecentDeletions.maximumCount else { return nil }
    var sum = self
    sum.add(other)
    return sum
  }

  mutating func add(_ other: DeletedRecords) {
    topics += other.topics
    ranges += other.ranges
  }
}

/// The deletions whose erasing has not begun. A replica uses them to find the segments that it must rewrite.
///
/// The names must leave the disk, so snapshots leave them out, and no command depends on them. A replica that does not
/// know them all reads every segment.
public struct RecentDeletions {
  /// So many topics are in nearly every segment anyway.
  static let maximumCount = 4096

  /// Oldest first, with the offset of the deletion itself.
  private var all: [(cause: Offset, records: DeletedRecords)] = []
  /// Deletions up to this offset may be missing.
  private var knownAfter: Offset

  init(knownAfter: Offset = .zero) { self.knownAfter = knownAfter }

  mutating func add(_ records: DeletedRecords, at cause: Offset) {
    guard all.count < Self.maximumCount else { return self = RecentDeletions(knownAfter: cause) }
    all.append((cause, records))
  }

  /// Forgets the deletions up to `end`. Returns those after `start`, or nil if some may be missing.
  public mutating func remove(after start: Offset, upTo end: Offset) -> DeletedRecords? {
    var found = DeletedRecords()
    for (cause, records) in all where cause > start && cause <= end { found.add(records) }
    all.removeAll { $0.cause <= end }
    defer { knownAfter = max(knownAfter, end) }
    return knownAfter <= start ? found : nil
  }
}

extension RecentDeletions: StateTable {
  var memory: Int { 256 * all.count }
}
