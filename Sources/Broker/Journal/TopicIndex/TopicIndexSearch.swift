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
  }

  /// Even with two rows in each node, no segment needs more.
  private static var greatestDepth: Int { 32 }

  private let selection: Selection
  private let from: Offset
  /// In the order of the log, when `search` has returned.
  private(set) var rows: [IndexRow] = []
  /// The first wanted row that does not fit.
  private(set) var omitted: IndexRow?
  private var bytes = 0
  private var known: (hasher: TopicHasher, keys: KeyRanges)?

  init(_ selection: Selection, from: Offset) {
    self.selection = selection
    self.from = from
  }

  /// Adds the rows of the next part. Returns false if so many match that a scan costs less.
  mutating func search(_ part: TopicIndexPart, _ read: Read) throws(TopicIndexError) -> Bool {
    let header = try Self.header(of: part, read)
    let keys = keys(for: header.hasher)
    var level = [Subtree(node: header.root)]
    for _ in 0..<header.depth { level = try children(of: level, with: keys, header, read) }
    guard !isCrowded(level, with: keys, header) else { return false }
    for leaf in level where !isBeyondPage(leaf) {
      var range = keys.range(from: leaf.node.key)
      try Self.forEachRow(of: leaf.node, header, read) { row in
        if let passed = range, passed.upperBound < row.key { range = keys.range(from: row.key) }
        guard let range else { return false }
        if range.lowerBound <= row.key { add(row) }
        return true
      }
      // With one key, this ends the search at the first leaf that has enough.
      if case .entries = selection.wanted { trim() }
    }
    trim()
    return true
  }

  private mutating func keys(for hasher: TopicHasher) -> KeyRanges {
    if let known, known.hasher == hasher { return known.keys }
    let keys =
      switch selection.wanted {
      case .topics(let filters): hasher.keys(of: filters)
      case .backwards: preconditionFailure("`BackwardIndexSearch` finds these")
      case .entries: KeyRanges([TopicKey.runs...TopicKey.runs])
      }
    known = (hasher, keys)
    return keys
  }

  private func children(of parents: [Subtree], with keys: KeyRanges, _ header: TopicIndexHeader, _ read: Read)
    throws(TopicIndexError) -> [Subtree]
  {
    var found: [Subtree] = []
    for parent in parents {
      var previous: IndexRow?
      func end(before bound: IndexRow?) {
        guard let node = previous else { return }
        let child = Subtree(node: node, bound: bound)
        if mayHaveRows(child, with: keys) { found.append(child) }
      }
      try Self.forEachRow(of: parent.node, header, read) { row in
        end(before: row)
        previous = row
        return true
      }
      end(before: parent.bound)
    }
    return found
  }

  private func mayHaveRows(_ tree: Subtree, with keys: KeyRanges) -> Bool {
    guard let range = keys.range(from: tree.node.key) else { return false }
    guard let bound = tree.bound else { return true }
    guard bound.key != tree.node.key || bound.offset > from else { return false }
    return range.lowerBound <= bound.key
  }

  /// Only a leaf with a single key is sorted by offset.
  private func isBeyondPage(_ leaf: Subtree) -> Bool {
    guard let omitted else { return false }
    return leaf.bound?.key == leaf.node.key && leaf.node.offset > omitted.offset
  }

  /// The leaves of a prefix are not in the order of the log, so each page must read all of them. The more they are, the
  /// less a scan must read to fill that page.
  private func isCrowded(_ leaves: [Subtree], with keys: KeyRanges, _ header: TopicIndexHeader) -> Bool {
    var (count, size) = (0, 0)
    for leaf in leaves {
      guard let bound = leaf.bound, bound.key != leaf.node.key, let range = keys.range(from: leaf.node.key),
        range.lowerBound <= leaf.node.key, bound.key <= range.upperBound
      else { continue }
      count += 1
      size += leaf.node.length
    }
    return count > 0 && size > selection.maximumBytes * header.leafCount / count
  }

  private mutating func add(_ row: IndexRow) {
    guard row.offset >= from, row.offset < omitted?.offset ?? Offset(.max) else { return }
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
    try read(node.position, node.length).withUnsafeBytes { memory throws(TopicIndexError) in
      var decoder = try IndexNodeDecoder(memory, at: node.position, in: header)
      while let row = try decoder.next(), body(row) {}
    }
  }
}
