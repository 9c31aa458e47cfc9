internal import Core

/// The indices of a shard's topics, sorted by the hashes of their first levels. The topics under a prefix lie together, so
/// a filter such as `users/7/#` finds its own among any number of others.
///
/// It only says which topics a search can skip. Hashes collide, and their order differs between processes. Like a
/// `PagedArray`, it has small pages, so that a change during a snapshot copies little.
struct TopicsByPrefix {
  /// Sixteen bits for each of six levels, and then the index.
  private typealias Row = UInt128

  private static var bitsPerLevel: Int { 16 }
  private static var pageSize: Int { 128 }

  private var pages: [[Row]] = [[]]
  /// The lowest row that belongs to each page.
  private var starts: [Row] = [0]

  mutating func insert(_ topic: UnsafeRawBufferPointer, at index: Int) {
    let row = Self.rows(under: topic).lowerBound | Row(index)
    let page = page(of: row)
    let position = pages[page].lowerBound { $0 < row }
    pages[page].insert(row, at: position)
    guard pages[page].count == Self.pageSize else { return }
    var upper: [Row] = []
    upper.reserveCapacity(Self.pageSize)
    upper += pages[page][(Self.pageSize / 2)...]
    pages[page].removeLast(upper.count)
    pages.insert(upper, at: page + 1)
    starts.insert(upper[0], at: page + 1)
  }

  mutating func remove(_ topic: UnsafeRawBufferPointer, at index: Int) {
    let row = Self.rows(under: topic).lowerBound | Row(index)
    let page = page(of: row)
    let position = pages[page].lowerBound { $0 < row }
    let removed = pages[page].remove(at: position)
    assert(removed == row, "a topic that is not listed would be hidden from wildcards")
    // Any two neighbours fill more than half a page, so the memory follows the number of topics.
    for upper in [page + 1, page] where upper > 0 && upper < pages.count {
      guard pages[upper - 1].count + pages[upper].count <= Self.pageSize / 2 else { continue }
      let rows = pages.remove(at: upper)
      pages[upper - 1] += rows
      starts.remove(at: upper)
    }
  }

  /// Appends the topics that can have the filter's levels before its first wildcard. Returns false if that would make
  /// more than `limit` indices.
  func appendIndices(under filter: UnsafeRawBufferPointer, to indices: inout [Int], limit: Int) -> Bool {
    let wanted = Self.rows(under: filter)
    for rows in pages[page(of: wanted.lowerBound)...page(of: wanted.upperBound)] {
      let (start, end) = (rows.lowerBound { $0 < wanted.lowerBound }, rows.lowerBound { $0 <= wanted.upperBound })
      guard indices.count + end - start <= limit else { return false }
      for row in rows[start..<end] { indices.append(Int(UInt32(truncatingIfNeeded: row))) }
    }
    return true
  }

  private func page(of row: Row) -> Int { starts.lowerBound { $0 <= row } - 1 }

  private static func rows(under name: UnsafeRawBufferPointer) -> ClosedRange<Row> {
    var first: Row = 0
    var freeBits = Row.bitWidth
    var start = 0
    while freeBits > UInt32.bitWidth, start <= name.count {
      let end = name.bytes.firstIndex(of: UInt8(ascii: "/"), from: start) ?? name.count
      let level = name.slice(start..<end)
      if level.first == UInt8(ascii: "+") || level.first == UInt8(ascii: "#") { break }
      freeBits -= bitsPerLevel
      let hash = KeyedHash.of(level)
      first |= Row(UInt16(truncatingIfNeeded: hash)) &<< Row(freeBits)
      start = end + 1
    }
    return first...first | Row.max &>> Row(Row.bitWidth - freeBits)
  }
}
