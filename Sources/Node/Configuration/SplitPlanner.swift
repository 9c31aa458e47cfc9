package import Core

/// Turns an operator's request into the splits to add to a shard map. A request that is already fulfilled adds none.
package struct SplitPlanner {
  /// The part of all topics that a shard has after the splits so far.
  private struct Share {
    var halvings = 0
    /// The prefixes of the shard's last split by hash.
    var prefixes: [Filter] = []
    /// Filters that every topic of the shard matches.
    var filters: [Filter] = []
  }

  private var splits: [ShardMap.Split] = []
  private var shares = [Share()]
  private var freeSlot = 1

  package init(after map: ShardMap) { for split in map.splits { add(split) } }

  package func map() throws(TopicError) -> ShardMap { try ShardMap(splits: splits) }

  /// The leading levels that stay together when the shard is halved, unless the operator names others.
  package func prefixes(of shard: ShardID) -> [Filter] { shares[shard.index].prefixes }

  /// Halves the shards with the largest hash ranges until the cluster has `count` shards. With `only`, just that shard
  /// and its new children are halved.
  package mutating func halve(_ only: ShardID? = nil, until count: Int, together: [Filter]?) throws(TopicError) {
    guard count <= ShardMap.maximumCount else {
      throw TopicError("a cluster can have at most \(ShardMap.maximumCount) shards")
    }
    if let only, only.index >= shares.count { throw TopicError("there is no shard \(only)") }
    let wanted = together.map { Set($0).sorted { $0.bytes.precedes($1.bytes) } }
    guard count >= shares.count else {
      throw TopicError("the cluster has \(shares.count) shards already, and only a restore can merge them")
    }
    // Repeating a request is fine. But different prefixes would be silently ignored, because no split is left to use
    // them.
    if count == shares.count, let wanted, (splits.last?.test ?? .hash(together: [])) != .hash(together: wanted) {
      throw TopicError(
        "the cluster has \(count) shards already, and the prefixes that stay together can change only in a split")
    }
    var candidates: [Int] = []
    for index in shares.indices where (only?.index ?? index) == index {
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

  /// Gives the matching topics shards of their own, by splitting each shard in which they can be mixed with other
  /// topics.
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
  /// The shard map after all planned splits. `map` wins if it is further along, because settings that were lost and
  /// entered again do not include the splits already made.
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

  /// Cancels the planned splits that have not been allowed to start yet.
  package mutating func cancelSplits(after map: ShardMap) throws(TopicError) {
    let kept = max(map.count, allowedShards)
    if plannedMap.count > kept { plannedMap = try ShardMap(splits: Array(plannedMap.splits.prefix(kept - 1))) }
  }
}
