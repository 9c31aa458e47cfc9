internal import Core

/// The keys of the topics that one filter can match. `devices/+/alarm` fixes the first and the third level to their
/// hashes, and all further levels to zero.
struct KeyPattern {
  /// All ones in each level that is fixed, and the values of these levels.
  private(set) var mask = TopicKey()
  private(set) var values = TopicKey()
  /// `+` matches any level, but not a missing one.
  var leastLevels = 0

  mutating func require(_ value: UInt32, at level: Int) {
    mask.set(level, to: .max)
    values.set(level, to: value)
  }

  /// The number of levels before the first wildcard.
  private var prefixLength: Int { (0..<TopicKey.levelCount).first { mask[$0] == 0 } ?? TopicKey.levelCount }

  /// Whether the filter wants every key of its `range`, as `chat/7` and `chat/#` do.
  var wantsWholeRange: Bool { mask.usedLevels == prefixLength && leastLevels <= prefixLength }

  /// The keys that begin with the levels before the first wildcard. They lie together in the index.
  var range: ClosedRange<TopicKey> {
    let length = prefixLength
    var (first, last) = (TopicKey(), TopicKey())
    for level in 0..<TopicKey.levelCount {
      // No hash is zero, so beginning at 1 leaves out only `TopicKey.runs`.
      first.set(level, to: level < length ? values[level] : level == 0 ? 1 : 0)
      last.set(level, to: level < length ? values[level] : .max)
    }
    return first...last
  }
}

/// The keys that a read wants. `ranges` says which nodes of the index to read, and `contains` which of their rows.
struct WantedKeys {
  /// Patterns that have their wildcards in the same levels, so that one lookup serves them all.
  private struct Shape {
    let mask: TopicKey
    let leastLevels: Int
    /// Sorted.
    var values: [TopicKey]

    func matches(_ key: TopicKey) -> Bool {
      let masked = key.masked(by: mask)
      let index = values.lowerBound { $0 < masked }
      return index < values.count && values[index] == masked && key.usedLevels >= leastLevels
    }
  }

  /// Each shape costs a lookup for each row. A filter of a further shape wants its whole range instead.
  private static var mostShapes: Int { 8 }

  let ranges: KeyRanges
  private let wholeRanges: KeyRanges
  private var shapes: [Shape] = []

  init(only key: TopicKey) {
    ranges = KeyRanges([key...key])
    wholeRanges = ranges
  }

  init(_ filters: [Filter], _ hasher: TopicHasher) {
    var (all, whole) = ([ClosedRange<TopicKey>](), [ClosedRange<TopicKey>]())
    var shapes: [Shape] = []
    for filter in filters {
      let pattern = filter.bytes.withUnsafeBytes(hasher.pattern)
      let range = pattern.range
      all.append(range)
      let known = shapes.firstIndex { $0.mask == pattern.mask && $0.leastLevels == pattern.leastLevels }
      if pattern.wantsWholeRange || (known == nil && shapes.count == Self.mostShapes) {
        whole.append(range)
      } else if let known {
        shapes[known].values.append(pattern.values)
      } else {
        shapes.append(Shape(mask: pattern.mask, leastLevels: pattern.leastLevels, values: [pattern.values]))
      }
    }
    for index in shapes.indices { shapes[index].values.sort() }
    ranges = KeyRanges(all)
    wholeRanges = shapes.isEmpty ? ranges : KeyRanges(whole)
    self.shapes = shapes
  }

  func contains(_ key: TopicKey) -> Bool {
    if let range = wholeRanges.range(from: key), range.lowerBound <= key { return true }
    return shapes.contains { $0.matches(key) }
  }
}

struct KeyRanges {
  /// Sorted, and without overlaps.
  private var ranges: [ClosedRange<TopicKey>] = []

  init(_ all: [ClosedRange<TopicKey>]) {
    for range in all.sorted(by: { $0.lowerBound < $1.lowerBound }) {
      if let last = ranges.last, range.lowerBound <= last.upperBound {
        ranges[ranges.count - 1] = last.lowerBound...max(last.upperBound, range.upperBound)
      } else {
        ranges.append(range)
      }
    }
  }

  /// The first range that has this key or a later one.
  func range(from key: TopicKey) -> ClosedRange<TopicKey>? {
    let index = ranges.lowerBound { $0.upperBound < key }
    return index < ranges.count ? ranges[index] : nil
  }
}
