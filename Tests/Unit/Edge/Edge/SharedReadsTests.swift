import Core
import EdgeKit
import Reading
import ShardAPI
import Testing

@testable import Edge

@Suite("Reads that subscribers share")
struct SharedReadsTests {
  /// Returns an edge with empty caches, and a cursor from before twenty messages in all shards.
  func coldEdge() throws -> (EdgeHarness, cursor: String) {
    let harness = try EdgeHarness()
    for shard in 0..<4 { harness.publish(harness.topic(in: shard), "before") }
    let first = try harness.connect(sending: request("/v1/events?topic=%23", eventStream))
    let cursor = first.lastEventID
    first.close()
    harness.settle()
    // Wait until the audience has been removed.
    harness.advance(by: .seconds(40))
    for number in 0..<20 { harness.publish(harness.topic(in: number % 4), "\(number)") }
    return (harness, cursor)
  }

  func resume(_ cursor: String) -> String { request("/v1/events?topic=%23", eventStream, "Last-Event-ID: \(cursor)") }

  private var noFeeds: FeedClients { FeedClients(shardMap: ShardMap(1), cacheBytes: 0) }

  func numbers(_ client: TestClient) -> [Int] { client.events().map { Int($0.data) ?? -1 } }

  @Test("If a hundred clients reconnect to an edge with empty caches, each shard is read once")
  func reconnectStorm() throws {
    let (harness, cursor) = try coldEdge()
    let before = harness.shards.map(\.reads)
    let clients = try (0..<100).map { _ in try harness.connect() }
    for client in clients { client.send(resume(cursor)) }
    harness.settle()
    for client in clients { #expect(numbers(client).sorted() == Array(0..<20)) }
    #expect(zip(harness.shards, before).map { $0.reads - $1 } == [1, 1, 1, 1])
  }

  @Test("Clients keep their pages while they wait for their turn in a busy edge")
  func slowTurns() throws {
    let (harness, cursor) = try coldEdge()
    let clients = try (0..<20).map { _ in try harness.connect() }
    for client in clients { client.send(resume(cursor)) }
    harness.loop.timeOfWork = .milliseconds(5)
    for _ in 0..<500 {
      harness.turn()
      harness.edge.reading.dropUnusedPages()
    }
    for client in clients { #expect(numbers(client).sorted() == Array(0..<20)) }
    #expect(harness.edge.counters.sharedReads <= 4 * clients.count)
  }

  @Test("A client that reconnects a little later receives the cached page and all newer messages, once")
  func cachedPage() throws {
    let (harness, cursor) = try coldEdge()
    let first = try harness.connect(sending: resume(cursor))
    for number in 20..<30 { harness.publish(harness.topic(in: number % 4), "\(number)") }
    let reads = harness.shards.map(\.reads)
    let second = try harness.connect(sending: resume(cursor))
    for number in 30..<40 { harness.publish(harness.topic(in: number % 4), "\(number)") }
    #expect(harness.shards.map(\.reads) == reads)
    for client in [first, second] {
      #expect(numbers(client).sorted() == Array(0..<40))
      for shard in 0..<4 {
        #expect(numbers(client).filter { $0 % 4 == shard } == Array(stride(from: shard, to: 40, by: 4)))
      }
    }
  }

  @Test("Cached pages are removed after a short time")
  func cacheExpires() throws {
    let (harness, cursor) = try coldEdge()
    _ = try harness.connect(sending: resume(cursor))
    #expect(harness.edge.reading.sharedReads.byteCount > 0)
    harness.advance(by: .seconds(5))
    #expect(harness.edge.reading.sharedReads.byteCount == 0)
  }

  @Test("A page that is read again replaces the expired one at once")
  func expiredPage() {
    var reads = SharedReads(ReadingLimits())
    let key = SharedReads.Key(shard: ShardID(0), after: .zero, filters: [])
    let ticket = Ticket(.connection(0), 1)
    let page = ReadReply.Page(pieces: [], upTo: Offset(1), committed: Offset(1))
    let later = Instant.zero + ReadingLimits().sharedPageLifetime
    var count = 0
    for now in [.zero, .zero, later, later] {
      guard case .mustRead = reads.lookUp(to: key, ticket, in: noFeeds, at: now) else { continue }
      count += 1
      _ = reads.handleReply(ReadReply(shard: key.shard, ticket: ticket, result: .success(page)), at: now)
    }
    #expect(count == 2)
  }

  @Test("A page is not cached if one of its messages has its own time to live, because no push reports when that ends")
  func expiringMessage() {
    func isCached(timeToLive: UInt32) -> Bool {
      var draft = RecordDraft()
      draft.timeToLiveMilliseconds = timeToLive
      var buffer = ByteBuffer()
      RecordDraft().encode(topic: "codes", payload: [UInt8]([1]), into: &buffer)
      draft.encode(topic: "codes", payload: [UInt8]([2]), into: &buffer)
      let page = ReadReply.Page(pieces: [buffer.freeze()], upTo: Offset(2), committed: Offset(2))
      var reads = SharedReads(ReadingLimits())
      let key = SharedReads.Key(shard: ShardID(0), after: .zero, filters: [])
      let ticket = Ticket(.connection(0), 1)
      _ = reads.lookUp(to: key, ticket, in: noFeeds, at: .zero)
      _ = reads.handleReply(ReadReply(shard: key.shard, ticket: ticket, result: .success(page)), at: .zero)
      return reads.byteCount > 0
    }
    #expect(isCached(timeToLive: 0))
    #expect(!isCached(timeToLive: 1000))
  }

  @Test("A cached page is served only if the feed would have told of a removal since the page was read")
  func unwatchedPage() throws {
    let (feeds, filter, shard) = (noFeeds, try Filter("room"), ShardID(0))
    var reads = SharedReads(ReadingLimits())
    let key = SharedReads.Key(shard: shard, after: .zero, filters: [filter])
    /// Returns whether the cache has answered. Otherwise the shard does, whose log ends at this offset.
    func isCached(whenLogEndsAt end: UInt64) -> Bool {
      let ticket = Ticket(.connection(0), 1)
      guard case .mustRead = reads.lookUp(to: key, ticket, in: feeds, at: .zero) else { return true }
      let page = ReadReply.Page(pieces: [], upTo: Offset(end), committed: Offset(end))
      _ = reads.handleReply(ReadReply(shard: shard, ticket: ticket, result: .success(page)), at: .zero)
      return false
    }
    func openFeed(at offset: UInt64) throws {
      feeds.changeFilters(of: shard) { $0.hold(filter) }
      let change = feeds[shard].change(for: EdgeLoopID(0))
      _ = feeds[shard].handle(
        InterestReply(shard: shard, ticket: try #require(change).ticket, liveFrom: Offset(offset)))
    }
    try openFeed(at: 5)
    #expect([5, 5].map(isCached) == [false, true])

    feeds.changeFilters(of: shard) { $0.release(filter) }
    _ = feeds[shard].change(for: EdgeLoopID(0))
    #expect(!isCached(whenLogEndsAt: 5))

    // Offset 6 can be a removal.
    try openFeed(at: 6)
    #expect([6, 6].map(isCached) == [false, true])
  }

  @Test("If the client that sent a read disconnects, the others still receive the reply", arguments: 1...16)
  func firstReaderLeaves(seed: UInt64) throws {
    let (harness, cursor) = try coldEdge()
    harness.delays = SeededGenerator(seed: seed)
    let first = try harness.connect()
    let other = try harness.connect()
    first.send(resume(cursor))
    other.send(resume(cursor))
    for _ in 0..<(1 + seed % 4) { harness.turn() }
    first.close()
    harness.settle()
    #expect(numbers(other).sorted() == Array(0..<20))
  }

  @Test("A page that was on its way during a removal is not given to readers that come after it")
  func overtakenPage() {
    var reads = SharedReads(ReadingLimits())
    let key = SharedReads.Key(shard: ShardID(0), after: .zero, filters: [])
    let page = ReadReply.Page(pieces: [], upTo: Offset(1), committed: Offset(1))
    func mustRead(_ number: UInt32) -> Bool {
      if case .mustRead = reads.lookUp(to: key, Ticket(.feed, number), in: noFeeds, at: .zero) { true } else { false }
    }
    func reply(to number: UInt32) -> [UInt32] {
      let reply = ReadReply(shard: key.shard, ticket: Ticket(.feed, number), result: .success(page))
      return reads.handleReply(reply, at: .zero).map(\.number)
    }
    #expect([1, 2].map(mustRead) == [true, false])
    reads.removePages()
    #expect(mustRead(3))
    #expect(reply(to: 1) == [2])
    #expect(!mustRead(4))
    #expect(reply(to: 3) == [4])
  }
}
