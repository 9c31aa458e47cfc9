internal import Core

/// The offsets of the `GapMark`s in the log. Retention does not remove them, because a cursor can be older than the log.
struct GapMarks {
  struct Entry {
    let offset: Offset
    /// See `DeletedTopics`.
    let disguisedFilter: Filter
  }

  /// Beyond this number, the oldest one counts for all topics.
  static let maximumCount = 256

  /// Sorted by offset.
  private(set) var entries: [Entry] = []
  /// The newest mark that is not among the entries. It counts for all topics, also those of the system. A restore puts
  /// its mark here.
  var forgottenUpTo = Offset.zero

  var newest: Offset { entries.last?.offset ?? forgottenUpTo }

  /// Where the cluster was restored, or 0. The list never shrinks, so no mark has been forgotten while it has room.
  var restore: Offset { entries.count < Self.maximumCount ? forgottenUpTo : .zero }

  mutating func add(_ entry: Entry) {
    entries.removeAll { $0.disguisedFilter == entry.disguisedFilter }
    entries.append(entry)
    if entries.count > Self.maximumCount { forgottenUpTo = entries.removeFirst().offset }
  }

  /// For each filter, its newest mark after `start`, or 0. No entry concerns system topics.
  func newest(for filters: [Filter], after start: Offset) -> [Offset] {
    var found = [Offset](repeating: forgottenUpTo > start ? forgottenUpTo : .zero, count: filters.count)
    guard newest > start else { return found }
    let concerned = filters.indices.filter { !filters[$0].bytes.withUnsafeBytes(Topic.isSystem) }
    let disguised = filters.map { DeletedTopics.disguise($0) }
    var trie = FilterTrie()
    for index in concerned { trie.insert(disguised[index], UInt32(index)) }
    for entry in entries where entry.offset > start {
      var matched: [UInt32] = []
      if entry.disguisedFilter.hasWildcard {
        matched = concerned.filter { disguised[$0].overlaps(entry.disguisedFilter) }.map { UInt32($0) }
      } else {
        entry.disguisedFilter.bytes.withUnsafeBytes { trie.match($0, into: &matched) }
      }
      for index in matched { found[Int(index)] = entry.offset }
    }
    return found
  }
}

extension GapMarks: StateTable {
  var memory: Int { 128 * entries.count }
}
