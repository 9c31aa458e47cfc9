internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// The filters of an audience that belongs to one client. Unlike those of a shared audience, they change one by one.
final class OwnFilters {
  /// Whether subscriptions have names. Several can then have the same filter, so each filter has a reference count.
  let countsRepetitions: Bool
  fileprivate var holders: [Filter: Int32] = [:]
  /// How many of the distinct filters read from each shard.
  fileprivate var shardCounts: ShardCounts
  fileprivate(set) var load = FilterLoad()
  /// Of the present filters, and of those after the last finished change, which `Fanout.filterSets` has counted.
  fileprivate var fingerprint = FilterSets.Fingerprint()
  fileprivate var countedFingerprint = FilterSets.Fingerprint()
  /// Filters whose topics may have been closed, which would end their subscriptions.
  var possiblyClosed: Set<Filter> = []
  /// Whether the budget of the user was found to cover the filters that the audience began with.
  var isCovered = false

  init(countsRepetitions: Bool, shardMap: ShardMap) {
    self.countsRepetitions = countsRepetitions
    shardCounts = ShardCounts(shardMap)
  }

  func contains(_ filter: Filter) -> Bool { holders[filter] != nil }

  func count(of filter: Filter) -> Int { Int(holders[filter] ?? 0) }

  /// In no particular order.
  var all: some Collection<Filter> { holders.keys }

  var shards: [ShardID] { shardCounts.shards }

  func split(in map: ShardMap) { shardCounts.split(all, in: map) }
}

/// A client that often changes its subscriptions gets a private audience. Looking up a shared audience would hash all
/// of the client's filters at every change.
extension Fanout {
  /// Adds the filters of one subscription.
  func add(_ filters: [Filter], to audience: Audience) {
    guard let own = audience.own else { return }
    for filter in filters {
      let before = own.holders[filter] ?? 0
      guard before == 0 || own.countsRepetitions else { continue }
      own.holders[filter] = before + 1
      own.load.add(filter)
      guard before == 0 else { continue }
      own.fingerprint.add(filter)
      register(filter, for: audience)
      own.shardCounts.add(filter, in: shardMap)
    }
    if own.countsRepetitions, let first = filters.first { own.possiblyClosed.insert(first) }
  }

  /// Removes the filters of one subscription. With `everywhere`, it removes them from all subscriptions.
  func remove(_ filters: [Filter], from audience: Audience, everywhere: Bool) {
    guard let own = audience.own else { return }
    for filter in filters {
      guard let before = own.holders[filter] else { continue }
      let left = everywhere ? 0 : before - 1
      own.holders[filter] = left > 0 ? left : nil
      own.load.add(filter, times: Int(left - before))
      guard left == 0 else { continue }
      own.fingerprint.add(filter, times: -1)
      own.possiblyClosed.remove(filter)
      unregister(filter, for: audience)
      own.shardCounts.remove(CollectionOfOne(filter), in: shardMap, leaving: own.all)
    }
  }

  /// Whether the client is better off in a shared audience: its filters are few, or another audience has the same.
  func shouldShare(_ own: OwnFilters) -> Bool {
    guard own.load.count > limits.cheaplySharedFilters else { return true }
    let itself = own.fingerprint == own.countedFingerprint ? 1 : 0
    return own.load.count <= limits.sharedFilters && filterSets[own.fingerprint] > itself
  }

  /// Adapts the audience to its changed filters. Its client must not be a member or a reader.
  func finishChange(of audience: Audience, _ format: EventFormat) {
    guard let own = audience.own else { return }
    audience.stream.trim(to: audience.stream.end, arena: &self[audience.format].arena)
    filterSets.count(exchange(&own.countedFingerprint, with: own.fingerprint), times: -1)
    filterSets.count(own.fingerprint, times: 1)
    audience.format = format
    audience.parkedOffsets = nil
    let shards = own.shards
    if shards != audience.shards { setShards(of: audience, to: shards) }
  }

  /// Removes all filters. What is left is removed like any other audience without subscribers.
  func abandon(_ audience: Audience, _ jobs: Jobs) {
    guard let own = audience.own else { return }
    audience.own = nil
    filterSets.count(own.countedFingerprint, times: -1)
    var filters = Array(own.all)
    // The order must be the same in each run of a simulation, which has only small audiences.
    if filters.count <= FeedClient.filtersPerChange { filters.sort { $0.bytes.precedes($1.bytes) } }
    unregistering.insert(audience.index)
    jobs.forEach(filters) { [self] filter in
      unregister(filter, for: audience)
    } then: { [self] in
      unregistering.remove(audience.index)
      if audiences[audience.index] == nil { vacantAudiences.append(audience.index) }
    }
  }
}
