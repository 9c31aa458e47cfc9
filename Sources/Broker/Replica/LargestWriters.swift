internal import Core

/// Finds the owner that has written most of a log's recent messages, without a counter for each owner (the summary of
/// Misra and Gries).
///
/// An owner with more than a ninth of all bytes always has a counter. Its count is too low by at most that ninth.
struct LargestWriters {
  private static var counterCount: Int { 8 }

  private var counters: [(owner: Bytes, bytes: Int)] = []
  private var total = 0

  /// The implicit owner counts only for the total.
  @inline(__always) mutating func add(_ bytes: Int, by owner: UnsafeRawBufferPointer) {
    total &+= bytes
    if !owner.isEmpty { count(bytes, for: owner) }
  }

  private mutating func count(_ bytes: Int, for owner: UnsafeRawBufferPointer) {
    if let index = counters.firstIndex(where: { $0.owner.withUnsafeBytes { $0.isEqual(to: owner) } }) {
      counters[index].bytes += bytes
      return
    }
    let cancelled = counters.count < Self.counterCount ? 0 : counters.reduce(bytes) { min($0, $1.bytes) }
    for index in counters.indices { counters[index].bytes -= cancelled }
    counters.removeAll { $0.bytes == 0 }
    if bytes > cancelled { counters.append((Bytes(copying: owner), bytes - cancelled)) }
  }

  /// Halves all counts once they cover more than this many bytes, so that old messages lose their weight.
  mutating func fade(beyond bytes: Int) {
    guard total > bytes else { return }
    total /= 2
    for index in counters.indices { counters[index].bytes /= 2 }
  }

  /// The owner with the highest count, and the percentage that it has written at least.
  var largest: (owner: String, percent: Int)? {
    guard total > 0, let largest = counters.max(by: { $0.bytes < $1.bytes }) else { return nil }
    return (largest.owner.text, Int(Double(largest.bytes) / Double(total) * 100))
  }
}
