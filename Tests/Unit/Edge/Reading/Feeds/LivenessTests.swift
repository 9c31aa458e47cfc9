import Core
import Reading
import ShardAPI
import Testing

@Suite("Live filters of a feed")
struct LivenessTests {
  private func filter(_ text: String) throws -> Filter { try Filter(text) }

  /// The change that the feed sends to its shard next.
  private func nextChange(_ feed: inout FeedClient) throws -> SentRequest<InterestChange> {
    let change = feed.nextChange()
    return try #require(change)
  }

  @Test("A filter is live from the offset in the shard's reply, and not before the reply")
  func liveFromTheAnswer() throws {
    var feed = FeedClient(shard: ShardID(3))
    let a = try filter("a")
    feed.hold(a)
    let change = try nextChange(&feed)
    #expect(change.add == [a])
    #expect(feed.liveFrom(a) == nil)
    #expect(feed.coverage(of: [a]) == nil)
    let isFirstReply = feed.handle(InterestReply(shard: ShardID(3), ticket: change.ticket, liveFrom: Offset(7)))
    #expect(isFirstReply)
    #expect(feed.liveFrom(a) == Offset(7))
    #expect(feed.upTo == Offset(7))
    #expect(feed.coverage(of: [a]) == Offset(7))
  }

  @Test("A filter with two subscribers is removed with the second one")
  func heldTwice() throws {
    var feed = FeedClient(shard: ShardID(0))
    let a = try filter("a")
    feed.hold(a)
    _ = feed.nextChange()
    feed.hold(a)
    #expect(!feed.hasChange)
    feed.release(a)
    #expect(!feed.hasChange)
    feed.release(a)
    let change = try nextChange(&feed)
    #expect(change.remove == [a])
  }

  @Test("After a time without live filters, the cache covers only what follows the new start")
  func restarts() throws {
    var feed = FeedClient(shard: ShardID(0))
    let a = try filter("a")
    feed.hold(a)
    var change = try nextChange(&feed)
    _ = feed.handle(InterestReply(shard: ShardID(0), ticket: change.ticket, liveFrom: Offset(1)))
    feed.release(a)
    _ = feed.nextChange()
    feed.hold(a)
    change = try nextChange(&feed)
    _ = feed.handle(InterestReply(shard: ShardID(0), ticket: change.ticket, liveFrom: Offset(50)))
    #expect(feed.coverage(of: [a]) == Offset(50))
    #expect(feed.upTo == Offset(50))
  }
}
