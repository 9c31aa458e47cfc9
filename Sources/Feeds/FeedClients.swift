public import Core

/// The feeds of all shards on one event loop.
public final class FeedClients {
  public var feeds: [FeedClient]

  public init(shardCount: Int, cacheBytes: Int) {
    feeds = (0..<shardCount).map { FeedClient(shard: ShardID($0), cacheBytes: cacheBytes) }
  }

  public subscript(shard: ShardID) -> FeedClient {
    _read { yield feeds[shard.index] }
    _modify { yield &feeds[shard.index] }
  }

  public var needsCatchUpRead: Bool {
    for index in feeds.indices where feeds[index].catchUp != nil { if feeds[index].needsCatchUpRead { return true } }
    return false
  }

  /// Whether a feed may have something to send. This is asked in every turn, and is nearly always false.
  public var hasRequests: Bool {
    for index in feeds.indices where feeds[index].hasChange { return true }
    return needsCatchUpRead
  }
}
