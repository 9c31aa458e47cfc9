/// Maps topics to shards. The map is the list of all splits since the cluster consisted of shard 0 alone.
///
/// ```
///   0 ──┬── hash ───────┬── audit/# ──▶ 0       A topic starts in shard 0, and tries its splits in order.
///       │               └─────────────▶ 2       It moves to the child of the first one whose test it passes,
///       └─▶ 1 ──┬── audit/# ──────────▶ 1       and continues with the splits of that child.
///               └─────────────────────▶ 3
/// ```
///
/// A map is immutable. A node replaces it with a newer map, which begins with the same splits.
public final class ShardMap: Sendable {
  /// The rule that decides which topics move from the parent to the child of a split. System topics never move.
  public enum Test: Hashable, Sendable {
    case filter(Filter)
    /// Moves half of the topics and names, by hash. A topic is hashed by its key: its first level if that begins with
    /// `@`, otherwise the leading levels that the shortest matching prefix in `together` covers, otherwise the whole
    /// topic.
    case hash(together: [Filter])

    var filters: [Filter] {
      switch self {
      case .filter(let filter): [filter]
      case .hash(let prefixes): prefixes
      }
    }
  }

  public struct Split: Hashable, Sendable {
    public var parent: ShardID
    public var test: Test
    /// The last entry that the child has inherited. It is 0 if the child has existed from the start, or is only planned.
    public var offset: Offset
    /// Shards with the same slot share an event loop.
    public var slot: Int

    public init(_ parent: ShardID, by test: Test, at offset: Offset = .zero, slot: Int = 0) {
      self.parent = parent
      self.test = test
      self.offset = offset
      self.slot = slot
    }
  }

  /// One shard in the lookup tree. It holds no references, so that event loops do not contend on a reference count.
  private struct Branch {
    /// The index in `tests` of the test that leads here.
    var test = 0
    /// The bit of the hash that this test examines, or 0 for a filter.
    var bit: UInt64 = 0
    /// The bit for the next split of this shard by hash.
    var nextBit: UInt64 = 1
    /// The links of the tree, as shard numbers. 0 means none, because shard 0 is never a child.
    var firstChild = 0
    var lastChild = 0
    var nextSibling = 0
  }

  public static let maximumCount = Cursor.maximumPositions
  /// The maximum number of prefixes in one test.
  public static let maximumPrefixes = 16
  /// The maximum number of filters and prefixes in all distinct tests together. Routing one publish may compare its
  /// topic with each of them.
  public static let maximumFilters = 48
  public static let maximumFilterLength = 128
  /// The maximum size of an encoded map in bytes.
  public static let maximumLength = 20 << 10

  /// All splits in order: `splits[n]` created shard `n + 1`.
  public let splits: [Split]
  /// Whether the newest shard has committed an entry of its own. Only then can the next split begin.
  public let isComplete: Bool
  public let count: Int
  private let tests: [Test]
  private let branches: [Branch]

  public init(splits: [Split], isComplete: Bool = true) throws(TopicError) {
    guard splits.count < Self.maximumCount else {
      throw TopicError("a cluster can have at most \(Self.maximumCount) shards")
    }
    var tests = [Test]()
    var branches = [Branch()]
    for split in splits {
      let parent = split.parent.index
      let child = branches.count
      guard parent < child else { throw TopicError("there is no shard \(parent)") }
      guard (0..<Self.maximumCount).contains(split.slot) else { throw TopicError("there is no slot \(split.slot)") }
      var branch = Branch(test: tests.firstIndex(of: split.test) ?? tests.count)
      if branch.test == tests.count {
        tests.append(split.test)
        try Self.check(split.test, among: tests)
      }
      if case .hash = split.test {
        branch.bit = branches[parent].nextBit
        guard branch.bit != 0 else { throw TopicError("shard \(parent) cannot be split any further") }
        branches[parent].nextBit <<= 1
      }
      branch.nextBit = branches[parent].nextBit
      let sibling = branches[parent].lastChild
      if sibling == 0 { branches[parent].firstChild = child } else { branches[sibling].nextSibling = child }
      branches[parent].lastChild = child
      branches.append(branch)
    }
    self.splits = splits
    self.isComplete = isComplete
    self.tests = tests
    self.branches = branches
    count = branches.count
  }

