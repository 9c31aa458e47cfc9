public import Core
internal import ShardAPI

/// Subscriptions of one client that are at the same offsets, and share one cursor. Adding one, removing one and
/// matching a topic cost the same however many there are.
public final class SubscriptionIndex {
  /// A subscription without a name is a single filter.
  private struct Entry {
    var name: CompactBytes?
    var filters: CompactList<Filter>
    /// `SubscriptionCursor.startOffsets`. Subscriptions without a name have only those of the common cursor.
    var starts = CompactList<Position>()
    /// The number of shards when the starts were noted.
    var shardCount = 0
  }

  private(set) var shardMap: ShardMap
  private var entries: [Entry?] = []
  private var vacant: [UInt32] = []
  private var byName: [CompactBytes: UInt32] = [:]
  private var trie = FilterTrie()
  private var matched: [UInt32] = []
  private var counts: ShardCounts
  /// For each shard, the offset after which its feed has pushed everything that the filters match. It is valid until the
  /// feed is opened again.
  private var coverages: [(offset: Offset, reopenings: Int)?]
  /// The distinct filters of each shard. Only a client that is behind the feeds needs them. A change removes them.
  private var lists: [[Filter]]?

  init(_ shardMap: ShardMap) {
    self.shardMap = shardMap
    counts = ShardCounts(shardMap)
    coverages = Array(repeating: nil, count: shardMap.count)
  }

  // MARK: Looking up

  public func contains(_ name: String) -> Bool { byName[CompactBytes(Bytes(name))] != nil }

  /// The subscriptions with names that have this filter.
  public func subscriptions(with filter: Filter) -> [(name: String, filters: [Filter])] {
    trie.values(of: filter).compactMap { number in
      entries[Int(number)].flatMap { entry in entry.name.map { ($0.bytes.text, Array(entry.filters)) } }
    }
  }

  /// The subscriptions with names that read a shard, each with all its shards. O(subscriptions).
  func subscriptions(in shard: ShardID) -> [(name: String, filters: [Filter], shards: [ShardID])] {
    entries.compactMap { entry in
      guard let entry, let name = entry.name else { return nil }
      let filters = Array(entry.filters)
      let own = shardMap.shards(of: filters)
      return own.contains(shard) ? (name.bytes.text, filters, own) : nil
    }
  }

  /// The subscriptions with names, and the filters of the others. O(subscriptions).
  var contents: (named: [(name: String, filters: [Filter], starts: [Position])], unnamed: [Filter]) {
    let all = entries.compactMap { $0 }
    let named = all.compactMap { entry in
      entry.name.map { ($0.bytes.text, Array(entry.filters), Array(starts(of: entry))) }
    }
    return (named, all.filter { $0.name == nil }.flatMap(\.filters))
  }

  /// O(subscriptions).
  var filters: [Filter] { Array(lazyFilters) }

  private var lazyFilters: some Sequence<Filter> { entries.lazy.flatMap { $0?.filters ?? CompactList<Filter>() } }

  /// O(subscriptions) after a change.
  func filters(in shard: ShardID) -> [Filter] {
    if let lists { return lists[shard.index] }
    var made = [[Filter]](repeating: [], count: shardMap.count)
    for filter in filters.distinct { for shard in shardMap.shards(of: filter) { made[shard.index].append(filter) } }
    lists = made
    return made[shard.index]
  }

  func hasFilters(in shard: ShardID) -> Bool { counts.contains(shard) }

  func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
    matched.clear()
    trie.match(topic, into: &matched)
    return !matched.isEmpty
  }

  /// Whether a subscription matches the record, and has started before it.
  func includes(_ record: RecordView, _ shard: ShardID) -> Bool {
    matches(record.topic)
      && matched.contains { number in
        guard let entry = entries[Int(number)] else { return false }
        return !starts(of: entry).contains { $0.shard == shard && $0.offset >= record.offset }
      }
  }

  private func starts(of entry: Entry) -> CompactList<Position> {
    guard entry.shardCount != shardMap.count else { return entry.starts }
    return CompactList(entry.starts.flatMap { shardMap.successors(of: $0, since: entry.shardCount) })
  }

  /// `FeedClient.coverage` for the filters of a shard.
  func coverage(in shard: ShardID, _ feeds: FeedClients) -> Offset? {
    let reopenings = feeds[shard].reopenings
    if let known = coverages[shard.index], known.reopenings == reopenings {
      return max(known.offset, feeds[shard].cache.floor)
    }
    guard let offset = feeds[shard].coverage(of: filters(in: shard)) else { return nil }
    coverages[shard.index] = (offset, reopenings)
    return offset
  }

  // MARK: Changing

  /// Continues with a newer map.
  func use(_ map: ShardMap) {
    shardMap = map
    coverages = Array(repeating: nil, count: map.count)
    lists = nil
    counts.split(lazyFilters, in: map)
  }

  /// Adds the subscription of a cursor, or its filters one by one.
  func insert(_ cursor: LogReader.SubscriptionCursor, keepingName: Bool, _ feeds: FeedClients) {
    for part in cursor.shardCursors {
      let before = hasFilters(in: part.shard) ? coverage(in: part.shard, feeds) : Offset.zero
      let added = feeds[part.shard].coverage(of: part.filters)
      coverages[part.shard.index] = before.flatMap { before in
        added.map { (max(before, $0), feeds[part.shard].reopenings) }
      }
    }
    guard keepingName else {
      for filter in cursor.filters where trie.values(of: filter).isEmpty {
        insert(Entry(filters: CompactList([filter])))
      }
      return
    }
    let starts = zip(cursor.shardCursors, cursor.startOffsets).map { Position($0.shard, $1) }
    insert(
      Entry(
        name: CompactBytes(Bytes(cursor.subscriptionID)), filters: CompactList(cursor.filters),
        starts: CompactList(starts), shardCount: shardMap.count))
  }

  /// Removes a subscription, and returns its filters.
  func remove(_ name: String) -> [Filter]? {
    byName[CompactBytes(Bytes(name))].flatMap(remove(at:)).map { Array($0.filters) }
  }

  /// Removes a filter from all subscriptions.
  func remove(_ filter: Filter) {
    for number in trie.values(of: filter).distinct {
      guard var entry = remove(at: number) else { continue }
      entry.filters = CompactList(entry.filters.filter { $0 != filter })
      if !entry.filters.isEmpty { insert(entry) }
    }
  }

  private func insert(_ entry: Entry) {
    let number = vacant.popLast() ?? UInt32(entries.count)
    if number == entries.count { entries.append(entry) } else { entries[Int(number)] = entry }
    if let name = entry.name { byName[name] = number }
    for filter in entry.filters {
      trie.insert(filter, number)
      counts.add(filter, in: shardMap)
    }
    lists = nil
  }

  private func remove(at number: UInt32) -> Entry? {
    guard let entry = entries[Int(number)].take() else { return nil }
    vacant.append(number)
    if let name = entry.name { byName[name] = nil }
    for filter in entry.filters { trie.remove(filter, number) }
    counts.remove(entry.filters, in: shardMap, leaving: lazyFilters)
    lists = nil
    return entry
  }
}

extension Array where Element: Hashable {
  /// Without repetitions, in the same order.
  public var distinct: [Element] {
    var seen = Set<Element>(minimumCapacity: count)
    return filter { seen.insert($0).inserted }
  }
}
