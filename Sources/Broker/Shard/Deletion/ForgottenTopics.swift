internal import Core

/// Remembers the last offset of topics that the shard has dropped because all their messages are gone.
///
/// Without this table, dropping any topic would cause a gap notice for every reader under the same retention rule:
/// nothing would prove that a reader's quiet inbox was not the dropped topic. A topic name can be personal data, so the
/// table stores only hashes: one of the topic, and one of each of its first prefixes, for wildcard filters.
///
/// Every answer is an upper bound. A collision or a full table can cause a needless gap notice, but never hides one. No
/// command depends on the table, so replicas stay consistent even if their tables differ.
struct ForgottenTopics {
  struct Entry {
    let hash: UInt64
    var last: Offset
  }

  enum Hashing {
    /// The same on all nodes, for a table that snapshots contain.
    case stable
    /// With this process's secret key, for a table that stays in memory.
    case keyed
  }

  static let bucketCount = 512
  /// The table then takes 2 MiB.
  static let largestBucket = 256
  /// A longer prefix counts as its first levels.
  private static let longestPrefix = 4

  /// Empty until the first topic is forgotten.
  private(set) var buckets: [[Entry]] = []
  /// Topics that are not in the table can have had messages up to here.
  var unknownUpTo = Offset.zero
  private let hashing: Hashing

  init(hashing: Hashing = .stable) { self.hashing = hashing }

  mutating func add(_ topic: UnsafeRawBufferPointer, endingAt last: Offset) {
    add(Entry(hash: hash(ofTopic: topic), last: last))
    for prefix in Self.prefixes(of: topic) { add(Entry(hash: hash(ofPrefix: prefix), last: last)) }
  }

  mutating func add(_ entry: Entry) {
    if buckets.isEmpty { buckets = Array(repeating: [], count: Self.bucketCount) }
    let number = Self.bucket(of: entry.hash)
    var oldest = 0
    for index in buckets[number].indices {
      let other = buckets[number][index]
      if other.hash == entry.hash { return buckets[number][index].last = max(other.last, entry.last) }
      if other.last < buckets[number][oldest].last { oldest = index }
    }
    guard buckets[number].count == Self.largestBucket else { return buckets[number].append(entry) }
    unknownUpTo = max(unknownUpTo, buckets[number][oldest].last)
    buckets[number][oldest] = entry
  }

  /// No forgotten topic that matches the filter has had a message after the result.
  func lastMessage(matching filter: Filter) -> Offset {
    filter.bytes.withUnsafeBytes { text in
      guard let wildcard = text.firstIndex(where: { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }) else {
        return last(for: hash(ofTopic: text))
      }
      let literal = text.slice(0..<wildcard)
      let below = last(for: hash(ofPrefix: Self.prefixes(of: literal).last ?? literal))
      guard wildcard > 0, text.bytes.byte(at: wildcard) == UInt8(ascii: "#") else { return below }
      // `a/#` also matches `a`.
      return max(below, last(for: hash(ofTopic: text.slice(0..<wildcard - 1))))
    }
  }

  private func last(for hash: UInt64) -> Offset {
    let entry = buckets.isEmpty ? nil : buckets[Self.bucket(of: hash)].first { $0.hash == hash }
    // The entry may have been evicted, and then added again for a topic that ended earlier.
    return max(unknownUpTo, entry?.last ?? .zero)
  }

  /// For `a/b/c`, these are the empty prefix, `a/` and `a/b/`.
  private static func prefixes(of name: UnsafeRawBufferPointer) -> [UnsafeRawBufferPointer] {
    let ends = name.indices.lazy.filter { name[$0] == UInt8(ascii: "/") }.prefix(longestPrefix)
    return [name.slice(0..<0)] + ends.map { name.slice(0..<$0 + 1) }
  }

  // Snapshots contain the stable hashes, so those must never change.
  private func hash(ofTopic name: UnsafeRawBufferPointer) -> UInt64 {
    hashing == .stable ? StableHash.of(name, seed: 1) : KeyedHash.of(name, scope: 1)
  }

  private func hash(ofPrefix prefix: UnsafeRawBufferPointer) -> UInt64 {
    hashing == .stable ? StableHash.of(prefix, seed: 2) : KeyedHash.of(prefix, scope: 2)
  }

  private static func bucket(of hash: UInt64) -> Int { Int(hash % UInt64(bucketCount)) }
}

extension ForgottenTopics: StateTable {
  var memory: Int { buckets.reduce(0) { $0 + MemoryLayout<Entry>.stride * $1.count } }
}
