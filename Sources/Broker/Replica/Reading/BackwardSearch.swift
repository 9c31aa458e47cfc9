internal import Core

/// Finds entries in descending order. Entries can only be read forward, so a separate search for each one would take
/// quadratic time.
struct BackwardSearch {
  private var bytes = Bytes()
  /// The entries in `bytes` that the last search has passed.
  private var earlier: [(offsets: ClosedRange<Offset>, start: Int)] = []
  /// How many entries were read in total.
  private(set) var examined = 0

  /// Calls `body` with the entry at this offset, which can be an `erased` entry that includes it. Returns false if
  /// there is none.
  mutating func withEntry(_ offset: Offset, in entries: Bytes, _ body: (RecordView) -> Void) -> Bool {
    while let last = earlier.last, last.offsets.lowerBound > offset { earlier.removeLast() }
    if earlier.last?.offsets.contains(offset) != true { read(entries, upTo: offset) }
    guard let entry = earlier.last, entry.offsets.contains(offset) else { return false }
    bytes.withUnsafeBytes { body(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped + entry.start)) }
    return true
  }

  private mutating func read(_ entries: Bytes, upTo offset: Offset) {
    earlier.clear()
    bytes = entries
    entries.withUnsafeBytes { memory in
      var records = RecordSequence(trusting: memory)
      var start = 0
      while let entry = records.next(), entry.offset <= offset {
        earlier.append((entry.offset...entry.lastOffset, start))
        start += entry.length
      }
    }
    examined += earlier.count
  }
}
