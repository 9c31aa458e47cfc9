public import Core

/// What the index by topic stores instead of a name: a hash of each level. The keys under a prefix are adjacent.
struct TopicKey: Comparable {
  /// The last one stands for all further levels.
  static var levelCount: Int { 8 }
  /// No topic has this key. Its rows list all entries, in runs.
  static var runs: TopicKey { TopicKey() }

  private var high: UInt128 = 0
  private var low: UInt128 = 0

  /// Zero if the topic has fewer levels.
  subscript(level: Int) -> UInt32 { UInt32(truncatingIfNeeded: (level < 4 ? high : low) &>> Self.shift(level)) }

  var usedLevels: Int { Self.levelCount - (low == 0 ? 128 + high.trailingZeroBitCount : low.trailingZeroBitCount) / 32 }

  /// The level must be zero so far.
  mutating func set(_ level: Int, to hash: UInt32) {
    let bits = UInt128(hash) &<< Self.shift(level)
    if level < 4 { high |= bits } else { low |= bits }
  }

  private static func shift(_ level: Int) -> UInt128 { UInt128(truncatingIfNeeded: 96 - 32 * (level & 3)) }

  static func < (a: TopicKey, b: TopicKey) -> Bool { a.high == b.high ? a.low < b.low : a.high < b.high }
}

/// Computes the keys of one index.
public struct TopicHasher: Hashable, Sendable {
  let seed: UInt64
  let mask: UInt32

  /// Tests use a `mask` with few bits, so that names collide.
  public init(seed: UInt64, mask: UInt32 = .max) {
    self.seed = seed
    self.mask = mask
  }

  func key(of topic: UnsafeRawBufferPointer) -> TopicKey {
    var key = TopicKey()
    var start = 0
    for level in 0..<TopicKey.levelCount where start <= topic.count {
      let end = level == TopicKey.levelCount - 1 ? topic.count : Self.endOfLevel(in: topic, from: start)
      key.set(level, to: hash(topic[start..<end]))
      start = end + 1
    }
    return key
  }

  /// The keys of all topics that the filter can match: those that begin with its levels before the first wildcard.
  private func keys(under filter: UnsafeRawBufferPointer) -> ClosedRange<TopicKey> {
    var first = TopicKey()
    var start = 0
    var level = 0
    while level < TopicKey.levelCount - 1, start <= filter.count, !Self.isWildcard(in: filter, at: start) {
      let end = Self.endOfLevel(in: filter, from: start)
      first.set(level, to: hash(filter[start..<end]))
      start = end + 1
      level += 1
    }
    var last = first
    for free in level..<TopicKey.levelCount { last.set(free, to: .max) }
    return first...last
  }

  func keys(of filters: [Filter]) -> KeyRanges {
    KeyRanges(
      filters.map { filter in
        filter.bytes.withUnsafeBytes { name in
          guard !filter.hasWildcard else { return keys(under: name) }
          let key = key(of: name)
          return key...key
        }
      })
  }

  /// The index lists commands as if they were the records of this topic, on which nobody can publish.
  public static let commands = Filter(Topic(trusting: Bytes("$commands")))

  /// Whether an index can exclude any topic for these filters.
  public static func canNarrow(_ filters: [Filter]) -> Bool {
    !filters.isEmpty && !filters.contains { $0.hasWildcard && $0.bytes.withUnsafeBytes { isWildcard(in: $0, at: 0) } }
  }

  private func hash(_ level: Slice<UnsafeRawBufferPointer>) -> UInt32 {
    max(1, UInt32(truncatingIfNeeded: StableHash.of(UnsafeRawBufferPointer(rebasing: level), seed: seed)) & mask)
  }

  private static func endOfLevel(in name: UnsafeRawBufferPointer, from start: Int) -> Int {
    var end = start
    while end < name.count, name[end] != UInt8(ascii: "/") { end += 1 }
    return end
  }

  private static func isWildcard(in filter: UnsafeRawBufferPointer, at start: Int) -> Bool {
    start < filter.count && (filter[start] == UInt8(ascii: "+") || filter[start] == UInt8(ascii: "#"))
  }
}

/// The keys that a read wants.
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
