public import Core

/// The latest pushes of one feed, up to a maximum size. They are stored as the shared bytes in which they arrived, unless they are only a
/// small part of those.
///
/// The cache contains everything that the feed pushed after `floor`. A subscriber whose cursor is not below it needs no read from the
/// shard. Finding a position is O(log pushes).
public struct RecentCache {
  /// For each shard and reactor. Sufficient for ten thousand small messages.
  public static let defaultMaximumBytes = 2 << 20

  private struct Batch {
    var pieces: [Bytes]
    var upTo: Offset
    var byteCount: Int
  }

  private let maximumBytes: Int
  private var batches: [Batch] = []
  /// Batches before this index were removed. The array is compacted when more than half of its elements are removed batches.
  private var head = 0
  public private(set) var byteCount = 0
  public private(set) var floor: Offset = .zero

  public init(maximumBytes: Int = RecentCache.defaultMaximumBytes) {
    self.maximumBytes = maximumBytes
  }

  /// Removes everything. From now on, the cache contains what is pushed after `floor`.
  public mutating func restart(at floor: Offset) {
    batches.removeAll()
    head = 0
    byteCount = 0
    self.floor = floor
  }

  public mutating func append(_ pieces: [Bytes], upTo: Offset) {
    var count = 0
    for piece in pieces { count += piece.count }
    guard count > 0 else { return }
    batches.append(Batch(pieces: pieces.compacted, upTo: upTo, byteCount: count))
    byteCount += count
    while byteCount > maximumBytes, head < batches.count {
      byteCount -= batches[head].byteCount
      floor = batches[head].upTo
      batches[head].pieces = []
      head += 1
    }
    if head > 64, head * 2 > batches.count {
      batches.removeFirst(head)
      head = 0
    }
  }

  /// Whether something was pushed after `offset`.
  public func hasPushes(after offset: Offset) -> Bool { head < batches.count && batches[batches.count - 1].upTo > offset }

  /// Returns the records after `offset`, in order, and whether these are all. It stops when `maximumBytes` are reached. `offset` must
  /// not be below `floor`.
  public func records(after offset: Offset, maximumBytes: Int) -> (pieces: [Bytes], isComplete: Bool) {
    precondition(offset >= floor, "the cache starts after this offset")
    var pieces: [Bytes] = []
    var count = 0
    for index in firstBatch(after: offset)..<batches.count {
      if count >= maximumBytes { return (pieces, false) }
      for piece in batches[index].pieces {
        guard let records = piece.records(after: offset) else { continue }
        pieces.append(records)
        count += records.count
      }
    }
    return (pieces, true)
  }

  private func firstBatch(after offset: Offset) -> Int {
    var low = head
    var high = batches.count
    while low < high {
      let middle = (low + high) / 2
      if batches[middle].upTo <= offset { low = middle + 1 } else { high = middle }
    }
    return low
  }

  /// Calls `body` with every record after `offset`, in order, until `body` returns false. `offset` must not be below `floor`.
  public func forEach(after offset: Offset, _ body: (RecordView) -> Bool) {
    precondition(offset >= floor, "the cache starts after this offset")
    for index in firstBatch(after: offset)..<batches.count {
      for piece in batches[index].pieces {
        let shouldContinue = piece.withUnsafeBytes { bytes in
          for record in RecordSequence(trusting: bytes) where record.offset > offset {
            if !body(record) { return false }
          }
          return true
        }
        if !shouldContinue { return }
      }
    }
  }
}