  /// Creates the map of a new cluster with `count` shards, each in its own slot. The shards get equal parts of the hash
  /// range if `count` is a power of two.
  public convenience init(_ count: Int, together prefixes: [Filter]) throws(TopicError) {
    guard (1...Self.maximumCount).contains(count) else {
      throw TopicError("a cluster has 1 to \(Self.maximumCount) shards")
    }
    try self.init(
      splits: (1..<count).map { child in
        let highestBit = 1 << (Int.bitWidth - 1 - child.leadingZeroBitCount)
        return Split(ShardID(child - highestBit), by: .hash(together: prefixes), slot: child)
      })
  }

  /// Creates a map without prefixes. Traps if `count` is out of range, so validate it first.
  public convenience init(_ count: Int) {
    do throws(TopicError) { try self.init(count, together: []) } catch { preconditionFailure("\(error)") }
  }

  private init(completing other: ShardMap) {
    splits = other.splits
    isComplete = true
    count = other.count
    tests = other.tests
    branches = other.branches
  }

  private static func check(_ test: Test, among all: [Test]) throws(TopicError) {
    guard test.filters.count <= maximumPrefixes else {
      throw TopicError("there can be at most \(maximumPrefixes) prefixes")
    }
    guard all.reduce(0, { $0 + $1.filters.count }) <= maximumFilters else {
      throw TopicError("all splits together can have at most \(maximumFilters) filters and prefixes")
    }
    for filter in test.filters {
      guard filter.bytes.count <= maximumFilterLength else {
        throw TopicError("'\(filter)' has more than \(maximumFilterLength) bytes")
      }
      guard !filter.bytes.withUnsafeBytes(Topic.isSystem) else {
        throw TopicError("'\(filter)' is reserved for the system")
      }
      if case .hash = test, filter.description.utf8.last == UInt8(ascii: "#") {
        throw TopicError("'\(filter)' must name only the leading levels, without '#'")
      }
    }
  }

  // MARK: Growing

  /// Returns the map with one more split, marked as not complete.
  public func adding(_ split: Split) throws(TopicError) -> ShardMap {
    try ShardMap(splits: splits + [split], isComplete: false)
  }

  public func completed() -> ShardMap { isComplete ? self : ShardMap(completing: self) }

  /// Orders maps by age. It increases when a split is added, and again when that split completes.
  public var version: Int { 2 * count - (isComplete ? 0 : 1) }

  /// A number that changes whenever the shard's set of topics does: the number of its newest child, or its own number
  /// if it has no child.
  public func epoch(of shard: ShardID) -> Int { max(shard.index, branches[shard.index].lastChild) }

  // MARK: Looking up

  public func shard(of topic: UnsafeRawBufferPointer) -> ShardID {
    guard count > 1, !Topic.isSystem(topic) else { return ShardID(0) }
    var hash: UInt64 = 0
    var hashedFor = -1
    return descend { branch in
      if branch.test != hashedFor {
        switch tests[branch.test] {
        case .filter(let filter): return filter.matches(topic)
        case .hash(let prefixes): hash = StableHash.of(Self.sharedKey(of: topic, prefixes) ?? topic)
        }
        hashedFor = branch.test
      }
      return hash & branch.bit != 0
    }
  }

  public func shard(of topic: Bytes) -> ShardID { topic.withUnsafeBytes { shard(of: $0) } }

  /// Returns the shard that stores a named object, such as a consumer or a session. Only splits by hash move names.
  public func shard(storing name: Bytes) -> ShardID {
    let hash = name.withUnsafeBytes { StableHash.of($0) }
    return descend { hash & $0.bit != 0 }
  }

  @inline(__always) private func descend(where passes: (Branch) -> Bool) -> ShardID {
    var shard = 0
    var candidate = branches[0].firstChild
    while candidate != 0 {
      let branch = branches[candidate]
      if passes(branch) { shard = candidate }
      candidate = shard == candidate ? branch.firstChild : branch.nextSibling
    }
    return ShardID(shard)
  }

