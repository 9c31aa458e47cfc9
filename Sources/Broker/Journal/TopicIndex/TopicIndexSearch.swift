internal import Core

/// Finds the first rows of a selection in the parts of one segment's index.
///
/// Invariant: `rows` has every wanted row of the searched parts that is before `omitted`.
struct TopicIndexSearch {
  typealias Read = (_ position: Int, _ count: Int) throws(TopicIndexError) -> Bytes

  /// A node, and the first row of the next node of its level. All its own rows are before that one.
  private struct Subtree {
    let node: IndexRow
    var bound: IndexRow?

    /// Only the rows of a subtree with one key are in the order of the log.
    var hasOneKey: Bool { bound?.key == node.key }
  }

  /// Even with two rows in each node, no segment needs more.
  private static var greatestDepth: Int { 32 }

  /// The most bytes of adjacent nodes that one call reads.
  private static var largestRead: Int { 256 << 10 }
  /// Rows are much smaller than records, so a byte of the index costs the processor about twice as much as one of the log.
  private static var costOfIndexByte: Int { 2 }

  private let selection: Selection
  private let from: Offset
  /// Where a plain read would begin in the segment.
  private let position: Int
  /// In the order of the log, when `search` has returned.
  private(set) var rows: [IndexRow] = []
  /// The first wanted row that does not fit.
  private(set) var omitted: IndexRow?
  private var bytes = 0
  private var known: (hasher: TopicHasher, keys: WantedKeys)?

  init(_ selection: Selection, from: Offset, at position: Int) {
    self.selection = selection
    self.from = from
    self.position = position
  }

  /// Adds the rows of the next part. Returns false if a scan costs less.
  mutating func search(_ part: TopicIndexPart, _ read: Read) throws(TopicIndexError) -> Bool {
    let header = try Self.header(of: part, read)
    let keys = keys(for: header.hasher)
    var level = [Subtree(node: header.root)]
    for _ in 0..<header.depth { level = try children(of: level, with: keys, header, read) }
    guard !costsMoreThanScan(level, of: part, with: keys, header) else { return false }
    var nodes = NodeReader(level)
    for (index, leaf) in level.enumerated() where !isBeyondPage(leaf) {
      // Most rows have the key of the row before them.
      var last: (key: TopicKey, isWanted: Bool)?
      try Self.forEachRow(in: try nodes.node(index, read), at: leaf.node.position, header) { row in
        if last?.key != row.key { last = (row.key, keys.contains(row.key)) }
        if last?.isWanted == true { add(row) }
        return true
      }
      // With one key, this ends the search at the first leaf that has enough.
      if case .entries = selection.wanted { trim() }
    }
    trim()
    return true
  }

  /// Reads the nodes of one level in order. A wildcard can need thousands, so adjacent ones share a call. A node with
  /// one key is never read ahead, because the page can be full before it.
  private struct NodeReader {
    private let level: [Subtree]
    private var start = 0
    private var bytes = Bytes()

    init(_ level: [Subtree]) { self.level = level }

    mutating func node(_ index: Int, _ read: Read) throws(TopicIndexError) -> Bytes {
      let node = level[index].node
      if node.position < start || node.position + node.length > start + bytes.count {
        start = node.position
        var end = start + node.length
        for next in level[(index + 1)...] {
          guard next.node.position == end, !next.hasOneKey, end - start < TopicIndexSearch.largestRead else { break }
          end += next.node.length
        }
        bytes = try read(start, end - start)
      }
      return bytes.slice(node.position - start..<node.position - start + node.length)
    }
  }

  private mutating func keys(for hasher: TopicHasher) -> WantedKeys {
    if let known, known.hasher == hasher { return known.keys }
    let keys =
      switch selection.wanted {
      case .topics(let filters): WantedKeys(filters, hasher)
      case .backwards: preconditionFailure("`BackwardIndexSearch` finds these")
      case .entries: WantedKeys(only: .runs)
      }
    known = (hasher, keys)
    return keys
  }

