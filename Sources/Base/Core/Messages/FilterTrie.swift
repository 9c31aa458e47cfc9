/// Finds all filters that match a topic.
///
/// Most filters have no wildcards. They cost one lookup by the whole name. Filters with wildcards are in a trie with
/// one node for each topic level. A filter can have several values. The result is unordered, and contains a value once
/// for each time that it was inserted with a matching filter.
public struct FilterTrie {
  private struct Node {
    var values: [UInt32] = []
    /// The values of filters that end with `#` below this node.
    var multiLevelValues: [UInt32] = []
    var singleLevelChild: UInt32 = 0
    var children = 0
  }

  /// The values of a filter without wildcards. Most have one, which needs no memory of its own.
  private struct Values {
    var first: UInt32
    var hasOthers = false
  }

  private var exactFilters = ByteKeyTable<Values>()
  /// The further values of those filters.
  private var otherValues = ByteKeyTable<[UInt32]>()
  private var nodes: [Node] = [Node()]
  private var freeNodes: [UInt32] = []
  private var children = ByteKeyTable<UInt32>()
  private var wildcardCount = 0
  private var stack: [(node: UInt32, at: Int)] = []

  public init() {}

  public mutating func insert(_ filter: Filter, _ value: UInt32) {
    filter.bytes.withUnsafeBytes { bytes in
      if !filter.hasWildcard {
        let (index, isNew) = exactFilters.insert(bytes, default: Values(first: value))
        if isNew { return }
        exactFilters[at: index].hasOthers = true
        return otherValues[at: otherValues.insert(bytes, default: []).index].append(value)
      }
      wildcardCount += 1
      var node: UInt32 = 0
      let endsInRest = FilterTrie.forEachLevel(bytes) { level in
        if level.count == 1, level.first == UInt8(ascii: "#") { return true }
        node = child(of: node, level)
        return false
      }
      if endsInRest { nodes[Int(node)].multiLevelValues.append(value) } else { nodes[Int(node)].values.append(value) }
    }
  }

  /// Removes `value` from `filter`. Returns false if the filter did not have it.
  @discardableResult public mutating func remove(_ filter: Filter, _ value: UInt32) -> Bool {
    filter.bytes.withUnsafeBytes { bytes in
      if !filter.hasWildcard { return remove(value, fromExact: bytes) }
      var node: UInt32? = 0
      var path: [(parent: UInt32, level: UnsafeRawBufferPointer)] = []
      let endsInRest = FilterTrie.forEachLevel(bytes) { level in
        if level.count == 1, level.first == UInt8(ascii: "#") { return true }
        guard let parent = node else { return false }
        path.append((parent, level))
        node = existingChild(of: parent, level)
        return false
      }
      guard let node else { return false }
      if endsInRest {
        guard let at = nodes[Int(node)].multiLevelValues.firstIndex(of: value) else { return false }
        nodes[Int(node)].multiLevelValues.remove(at: at)
      } else {
        guard let at = nodes[Int(node)].values.firstIndex(of: value) else { return false }
        nodes[Int(node)].values.remove(at: at)
      }
      wildcardCount -= 1
      if wildcardCount == 0 { removeAllNodes() } else { prune(node, path) }
      return true
    }
  }

  private mutating func remove(_ value: UInt32, fromExact filter: UnsafeRawBufferPointer) -> Bool {
    guard let index = exactFilters.index(of: filter) else { return false }
    let isFirst = exactFilters[at: index].first == value
    guard let others = otherValues.index(of: filter) else { return isFirst && exactFilters.remove(filter) != nil }
    if let at = otherValues[at: others].firstIndex(of: value) {
      otherValues[at: others].remove(at: at)
    } else {
      guard isFirst else { return false }
      exactFilters[at: index].first = otherValues[at: others].removeLast()
    }
    if otherValues[at: others].isEmpty {
      otherValues.remove(filter)
      exactFilters[at: index].hasOthers = false
    }
    return true
  }

  /// The values of exactly this filter.
  public func values(of filter: Filter) -> [UInt32] {
    filter.bytes.withUnsafeBytes { bytes in
      if !filter.hasWildcard { return exactFilters[bytes].map { [$0.first] + (otherValues[bytes] ?? []) } ?? [] }
      var node: UInt32? = 0
      let endsInRest = FilterTrie.forEachLevel(bytes) { level in
        if level.count == 1, level.first == UInt8(ascii: "#") { return true }
        node = node.flatMap { existingChild(of: $0, level) }
        return false
      }
      return node.map { endsInRest ? nodes[Int($0)].multiLevelValues : nodes[Int($0)].values } ?? []
    }
  }

  /// The progress of removing one value from all filters. The sweep runs backwards, because a removal moves the last
  /// exact filter to the freed index.
  public struct Sweep {
    fileprivate var exactFilters = Int.max, nodes = Int.max

    public init() {}

    public var isFinished: Bool { exactFilters == 0 && nodes == 0 }
  }

