internal import Core

/// The newest committed batches in memory, so that subscribers that are slightly behind need no disk.
struct RecentTail {
  struct Batch {
    var first: Offset
    var last: Offset
    var bytes: Bytes
    var cost: Int
  }

  /// The memory that a batch uses in addition to its bytes.
  private static let overhead = 128

  private var batches = Queue<Batch>()
  private(set) var bytes = 0
  private let limit: Int

  init(limit: Int) { self.limit = limit }

  /// The oldest offset in memory, or nil if there is none.
  var first: Offset? { batches.first?.first }

  /// Adds a batch. Batches that are not durable remain regardless of the limit, because they cannot be read from the
  /// disk.
  mutating func append(_ batch: Bytes, first: Offset, last: Offset, cost: Int, durable: Offset) {
    let cost = cost + RecentTail.overhead
    batches.append(Batch(first: first, last: last, bytes: batch, cost: cost))
    bytes += cost
    shrink(durable: durable)
  }

  /// Adds a durable entry that is not a message, such as the session of a client. Subscribers only need to know that
  /// they can skip it.
  mutating func skip(_ offset: Offset, durable: Offset) {
    guard let newest = batches.last, newest.bytes.isEmpty, newest.last.next == offset else {
      return append(Bytes(), first: offset, last: offset, cost: 0, durable: durable)
    }
    batches[batches.count - 1].last = offset
  }

  mutating func shrink(durable: Offset) {
    while bytes > limit, !batches.isEmpty, batches[0].last <= durable {
      bytes -= batches.removeFirst().cost
    }
    assert(!batches.isEmpty || bytes == 0, "bytes are counted without a batch")
  }

  /// The batch that contains `offset`. O(log batches).
  func batch(holding offset: Offset) -> Bytes? { find(offset).flatMap { $0.bytes.isEmpty ? nil : $0.bytes } }

  /// The last of the skipped entries to which `offset` belongs.
  func lastSkipped(from offset: Offset) -> Offset? { find(offset).flatMap { $0.bytes.isEmpty ? $0.last : nil } }

  private func find(_ offset: Offset) -> Batch? {
    guard let oldest = batches.first, oldest.first <= offset else { return nil }
    let batch = batches[batches.lowerBound { $0.first <= offset } - 1]
    return batch.last >= offset ? batch : nil
  }
}
