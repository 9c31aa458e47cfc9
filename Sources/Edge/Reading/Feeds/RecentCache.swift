public import Core
internal import ShardAPI

/// The latest pushes of one feed, up to a maximum size. They are stored as the shared bytes in which they arrived,
/// unless they are only a small part of those.
///
/// The cache contains everything that the feed pushed after `floor`. A subscriber whose cursor is not below it needs no
/// read from the shard. Finding a position is O(log pushes).
public struct RecentCache {
  /// For each shard and event loop. Sufficient for ten thousand small messages.
  public static let defaultMaximumBytes = 2 << 20

  private struct Piece {
    var records: Bytes
    /// The cache contains everything up to this offset in this piece and the earlier ones.
    var upTo: Offset
  }

  /// A lower limit applies from the next push on.
  var maximumBytes: Int
  private var pieces = Queue<Piece>()
  public private(set) var byteCount = 0
  public private(set) var floor: Offset = .zero

  public init(maximumBytes: Int = RecentCache.defaultMaximumBytes) {
    self.maximumBytes = maximumBytes
  }

  /// Removes everything. From now on, the cache contains what is pushed after `floor`.
  public mutating func restart(at floor: Offset) {
    pieces.removeAll()
    byteCount = 0
    self.floor = floor
  }

  public mutating func append(_ pushed: [Bytes], upTo: Offset) {
    let before = pieces.count
    for records in pushed.compacted where !records.isEmpty {
      if pieces.count > before {
        pieces[pieces.count - 1].upTo = Offset(RecordView(trusting: records.readPointer).offset.value - 1)
      }
      byteCount += records.count
      pieces.append(Piece(records: records, upTo: upTo))
    }
    while byteCount > maximumBytes {
      let oldest = pieces.removeFirst()
      byteCount -= oldest.records.count
      floor = max(floor, oldest.upTo)
    }
  }

  /// Subscribers with an older cursor must read from the shard.
  public mutating func forget(upTo offset: Offset) {
    floor = max(floor, offset)
    while let oldest = pieces.first, oldest.upTo <= floor { byteCount -= pieces.removeFirst().records.count }
  }

  /// Whether something was pushed after `offset`.
  public func hasPushes(after offset: Offset) -> Bool { !pieces.isEmpty && pieces[pieces.count - 1].upTo > offset }

  /// Returns the records after `offset`, in order, and whether these are all. It stops when `maximumBytes` are reached.
  /// `offset` must not be below `floor`.
  public func records(after offset: Offset, maximumBytes: Int) -> (pieces: [Bytes], isComplete: Bool) {
    var found: [Bytes] = []
    var count = 0
    for index in indices(after: offset) {
      if count >= maximumBytes { return (found, false) }
      guard let records = pieces[index].records.records(after: offset) else { continue }
      found.append(records)
      count += records.count
    }
    return (found, true)
  }

  private func indices(after offset: Offset) -> Range<Int> {
    precondition(offset >= floor, "the cache starts after this offset")
    return pieces.lowerBound { $0.upTo <= offset }..<pieces.count
  }

  /// Calls `body` with every record after `offset`, in order, until `body` returns false. `offset` must not be below
  /// `floor`.
  public func forEach(after offset: Offset, _ body: (RecordView) -> Bool) {
    for index in indices(after: offset) {
      let shouldContinue = pieces[index].records.withUnsafeBytes { bytes in
        RecordSequence(trusting: bytes).allSatisfy { $0.offset <= offset || body($0) }
      }
      if !shouldContinue { return }
    }
  }
}