  /// The shards that can have messages for the filter, in ascending order. There is at least one.
  public func shards(of filter: Filter) -> [ShardID] {
    guard filter.hasWildcard, count > 1 else { return [shard(of: filter.bytes)] }
    var evaluator = FilterEvaluator(filter)
    var found = [ShardID]()
    var reached = [0]
    while let shard = reached.popLast() {
      var child = branches[shard].firstChild
      while child != 0 {
        let passes = evaluator.passes(branches[child], tests)
        if passes != false { reached.append(child) }
        if passes == true { break }
        child = branches[child].nextSibling
      }
      if child == 0 { found.append(ShardID(shard)) }
    }
    return found.sorted()
  }

  public func shards(of filters: [Filter]) -> [ShardID] {
    guard filters.count != 1 else { return shards(of: filters[0]) }
    var found = Set<ShardID>()
    for filter in filters where found.count < count { found.formUnion(shards(of: filter)) }
    return found.sorted()
  }

  /// Whether `shards(of: filter)` contains the shard.
  public func overlaps(_ filter: Filter, _ shard: ShardID) -> Bool {
    guard filter.hasWildcard, count > 1 else { return self.shard(of: filter.bytes) == shard }
    var evaluator = FilterEvaluator(filter)
    var current = shard.index
    var cameFrom = 0
    while true {
      var child = branches[current].firstChild
      while child != cameFrom {
        if evaluator.passes(branches[child], tests) == true { return false }
        child = branches[child].nextSibling
      }
      guard current != 0 else { return true }
      guard evaluator.passes(branches[current], tests) != false else { return false }
      cameFrom = current
      current = splits[current - 1].parent.index
    }
  }

  /// The filters that can match in `shard`. The shard's feed holds no others, so only these may be requested from it.
  public func filters(_ filters: [Filter], in shard: ShardID) -> [Filter] { filters.filter { overlaps($0, shard) } }

  /// Evaluates the tests of splits for a wildcard filter, that is, for all topics that the filter matches at once.
  private struct FilterEvaluator {
    private let filter: Filter
    /// The hash of the key that all matching topics share, or nil if their keys can differ.
    private var hash: UInt64?
    private var hashedFor = -1

    init(_ filter: Filter) { self.filter = filter }

    /// True if all topics pass, false if none does, and nil if some may.
    mutating func passes(_ branch: Branch, _ tests: [Test]) -> Bool? {
      if branch.test != hashedFor {
        guard !filter.bytes.withUnsafeBytes(Topic.isSystem) else { return false }
        switch tests[branch.test] {
        case .filter(let other): return other.covers(filter) ? true : other.overlaps(filter) ? nil : false
        case .hash(let prefixes): hash = hashOfKey(prefixes)
        }
        hashedFor = branch.test
      }
      return hash.map { $0 & branch.bit != 0 }
    }

    private func hashOfKey(_ prefixes: [Filter]) -> UInt64? {
      filter.bytes.withUnsafeBytes { text in
        // All matching topics begin with the levels before the first wildcard.
        let fixed = text.prefix { $0 != UInt8(ascii: "+") && $0 != UInt8(ascii: "#") }
        guard !fixed.isEmpty else { return nil }
        return sharedKey(of: text.slice(0..<fixed.count - 1), prefixes).map { StableHash.of($0) }
      }
    }
  }

  /// The key of all topics that begin with these levels, or nil if further levels can change it.
  @inline(__always)
  private static func sharedKey(of levels: UnsafeRawBufferPointer, _ prefixes: [Filter]) -> UnsafeRawBufferPointer? {
    if levels.first == UInt8(ascii: "@") {
      return levels.slice(0..<(levels.bytes.firstIndex(of: UInt8(ascii: "/")) ?? levels.count))
    }
    let lengths = prefixes.lazy.compactMap { FilterCover.length(of: $0.bytes.bytes, in: levels.bytes) }
    return lengths.min().map { levels.slice(0..<$0) }
  }

  // MARK: Ancestry

  public var all: [ShardID] { (0..<count).map { ShardID($0) } }

  /// The split that has created the shard; nil for shard 0.
  public func origin(of shard: ShardID) -> Split? { shard.index == 0 ? nil : splits[shard.index - 1] }

  /// The last offset that the shard has from its parent; 0 if it has existed from the start.
  public func inherited(by shard: ShardID) -> Offset { shard.index == 0 ? .zero : splits[shard.index - 1].offset }

