internal import Core

/// Finds the heavy hitters of a total, without a counter for each name (the Misra-Gries summary).
///
/// A name with more than 1/9 of the total always has a counter. Its count is too low by at most 1/9 of the total.
struct LargestShares {
  private static var counterCount: Int { 8 }

  private var counters: [(name: Bytes, amount: Int)] = []
  private var total = 0

  /// An empty name counts only for the total.
  @inline(__always) mutating func add(_ amount: Int, by name: UnsafeRawBufferPointer) {
    total &+= amount
    if !name.isEmpty { count(amount, for: name) }
  }

  private mutating func count(_ amount: Int, for name: UnsafeRawBufferPointer) {
    if let index = counters.firstIndex(where: { $0.name.withUnsafeBytes { $0.isEqual(to: name) } }) {
      counters[index].amount += amount
      return
    }
    let cancelled = counters.count < Self.counterCount ? 0 : counters.reduce(amount) { min($0, $1.amount) }
    for index in counters.indices { counters[index].amount -= cancelled }
    counters.removeAll { $0.amount == 0 }
    if amount > cancelled { counters.append((Bytes(copying: name), amount - cancelled)) }
  }

  /// Halves all counts once their total exceeds this amount, so that old ones lose their weight.
  mutating func fade(beyond amount: Int) {
    guard total > amount else { return }
    total /= 2
    for index in counters.indices { counters[index].amount /= 2 }
  }

  /// The largest first, each with the percentage that it has at least.
  var shares: [(name: String, percent: Int)] {
    counters.sorted { $0.amount > $1.amount }.map {
      ($0.name.text, Int(Double($0.amount) / Double(max(1, total)) * 100))
    }
  }
}
