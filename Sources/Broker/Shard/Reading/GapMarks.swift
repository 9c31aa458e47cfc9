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

  /// All topics below a system topic share one entry, such as `$tidings/presence/#`. With an entry for each room, clients
  /// could fill the list by joining rooms, and the subscribers of all other topics would get a gap.
  mutating func add(_ filter: Filter, at offset: Offset) {
    guard filter.bytes.withUnsafeBytes(Topic.isSystem) else {
      return add(Entry(offset: offset, disguisedFilter: DeletedTopics.disguise(filter)))
    }
    let levels = filter.description.split(separator: "/", omittingEmptySubsequences: false).prefix(2)
    let below = levels.prefix { $0 != "#" }.joined(separator: "/") + "/#"
    // Only a filter of the greatest length has no room for the wildcard.
    add(Entry(offset: offset, disguisedFilter: (try? Filter(below)) ?? filter))
  }

  mutating func add(_ entry: Entry) {
    entries.removeAll { $0.disguisedFilter == entry.disguisedFilter }
    entries.append(entry)
    if entries.count > Self.maximumCount { forgottenUpTo = entries.removeFirst().offset }
  }

  /// For each filter, its newest mark after `start`, or 0.
  func newest(for filters: [Filter], after start: Offset) -> [Offset] {
    var found = [Offset](repeating: forgottenUpTo > start ? forgottenUpTo : .zero, count: filters.count)
    guard newest > start else { return found }
    // A filter for system topics keeps its `$`, so that it can overlap only the entries for system topics.
    let disguised = filters.map { $0.bytes.withUnsafeBytes(Topic.isSystem) ? $0 : DeletedTopics.disguise($0) }
    var trie = FilterTrie()
    for index in filters.indices { trie.insert(disguised[index], UInt32(index)) }
    for entry in entries where entry.offset > start {
      var matched: [UInt32] = []
      if entry.disguisedFilter.hasWildcard {
        matched = filters.indices.filter { disguised[$0].overlaps(entry.disguisedFilter) }.map { UInt32($0) }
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