  /// Removes `value` from the next `count` filters of each kind. Other values may change between the steps.
  public mutating func remove(_ value: UInt32, continuing sweep: inout Sweep, by count: Int) {
    func step(_ remaining: inout Int, of total: Int) -> Range<Int> {
      let end = min(remaining, total)
      remaining = max(0, end - count)
      return remaining..<end
    }
    for index in step(&sweep.exactFilters, of: exactFilters.count).reversed() {
      guard exactFilters[at: index].first == value || exactFilters[at: index].hasOthers else { continue }
      let key = exactFilters.withKey(at: index) { Array($0) }
      key.withUnsafeBytes { while remove(value, fromExact: $0) {} }
    }
    // A node that becomes empty stays: unlinking it needs the text of its level, which the sweep lacks. A filter that
    // returns uses it again, and all nodes are released with the last wildcard filter.
    for node in step(&sweep.nodes, of: nodes.count) {
      let before = nodes[node].values.count + nodes[node].multiLevelValues.count
      nodes[node].values.removeAll { $0 == value }
      nodes[node].multiLevelValues.removeAll { $0 == value }
      wildcardCount -= before - nodes[node].values.count - nodes[node].multiLevelValues.count
    }
    if wildcardCount == 0 { removeAllNodes() }
  }

  /// Releases the memory of all nodes after the last filter with a wildcard was removed.
  private mutating func removeAllNodes() {
    nodes = [Node()]
    freeNodes = []
    children = ByteKeyTable<UInt32>()
  }

  /// Appends the values of every filter that matches `topic`.
  public mutating func match(_ topic: UnsafeRawBufferPointer, into found: inout [UInt32]) {
    if let index = exactFilters.index(of: topic) {
      found.append(exactFilters[at: index].first)
      if exactFilters[at: index].hasOthers, let others = otherValues[topic] { found += others }
    }
    if wildcardCount > 0 { _ = matchWildcards(topic, into: &found, stopsAtFirst: false) }
  }

  /// Whether any filter matches `topic`. Adds the levels that it has examined to `steps`: overlapping filters can make
  /// them many.
  public mutating func matches(_ topic: UnsafeRawBufferPointer, scratch found: inout [UInt32], steps: inout Int) -> Bool
  {
    steps += 1
    if exactFilters.index(of: topic) != nil { return true }
    guard wildcardCount > 0 else { return false }
    found.clear()
    steps += matchWildcards(topic, into: &found, stopsAtFirst: true)
    return !found.isEmpty
  }

  /// Returns the number of visited nodes.
  @inline(__always) private mutating func matchWildcards(
    _ topic: UnsafeRawBufferPointer, into found: inout [UInt32], stopsAtFirst: Bool
  ) -> Int {
    let isSystem = Topic.isSystem(topic)
    var visited = 0
    stack.clear()
    stack.append((0, 0))
    while !stopsAtFirst || found.isEmpty, let (node, at) = stack.popLast() {
      visited += 1
      let here = nodes[Int(node)]
      let wildcardsCount = !(isSystem && at == 0)
      if wildcardsCount, !here.multiLevelValues.isEmpty { found.append(contentsOf: here.multiLevelValues) }
      if at > topic.count {
        found.append(contentsOf: here.values)
        continue
      }
      var end = at
      while end < topic.count, topic.bytes.byte(at: end) != UInt8(ascii: "/") { end += 1 }
      if here.singleLevelChild != 0, wildcardsCount { stack.append((here.singleLevelChild, end + 1)) }
      if here.children > 0,
        let next = children.index(of: topic.slice(at..<end), scope: node)
      {
        stack.append((children[at: next], end + 1))
      }
    }
    return visited
  }

  /// Calls `body` for each level until it returns true. Returns whether it did.
  private static func forEachLevel(_ bytes: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) -> Bool) -> Bool {
    var start = 0
    for index in 0...bytes.count where index == bytes.count || bytes.bytes.byte(at: index) == UInt8(ascii: "/") {
      if body(bytes.slice(start..<index)) { return true }
      start = index + 1
    }
    return false
  }

  private static func isSingleLevelWildcard(_ level: UnsafeRawBufferPointer) -> Bool {
    level.count == 1 && level.first == UInt8(ascii: "+")
  }

  private func existingChild(of node: UInt32, _ level: UnsafeRawBufferPointer) -> UInt32? {
    if FilterTrie.isSingleLevelWildcard(level) {
      return nodes[Int(node)].singleLevelChild == 0 ? nil : nodes[Int(node)].singleLevelChild
    }
    guard let index = children.index(of: level, scope: node) else { return nil }
    return children[at: index]
  }

  private mutating func child(of node: UInt32, _ level: UnsafeRawBufferPointer) -> UInt32 {
    if let existing = existingChild(of: node, level) { return existing }
    let made: UInt32
    if let reused = freeNodes.popLast() {
      made = reused
      nodes[Int(made)] = Node()
    } else {
      made = UInt32(nodes.count)
      nodes.append(Node())
    }
    if FilterTrie.isSingleLevelWildcard(level) {
      nodes[Int(node)].singleLevelChild = made
    } else {
      children.insert(level, scope: node, default: made)
      nodes[Int(node)].children += 1
    }
    return made
  }

  private mutating func prune(_ leaf: UInt32, _ path: [(parent: UInt32, level: UnsafeRawBufferPointer)]) {
    var node = leaf
    for (parent, level) in path.reversed() {
      let here = nodes[Int(node)]
      guard here.values.isEmpty, here.multiLevelValues.isEmpty, here.singleLevelChild == 0, here.children == 0 else {
        return
      }
      if FilterTrie.isSingleLevelWildcard(level) {
        nodes[Int(parent)].singleLevelChild = 0
      } else {
        children.remove(level, scope: parent)
        nodes[Int(parent)].children -= 1
      }
      freeNodes.append(node)
      node = parent
    }
  }
}
