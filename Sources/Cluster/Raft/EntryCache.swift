internal import Core

/// Keeps the newest entries in memory for followers that are only slightly behind. Older entries are read from disk.
///
/// The entries are kept in chunks that are not larger than one message, so that a chunk can be sent without a copy.
/// Entries that are not durable are always kept, because they cannot be read from disk.
struct EntryCache {
  fileprivate struct Chunk {
    var first: Offset
    var last: Offset
    var bytes: Bytes
  }

  private var chunks = Queue<Chunk>()
  private(set) var byteCount = 0
  private let limit: Int

  init(limit: Int) { self.limit = limit }

  /// The oldest entry in the cache, or nil if it is empty.
  var first: Offset? { chunks.first?.first }

  /// Adds complete entries from `first` to `last`. They must continue the cached entries.
  mutating func append(_ bytes: Bytes, first: Offset, last: Offset) {
    precondition(chunks.isEmpty || chunks[chunks.count - 1].last.next == first, "there is a gap in the cached entries")
    chunks.append(Chunk(first: first, last: last, bytes: bytes))
    byteCount += bytes.count
  }

  /// Removes the oldest durable chunks while the cache exceeds its limit.
  mutating func evict(durable: Offset, downTo bytes: Int? = nil) {
    while byteCount > (bytes ?? limit), !chunks.isEmpty, chunks[0].last <= durable {
      byteCount -= chunks.removeFirst().bytes.count
    }
  }

  mutating func truncate(from: Offset) {
    while let newest = chunks.last, newest.last >= from {
      byteCount -= chunks.removeLast().bytes.count
      guard newest.first < from else { continue }
      let kept = newest.bytes.slice(0..<newest.position(of: from))
      append(kept, first: newest.first, last: Offset(from.value - 1))
    }
  }

  mutating func removeAll() {
    chunks.removeAll()
    byteCount = 0
  }

  /// Returns complete entries from `offset` on: at least one, and about `maximumBytes`. Returns nil if they are not
  /// cached.
  func entries(from offset: Offset, maximumBytes: Int) -> (bytes: Bytes, last: Offset)? {
    guard let newest = chunks.last, let oldest = chunks.first, offset >= oldest.first, offset <= newest.last else {
      return nil
    }
    var index = offset >= newest.first ? chunks.count - 1 : chunkIndex(of: offset)
    let piece = chunks[index]
    let first = offset == piece.first ? piece.bytes : piece.bytes.entries(from: offset)
    var last = piece.last
    index += 1
    guard index < chunks.count, first.count + chunks[index].bytes.count <= maximumBytes else { return (first, last) }
    // There are several small chunks. One copy is cheaper than many messages.
    var joined = ByteBuffer(capacity: maximumBytes)
    joined.append(first)
    while index < chunks.count, joined.count + chunks[index].bytes.count <= maximumBytes {
      joined.append(chunks[index].bytes)
      last = chunks[index].last
      index += 1
    }
    return (joined.freeze(), last)
  }

  private func chunkIndex(of offset: Offset) -> Int { chunks.lowerBound { $0.first <= offset } - 1 }
}

extension EntryCache.Chunk {
  /// Returns the position of the entry in the bytes of the chunk.
  fileprivate func position(of offset: Offset) -> Int {
    bytes.withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.offset >= offset { break }
        at += entry.length
      }
      return at
    }
  }
}
