public import Core
internal import ShardAPI

/// Which shards the filters of one client can match in.
///
/// It counts the filters of each shard, to know when the last one has gone. A split would have to count those of all
/// clients in one turn. So it only looks for a first filter in each half, and a client counts again when it removes one.
public struct ShardCounts {
  private var counts: [Int]
  /// If not, a count only says whether there is a filter.
  private var isExact = true

  public init(_ map: ShardMap) { counts = [Int](repeating: 0, count: map.count) }

  public func contains(_ shard: ShardID) -> Bool { counts[shard.index] > 0 }

  public var shards: [ShardID] { counts.indices.filter { counts[$0] > 0 }.map { ShardID($0) } }

  public mutating func add(_ filter: Filter, in map: ShardMap) {
    for shard in map.shards(of: filter) { counts[shard.index] += 1 }
  }

  public mutating func remove(_ filters: some Sequence<Filter>, in map: ShardMap, leaving rest: some Sequence<Filter>) {
    if isExact {
      for filter in filters { for shard in map.shards(of: filter) { counts[shard.index] -= 1 } }
    } else {
      self = ShardCounts(map)
      for filter in rest { add(filter, in: map) }
    }
  }

  /// Continues with a newer map. It looks at all filters only if a half has none of them.
  public mutating func split(_ filters: some Sequence<Filter>, in map: ShardMap) {
    let known = counts.count
    var unsure = shards.filter { map.epoch(of: $0) >= known }.flatMap { map.successors(of: $0, since: known) }
    counts += [Int](repeating: 0, count: map.count - known)
    guard !unsure.isEmpty else { return }
    isExact = false
    for shard in unsure { counts[shard.index] = 0 }
    for filter in filters {
      while let index = unsure.firstIndex(where: { map.overlaps(filter, $0) }) {
        counts[unsure.remove(at: index).index] = 1
      }
      if unsure.isEmpty { return }
    }
  }
}
