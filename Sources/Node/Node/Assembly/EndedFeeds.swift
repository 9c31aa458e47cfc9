internal import Core
internal import ShardAPI

/// The feeds that this node has ended on their way to the subscribers, because a link or a mailbox had no room.
///
/// The shard does not know of that end, and continues to push. Its pushes must be dropped, and the subscribers' event
/// loop gets one notice. That loop then opens the feed again, and reads what it has missed from the log.
struct EndedFeeds {
  struct Feed: Hashable {
    let shard: ShardID
    /// The subscribers' event loop, for a push to another node.
    var edge: EdgeLoopID?
    /// The sender, for a push from another node.
    var broker: NodeID?
  }

  private var feeds: Set<Feed> = []

  func contains(_ feed: Feed) -> Bool { !feeds.isEmpty && feeds.contains(feed) }

  /// Returns the notice to send in place of a push, or nil if the feed has had its notice.
  mutating func end(_ feed: Feed) -> ShardReply? {
    feeds.insert(feed).inserted ? .feedEnded(feed.shard, .overloaded) : nil
  }

  /// Call this for each reply that passes. The reply to a change of interest can open the feed again.
  mutating func notePassing(_ reply: ShardReply, of feed: Feed) {
    if case .interest = reply { feeds.remove(feed) }
  }
}
