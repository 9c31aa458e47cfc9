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

  /// Keeps the levels that are all ones in the mask.
  func masked(by mask: TopicKey) -> TopicKey {
    var key = self
    key.high &= mask.high
    key.low &= mask.low
    return key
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

  /// What the key of a topic must look like for the filter to match it.
  func pattern(of filter: UnsafeRawBufferPointer) -> KeyPattern {
    var pattern = KeyPattern()
    var start = 0
    for level in 0..<TopicKey.levelCount {
      guard start <= filter.count else {
        pattern.require(0, at: level)
        continue
      }
      if start < filter.count, filter[start] == UInt8(ascii: "#") { break }
      pattern.leastLevels = level + 1
      let end = level == TopicKey.levelCount - 1 ? filter.count : Self.endOfLevel(in: filter, from: start)
      let text = filter[start..<end]
      if !text.contains(where: { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }) {
        pattern.require(hash(text), at: level)
      }
      start = end + 1
    }
    return pattern
  }

  /// The index lists commands as if they were the records of this topic, on which nobody can publish.
  public static let commands = Filter(Topic(trusting: Bytes("$commands")))

  /// Whether an index can exclude any topic for these filters.
  public static func canNarrow(_ filters: [Filter]) -> Bool {
    !filters.isEmpty && !filters.contains { filter in filter.bytes.withUnsafeBytes(matchesAnyTopic) }
  }

  private static func matchesAnyTopic(_ filter: UnsafeRawBufferPointer) -> Bool {
    filter.elementsEqual("#".utf8) || filter.elementsEqual("+/#".utf8)
  }

  private func hash(_ level: Slice<UnsafeRawBufferPointer>) -> UInt32 {
    max(1, UInt32(truncatingIfNeeded: StableHash.of(UnsafeRawBufferPointer(rebasing: level), seed: seed)) & mask)
  }

  private static func endOfLevel(in name: UnsafeRawBufferPointer, from start: Int) -> Int {
    var end = start
    while end < name.count, name[end] != UInt8(ascii: "/") { end += 1 }
    return end
  }
}
