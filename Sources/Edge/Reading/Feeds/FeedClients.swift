public import Core
internal import ShardAPI

/// The feeds of all shards on one event loop.
public final class FeedClients {
  public private(set) var shardMap: ShardMap
  /// Change their filters through `changeFilters`.
  public var feeds: [FeedClient]
  /// Whether no feed has anything to send until its filters change. It saves looking at all of them in every turn.
  private var areSettled = false

  public init(shardMap: ShardMap, cacheBytes: Int) {
    self.shardMap = shardMap
    feeds = shardMap.all.map {
      FeedClient(shard: $0, lastSharedOffset: shardMap.lastSharedOffset(of: $0), cacheBytes: cacheBytes)
    }
  }

  /// Divides the feed of the parent. The child is the last shard of the map.
  public func split(_ parent: ShardID, _ child: ShardID, in map: ShardMap, cacheBytes: Int) {
    shardMap = map
    feeds.append(self[parent])
    for index in feeds.indices { feeds[index].cache.maximumBytes = cacheBytes }
    for shard in [parent, child] { changeFilters(of: shard) { $0.keep(ShardHalf(shard, in: map)) } }
  }

  public subscript(shard: ShardID) -> FeedClient {
    _read { yield feeds[shard.index] }
    _modify { yield &feeds[shard.index] }
  }

  /// For `hold`, `release` and `reopen`.
  public func changeFilters(of shard: ShardID, _ change: (inout FeedClient) -> Void) {
    areSettled = false
    change(&feeds[shard.index])
  }

  public var catchingUpCount: Int { feeds.indices.count { feeds[$0].isCatchingUp } }

  public var needsCatchUpRead: Bool {
    if areSettled { return false }
    for index in feeds.indices where feeds[index].catchUp != nil { if feeds[index].needsCatchUpRead { return true } }
    return false
  }

  /// Whether a feed may have something to send. This is asked in every turn, and is nearly always false.
  public var hasRequests: Bool {
    if areSettled { return false }
    for index in feeds.indices where feeds[index].hasChange { return true }
    areSettled = feeds.indices.allSatisfy { feeds[$0].pendingChanges.isEmpty && feeds[$0].catchUp == nil }
    return needsCatchUpRead
  }
}