  public func slot(of shard: ShardID) -> Int { shard.index == 0 ? 0 : splits[shard.index - 1].slot }

  /// The shards that were split from this one, oldest first.
  public func children(of shard: ShardID) -> [ShardID] {
    sequence(first: branches[shard.index].firstChild) { self.branches[$0].nextSibling }.prefix { $0 != 0 }
      .map { ShardID($0) }
  }

  /// The shard, its parent, and so on to shard 0.
  public func ancestry(of shard: ShardID) -> [ShardID] { Array(sequence(first: shard) { self.origin(of: $0)?.parent }) }

  /// The position that clients see for an offset in this shard. It names the shard that has appended the entry.
  public func position(_ shard: ShardID, _ offset: Offset) -> Position {
    var author = shard
    while inherited(by: author) >= max(offset, Offset(1)) { author = splits[author.index - 1].parent }
    return Position(author, offset)
  }

  /// Whether every topic of the shard matches the filter.
  public func isWithin(_ filter: Filter, _ shard: ShardID) -> Bool {
    ancestry(of: shard).contains {
      if case .filter(let passed) = origin(of: $0)?.test { filter.covers(passed) } else { false }
    }
  }
}

extension Filter {
  /// Whether this filter matches every topic that `other` matches.
  public func covers(_ other: Filter) -> Bool {
    FilterCover.covers(bytes.bytes, other.bytes.bytes)
  }

  /// Whether some topic matches both.
  public func overlaps(_ other: Filter) -> Bool {
    FilterCover.overlap(bytes.bytes, other.bytes.bytes)
  }
}

extension ShardMap: Hashable {
  public static func == (a: ShardMap, b: ShardMap) -> Bool {
    a === b || (a.isComplete == b.isComplete && a.splits == b.splits)
  }
  public func hash(into hasher: inout Hasher) { hasher.combine(count) }
}

extension ShardMap.Test: Coded {
  public static let blanks = [Self.filter(.blank), .hash(together: [])]
  public static let canGrow = false

  public func coded(by c: Coder) -> Self {
    switch self {
    case .filter(let filter): c.kind(0, .filter(c.value(filter)))
    case .hash(let prefixes): c.kind(1, .hash(together: c.list(prefixes, atMost: ShardMap.maximumPrefixes)))
    }
  }
}

/// Many splits use the same test, so the encoding lists each test once, and splits refer to it by index.
extension ShardMap: Coded {
  public static let blanks = [ShardMap(1)]
  /// A node that ignored a part of the map would send topics to the wrong shard.
  public static let canGrow = false

  public func coded(by c: Coder) -> ShardMap {
    let tests = c.list(tests, atMost: Self.maximumFilters + 1)
    let splits = c.list(splits, atMost: Self.maximumCount - 1, blank: Split(ShardID(0), by: .blank)) { split in
      let index = Int(c.number(UInt8(tests.firstIndex(of: split.test) ?? 0)))
      c.require(index < tests.count, .outOfBounds)
      return Split(
        ShardID(c.number(split.parent.value)), by: index < tests.count ? tests[index] : .blank,
        at: c.value(split.offset), slot: Int(c.number(UInt16(split.slot))))
    }
    do throws(TopicError) {
      let map = try ShardMap(splits: splits, isComplete: c.flag(isComplete))
      c.require(map.tests == tests, .invalid("the tests are not those of the splits"))
      return map
    } catch {
      c.require(false, .invalid("\(error)"))
      return self
    }
  }
}

/// One of the two shards that result from a split. Both start with a copy of the same state, and use this type to
/// decide which topics and names to keep.
public struct ShardHalf: Sendable {
  public let shard: ShardID
  /// A map that includes the split.
  public let map: ShardMap

  public init(_ shard: ShardID, in map: ShardMap) {
    self.shard = shard
    self.map = map
  }

  public func has(topic: UnsafeRawBufferPointer) -> Bool { map.shard(of: topic) == shard }
  public func has(topic: Bytes) -> Bool { map.shard(of: topic) == shard }
  public func has(name: Bytes) -> Bool { map.shard(storing: name) == shard }
  public func overlaps(_ filter: Filter) -> Bool { map.overlaps(filter, shard) }
}