  private func children(of parents: [Subtree], with keys: WantedKeys, _ header: TopicIndexHeader, _ read: Read)
    throws(TopicIndexError) -> [Subtree]
  {
    var found: [Subtree] = []
    var nodes = NodeReader(parents)
    for (index, parent) in parents.enumerated() {
      var previous: IndexRow?
      func end(before bound: IndexRow?) {
        guard let node = previous else { return }
        let child = Subtree(node: node, bound: bound)
        if mayHaveRows(child, with: keys) { found.append(child) }
      }
      try Self.forEachRow(in: try nodes.node(index, read), at: parent.node.position, header) { row in
        end(before: row)
        previous = row
        return true
      }
      end(before: parent.bound)
    }
    return found
  }

  private func mayHaveRows(_ tree: Subtree, with keys: WantedKeys) -> Bool {
    guard let range = keys.ranges.range(from: tree.node.key) else { return false }
    guard let bound = tree.bound else { return true }
    if tree.hasOneKey { return bound.offset > from && keys.contains(bound.key) }
    return range.lowerBound <= bound.key
  }

  private func isBeyondPage(_ leaf: Subtree) -> Bool {
    guard let omitted else { return false }
    return leaf.hasOneKey && leaf.node.offset > omitted.offset
  }

  /// The leaves under a wildcard are not in the order of the log, so each page must read all of them. A scan costs less
  /// if little of the part is left, or if so many records match that the scan soon has a full page. The first rows of
  /// the leaves, which their parents repeat, are a sample that says how many match.
  private func costsMoreThanScan(
    _ leaves: [Subtree], of part: TopicIndexPart, with keys: WantedKeys, _ header: TopicIndexHeader
  ) -> Bool {
    var (matching, size) = (0, 0)
    for leaf in leaves {
      guard let bound = leaf.bound, let range = keys.ranges.range(from: leaf.node.key),
        range.lowerBound <= leaf.node.key, bound.key <= range.upperBound
      else { continue }
      if keys.contains(leaf.node.key) { matching += 1 }
      if !leaf.hasOneKey { size += leaf.node.length }
    }
    let left = part.positions.upperBound - max(position, part.positions.lowerBound)
    let scanned = matching == 0 ? left : min(left, selection.maximumBytes * header.leafCount / matching)
    return size > 0 && Self.costOfIndexByte * size > scanned
  }

  private mutating func add(_ row: IndexRow) {
    guard row.offset >= from, row.offset < (omitted?.offset ?? Offset(.max)) else { return }
    rows.append(row)
    bytes += row.length
    if rows.count > 2 * selection.maximumRows || bytes > 2 * selection.maximumBytes { trim() }
  }

  /// Keeps the first rows that fit, and at least one.
  private mutating func trim() {
    rows.sort { $0.offset < $1.offset }
    bytes = 0
    for (index, row) in rows.enumerated() {
      guard index == 0 || fits(row, after: rows[index - 1], count: index) else {
        omitted = row
        return rows.removeSubrange(index...)
      }
      bytes += row.length
    }
  }

  private func fits(_ row: IndexRow, after previous: IndexRow, count: Int) -> Bool {
    if case .entries(let last) = selection.wanted, previous.offset >= last { return false }
    return count < selection.maximumRows && bytes + row.length <= selection.maximumBytes
  }

  static func header(of part: TopicIndexPart, _ read: Read) throws(TopicIndexError) -> TopicIndexHeader {
    let header = try read(0, TopicIndexHeader.size).withUnsafeBytes(TopicIndexHeader.decode)
    guard header.identity == part.identity, header.depth <= Self.greatestDepth else { throw TopicIndexError() }
    return header
  }

  /// `body` returns whether it wants more.
  static func forEachRow(
    of node: IndexRow, _ header: TopicIndexHeader, _ read: Read, _ body: (IndexRow) -> Bool
  )
    throws(TopicIndexError)
  {
    try forEachRow(in: try read(node.position, node.length), at: node.position, header, body)
  }

  private static func forEachRow(
    in node: Bytes, at position: Int, _ header: TopicIndexHeader, _ body: (IndexRow) -> Bool
  )
    throws(TopicIndexError)
  {
    try node.withUnsafeBytes { memory throws(TopicIndexError) in
      var decoder = try IndexNodeDecoder(memory, at: position, in: header)
      while let row = try decoder.next(), body(row) {}
    }
  }
}
