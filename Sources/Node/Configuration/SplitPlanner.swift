package import Core

/// Turns what an operator asks for into the splits that follow those of a map. What is done already needs no split.
package struct SplitPlanner {
  /// What the splits so far have left to a shard.
  private struct Share {
    var halvings = 0
    /// Those of the last halving.
    var prefixes: [Filter] = []
    /// All topics of the shard match each of them.
    var filters: [Filter] = []
  }

  private var splits: [ShardMap.Split] = []
  private var shares = [Share()]
  private var freeSlot = 1

  package init(after map: ShardMap) { for split in map.splits { add(split) } }

  package func map() throws(TopicError) -> ShardMap { try ShardMap(splits: splits) }

  /// The leading levels that stay together when the shard is halved, unless the operator names others.
  package func prefixes(of shard: ShardID) -> [Filter] { shares[shard.index].prefixes }

  /// Halves the shards with the most keys, until the cluster has `count` shards. With `only`, these are that shard and
  /// its new parts.
  package mutating func halve(_ only: ShardID? = nil, until count: Int, together: [Filter]?) throws(TopicError) {
    guard count <= ShardMap.maximumCount else {
      throw TopicError("a cluster can have at most \(ShardMap.maximumCount) shards")
    }
    if let only, only.index >= shares.count { throw TopicError("there is no shard \(only)") }
    let wanted = together.map { Set($0).sorted { $0.bytes.precedes($1.bytes) } }
    guard count >= shares.count else {
      throw TopicError("the cluster has \(shares.count) shards already, and only a restore can merge them")
    }
    // The same request again has nothing to do, but other levels would be forgotten.
    if count == shares.count, let wanted, splits.last?.test ?? .hash(together: []) != .hash(together: wanted) {
      throw TopicError(
        "the cluster has \(count) shards already, and the prefixes that stay together can change only in a split")
    }
    var candidates: [Int] = []
    for index in shares.indices where only?.index ?? index == index {
      let halves = try ShardMap(2, together: wanted ?? shares[index].prefixes)
      if shares[index].filters.allSatisfy({ halves.shards(of: $0).count == 2 }) { candidates.append(index) }
    }
    while shares.count < count {
      guard let largest = candidates.min(by: { shares[$0].halvings < shares[$1].halvings }) else {
        throw TopicError("all topics of this shard must stay together, so it cannot be split")
      }
      candidates.append(shares.count)
      add(ShardMap.Split(ShardID(largest), by: .hash(together: wanted ?? shares[largest].prefixes), slot: freeSlot))
    }
  }

  /// Moves these topics out of each shard in which they can be beside others.
  package mutating func separate(_ filter: Filter) throws(TopicError) {
    for shard in try map().shards(mixing: filter) { add(ShardMap.Split(shard, by: .filter(filter), slot: freeSlot)) }
  }

  private mutating func add(_ split: ShardMap.Split) {
    var share = shares[split.parent.index]
    switch split.test {
    case .filter(let filter): share.filters.append(filter)
    case .hash(let prefixes):
      share.halvings += 1
      share.prefixes = prefixes
      shares[split.parent.index] = share
    }
    splits.append(split)
    shares.append(share)
    freeSlot = max(freeSlot, split.slot + 1)
  }
}

extension ShardMap {
  /// The shards that can have both topics that match the filter, and others.
  fileprivate func shards(mixing filter: Filter) -> [ShardID] {
    shards(of: filter).filter { !isWithin(filter, $0) }
  }
}

extension ClusterSettings {
  /// The map after all planned splits. Settings that were lost and given again do not know those that were made.
  package func finalMap(after map: ShardMap) -> ShardMap { plannedMap.count > map.count ? plannedMap : map }

  /// Plans the splits that `extend` adds, if any.
  package mutating func planSplits(after map: ShardMap, _ extend: (inout SplitPlanner) throws(TopicError) -> Void)
    throws(TopicError)
  {
    let before = finalMap(after: map)
    var planner = SplitPlanner(after: before)
    try extend(&planner)
    let after = try planner.map()
    guard after.count > before.count else { return }
    plannedMap = after
    if before.count == map.count { allowedShards = map.count + 1 }
  }

  /// Takes back the splits that may not begin yet.
  package mutating func cancelSplits(after map: ShardMap) throws(TopicError) {
    let kept = max(map.count, allowedShards)
    if plannedMap.count > kept { plannedMap = try ShardMap(splits: Array(plannedMap.splits.prefix(kept - 1))) }
  }
}
