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
  }

  private struct Shard {
    /// The number of filters that can match in it.
    var count = 0
    /// The offset after which its feed has pushed everything that they match. It is valid until the feed is opened
    /// again.
    var coverage: (offset: Offset, reopenings: Int)?
  }

  private var shardMap: ShardMap
  private var entries: [Entry?] = []
  private var vacant: [UInt32] = []
  private var byName: [CompactBytes: UInt32] = [:]
  private var trie = FilterTrie()
  private var matched: [UInt32] = []
  private var shards: [Shard]
  /// The distinct filters of each shard. Only a client that is behind the feeds needs them. A change removes them.
  private var lists: [[Filter]]?

  init(_ shardMap: ShardMap) {
    self.shardMap = shardMap
    shards = [Shard](repeating: Shard(), count: shardMap.count)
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

  /// O(subscriptions).
  var filters: [Filter] { entries.lazy.compactMap(\.self).flatMap(\.filters) }

  /// O(subscriptions) after a change.
  func filters(in shard: ShardID) -> [Filter] {
    if let lists { return lists[shard.index] }
    var made = [[Filter]](repeating: [], count: shards.count)
    for filter in filters.distinct { for shard in shardMap.shards(of: filter) { made[shard.index].append(filter) } }
    lists = made
    return made[shard.index]
  }

  func hasFilters(in shard: ShardID) -> Bool { shards[shard.index].count > 0 }

  func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
    matched.clear()
    trie.match(topic, into: &matched)
    return !matched.isEmpty
  }

  /// Whether a subscription matches the record, and has started before it.
  func includes(_ record: RecordView, _ shard: ShardID) -> Bool {
    matches(record.topic)
      && matched.contains {
        entries[Int($0)]?.starts.contains { $0.shard == shard && $0.offset >= record.offset } == false
      }
  }

  /// `FeedClient.coverage` for the filters of a shard.
  func coverage(in shard: ShardID, _ feeds: FeedClients) -> Offset? {
    let reopenings = feeds[shard].reopenings
    if let known = shards[shard.index].coverage, known.reopenings == reopenings {
      return max(known.offset, feeds[shard].cache.floor)
    }
    guard let offset = feeds[shard].coverage(of: filters(in: shard)) else { return nil }
    shards[shard.index].coverage = (offset, reopenings)
    return offset
  }

  // MARK: Changing

  /// Continues with a newer map. O(subscriptions).
  func use(_ map: ShardMap) {
    let known = exchange(&shardMap, with: map).count
    shards = [Shard](repeating: Shard(), count: map.count)
    lists = nil
    for number in entries.indices {
      guard let entry = entries[number] else { continue }
      entries[number]?.starts = CompactList(entry.starts.flatMap { map.successors(of: $0, since: known) })
      for filter in entry.filters { count(filter, 1) }
    }
  }

  /// Adds the subscription of a cursor, or its filters one by one.
  func insert(_ cursor: LogReader.SubscriptionCursor, keepingName: Bool, _ feeds: FeedClients) {
    for part in cursor.shardCursors {
      let before = hasFilters(in: part.shard) ? coverage(in: part.shard, feeds) : Offset.zero
      let added = feeds[part.shard].coverage(of: part.filters)
      shards[part.shard.index].coverage = before.flatMap { before in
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
        starts: CompactList(starts)))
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
      count(filter, 1)
    }
  }

  private func remove(at number: UInt32) -> Entry? {
    guard let entry = entries[Int(number)].take() else { return nil }
    vacant.append(number)
    if let name = entry.name { byName[name] = nil }
    for filter in entry.filters {
      trie.remove(filter, number)
      count(filter, -1)
    }
    return entry
  }

  private func count(_ filter: Filter, _ change: Int) {
    lists = nil
    for shard in shardMap.shards(of: filter) { shards[shard.index].count += change }
  }
}

extension Array where Element: Hashable {
  /// Without repetitions, in the same order.
  public var distinct: [Element] {
    var seen = Set<Element>(minimumCapacity: count)
    return filter { seen.insert($0).inserted }
  }
}
