internal import Core

/// The keys with which edges can send messages again, see `EdgeKey`.
///
/// An edge numbers its messages in ascending order. So a new message is recognized by one comparison with the highest number of its edge, and
/// only a repeated one needs a search. Nothing is hashed.
struct RetryKeys {
  typealias Key = (edge: UInt64, number: UInt64)
  typealias Use = IdempotencyKeys.Use

  private struct Entry {
    var number: UInt64
    var use: Use
  }

  private struct Source {
    let edge: UInt64
    /// Sorted by number, and never empty.
    var entries = Queue<Entry>()
    /// The number of the last entry.
    var highest: UInt64 = 0

    @inline(__always) mutating func append(_ entry: Entry) {
      highest = entry.number
      entries.append(entry)
    }
  }

  /// Sorted by edge.
  private var sources: [Source] = []
  /// The edge of each key, in the order of their use. When it is the turn of an edge to lose a key, it loses its lowest.
  private var order = Queue<UInt64>()

  var count: Int { order.count }

  @inline(__always) private func index(of edge: UInt64) -> Int {
    sources.withUnsafeBufferPointer { sources in
      var (low, high) = (0, sources.count)
      while low < high {
        let middle = (low &+ high) &>> 1
        if sources[middle].edge < edge { low = middle &+ 1 } else { high = middle }
      }
      return low
    }
  }

  /// Where the number is, or belongs, among the entries of a source.
  private func position(of number: UInt64, in index: Int) -> (position: Int, isFound: Bool) {
    let position = sources[index].entries.lowerBound { $0.number < number }
    return (position, position < sources[index].entries.count && sources[index].entries[position].number == number)
  }

  @inline(__always) func use(_ key: Key) -> Use? {
    let index = index(of: key.edge)
    guard index < sources.count, sources[index].edge == key.edge, key.number <= sources[index].highest,
      case (let position, true) = position(of: key.number, in: index)
    else { return nil }
    return sources[index].entries[position].use
  }

  mutating func insert(_ key: Key, _ use: Use) {
    let index = index(of: key.edge)
    if index == sources.count || sources[index].edge != key.edge { sources.insert(Source(edge: key.edge), at: index) }
    if key.number > sources[index].highest {
      sources[index].append(Entry(number: key.number, use: use))
    } else {
      let (position, isFound) = position(of: key.number, in: index)
      if isFound { return sources[index].entries[position].use = use }
      sources[index].entries.insert(Entry(number: key.number, use: use), at: position)
    }
    order.append(key.edge)
  }

  /// Removes the oldest keys while `isUnwanted` is true for the number of keys and the oldest use.
  @inline(__always) mutating func removeOldest(while isUnwanted: (Int, Use) -> Bool) {
    while let edge = order.first {
      let index = index(of: edge)
      guard isUnwanted(count, sources[index].entries[0].use) else { return }
      order.removeFirst()
      sources[index].entries.removeFirst()
      if sources[index].entries.isEmpty { sources.remove(at: index) }
    }
  }

  /// Visits all keys. Inserting them in this order gives the same value again.
  func visitAll(_ body: (Key, Use) -> Void) {
    var visited = [Int](repeating: 0, count: sources.count)
    for position in 0..<count {
      let index = index(of: order[position])
      let entry = sources[index].entries[visited[index]]
      visited[index] += 1
      body((sources[index].edge, entry.number), entry.use)
    }
  }
}
