import Core
import EdgeKit
import HTTP
import ShardAPI
import TestSupport
import Testing

@testable import Edge

@Suite("Reading")
struct ReadingTests {
  // MARK: Streams

  @Test("A stream starts with its cursor, and each message contains a new one")
  func stream() throws {
    let harness = try EdgeHarness()
    harness.publish("a", "before")
    let client = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    #expect(client.lastEventID == harness.cursor([Position(harness.shard(of: "a").id, Offset(1))]))
    #expect(client.events().isEmpty)
    let position = harness.publish("a", "one\ntwo", type: "note")
    let event = try #require(client.events().first)
    #expect(event.data == "one\ntwo" && event.type == "note" && event.id == harness.cursor([position]))
  }

  @Test("A stream of topics in several shards becomes live and sends no further reads")
  func severalShards() throws {
    let harness = try EdgeHarness()
    let first = harness.topic(in: 0)
    let second = harness.topic(in: 1)
    let client = try harness.connect(sending: request("/v1/events?topic=\(first)&topic=\(second)", eventStream))
    let reads = harness.shards.map(\.reads)
    harness.publish(first, "1")
    harness.publish(second, "2")
    #expect(client.events().map(\.data) == ["1", "2"])
    #expect(harness.shards.map(\.reads) == reads)
  }

  @Test("An added filter's start follows the missed messages, and only the cursor after it covers both filters")
  func addedFilter() throws {
    let harness = try EdgeHarness()
    let (kept, added) = (harness.topic(in: 0), harness.topic(in: 1))
    let cursor = harness.cursor([harness.publish(kept, "seen")])
    harness.publish(added, "too old")
    harness.publish(added, "last")
    harness.publish(kept, "missed")
    let target = "/v1/events?topic=\(kept)&topic=\(added)&added=\(added)&last=1&notify=live&cursor=\(cursor)"
    let client = try harness.connect(sending: request(target, eventStream))
    harness.publish(added, "new")
    let events = client.events()
    #expect(
      events.map { $0.type.hasPrefix("tidings.") ? $0.type : $0.data } == [
        "missed", "tidings.starting", "last", "tidings.started", "tidings.live", "new",
      ])
    #expect(events.map { $0.id.hasSuffix("~adding:1") } == [true, true, true, false, false, false])
  }

  @Test("An added filter misses nothing if a broker that is behind answers for its start")
  func startFromBrokerThatIsBehind() throws {
    let harness = try EdgeHarness(shards: 1)
    for text in ["1", "2"] { harness.publish("room", text) }
    // The first read finds the join, and the second asks for the last messages.
    harness.afterRequest = { [shard = harness.shards[0]] _ in if shard.reads == 1 { shard.readsBehind = 1 } }
    let client = try harness.connect(sending: request("/v1/events?topic=room&added=room&last=5", eventStream))
    harness.publish("room", "3")
    let events = client.events().map { $0.type.hasPrefix("tidings.") ? $0.type : $0.data }
    #expect(events == ["tidings.starting", "1", "2", "tidings.started", "3"])
  }

  @Test("A returning filter repeats nothing if a broker that is behind names the end of the log")
  func joinFromBrokerThatIsBehind() throws {
    let harness = try EdgeHarness(shards: 1)
    let seen = harness.cursor([harness.publish("room", "seen")])
    harness.publish("room", "missed")
    harness.shards[0].readsBehind = 1
    let target = "/v1/events?topic=room&added=room&addedCursor=\(seen)"
    let events = try harness.connect(sending: request(target, eventStream)).events()
    #expect(events.filter { !$0.type.hasPrefix("tidings.") }.map(\.data) == ["missed"])
  }

  @Test("Overlapping filters deliver a message once")
  func overlap() throws {
    let harness = try EdgeHarness()
    harness.publish("a/b", "0")
    let target = "/v1/events?topic=a/b&topic=a/%23&topic=%2B/b&topic=%23&since=earliest"
    let client = try harness.connect(sending: request(target, eventStream))
    harness.publish("a/b", "1")
    #expect(client.events().map(\.data) == ["0", "1"])
  }

  @Test("The cursor of a wildcard contains every shard, and resumes in all of them")
  func vectorCursor() throws {
    let harness = try EdgeHarness()
    for number in 0..<20 { harness.publish("n/\(number)", "\(number)") }
    let first = try harness.connect(sending: request("/v1/events?topic=n/%2B&since=earliest", eventStream))
    #expect(Set(first.events().map(\.data)).count == 20)
    #expect(first.lastEventID == harness.end)
    first.close()
    for number in 20..<40 { harness.publish("n/\(number)", "\(number)") }
    let second = try harness.connect(
      sending: request("/v1/events?topic=n/%2B", eventStream, "Last-Event-ID: \(first.lastEventID)"))
    #expect(second.events().map { Int($0.data) ?? -1 }.sorted() == Array(20..<40))
  }

  @Test("No cursor is sent before the start in every shard is known", arguments: ["since=5m", "last=2"])
  func resolvesStartFirst(start: String) throws {
    let harness = try EdgeHarness()
    for number in 0..<40 { harness.publish("n/\(number % 8)", "old\(number)") }
    harness.loop.move(by: .seconds(600))
    for number in 0..<40 { harness.publish("n/\(number % 8)", "new\(number)") }
    harness.delays = SeededGenerator(seed: 21)
    let client = try harness.connect(sending: request("/v1/events?topic=n/%23&\(start)", eventStream))
    let events = client.events()
    #expect(events.count == (start == "last=2" ? 16 : 40))
    // A client that disconnects at any event and resumes must receive only later messages.
    for event in events {
      let cursor = try Cursor(parsing: event.id)
      #expect(harness.shards.allSatisfy { $0.committed == .zero || cursor[$0.id] > .zero })
    }
  }

  @Test("Streams and polls report gaps, and continue after them", arguments: ["expired", "foreign", "future"])
  func gaps(reason: String) throws {
    let harness = try EdgeHarness()
    let topics = (0..<4).map { harness.topic(in: $0, "g/") }
    for _ in 0..<5 { for topic in topics { harness.publish(topic, "x") } }
    var from = harness.cursor(topics.indices.map { Position(ShardID($0), Offset(1)) })
    switch reason {
    case "expired": for shard in harness.shards { shard.expire(before: Offset(4)) }
    case "foreign": from = Cursor(cluster: ClusterID(5), positions: [Position(ShardID(0), Offset(2))]).description
    default: from = harness.cursor(topics.indices.map { Position(ShardID($0), Offset(100)) })
    }
    let expected = reason == "expired" ? 8 : reason == "foreign" ? 20 : 0
    let stream = try harness.connect(sending: request("/v1/events?topic=g/%2B&cursor=\(from)", eventStream))
    let gaps = stream.events().filter { $0.type == "tidings.gap" }
    #expect(gaps.count == (reason == "foreign" ? 1 : 4))
    #expect(gaps.allSatisfy { $0.data.contains("\"reason\":\"\(reason)\"") })
    #expect(stream.events().count - gaps.count == expected)
    #expect(stream.lastEventID == harness.end)
    let answer = try #require(
      try harness.connect(sending: request("/v1/events?topic=g/%2B&cursor=\(from)")).responses().first)
    #expect(answer.body.contains("\"gap\":{\"reason\":\"\(reason)\""))
    #expect(answer.body.components(of: "\"topic\"") == expected)
    if reason != "foreign" {
      // The single gap covers all shards, so it must end after each shard's own gap.
      let to = try Cursor(parsing: try #require(answer.body.text(between: "\"to\":\"", and: "\"")))
      #expect(
        harness.shards.allSatisfy {
          to[$0.id] == (reason == "expired" ? Offset(3) : Offset(5)) || to[$0.id] == $0.committed
        })
    }
    #expect(answer["Tidings-Cursor"] == harness.end)
  }

  @Test("Current values are followed by all later messages, without gaps or duplicates", arguments: 1...8)
  func snapshotAndFollow(seed: UInt64) throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: seed)
    for number in 0..<10 { harness.publish("s/\(number)", "\(number)", retain: true) }
    let client = try harness.connect()
    client.send(request("/v1/events?topic=s/%2B&retained=true", eventStream, "X: \(seed)"))
    // The value of each topic increases by ten with each message, so a subscriber must see steps of ten.
    for number in 10..<60 {
      harness.publish("s/\(number % 10)", "\(number)", retain: true, settling: false)
      if number % 3 == 0 { harness.turn() }
    }
    harness.settle()
    var newest: [Int: Int] = [:]
    for event in client.events() {
      let value = try #require(Int(event.data))
      if let before = newest[value % 10] { #expect(value == before + 10) }
      newest[value % 10] = value
    }
    #expect(newest == Dictionary(uniqueKeysWithValues: (0..<10).map { ($0, 50 + $0) }))
  }

  @Test("Subscribers are notified when a current value is cleared")
  func cleared() throws {
    let harness = try EdgeHarness()
    harness.publish("a", "x", retain: true)
    let client = try harness.connect(sending: request("/v1/events?topic=a&retained=true", eventStream))
    _ = try harness.connect(sending: request("/v1/topics/a", method: "DELETE"))
    #expect(client.events().first?.data == "x")
    // An EventSource ignores events without data, but the stream contains the event.
    #expect(String(decoding: client.received, as: UTF8.self).contains("event: tidings.cleared"))
  }

  @Test("An NDJSON stream contains one message per line")
  func lines() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a", "Accept: application/x-ndjson"))
    harness.publish("a", "1")
    harness.publish("a", "2")
    #expect(client.lines.count == 2)
    #expect(client.lines.allSatisfy { $0.hasPrefix("{\"topic\":\"a\"") && $0.hasSuffix("}") })
  }

  @Test(
    "A filter that has lost its '#' because the URL was cut off is rejected, with the correct spelling",
    arguments: [
      ("topic=orders/", "topic=orders/%23"), ("topic=a&topic=", "topic=%23"),
      ("since=earliest&topics=a/%2B/", "topics=a/+/%23"),
    ])
  func lostWildcard(query: String, remedy: String) throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?\(query)", eventStream))
    let answer = try #require(client.responses().first)
    #expect(answer.status == 400 && answer.body.contains("Write the wildcard as %23: \(remedy)."))
    // A filter with an empty last level is valid.
    harness.publish("orders/", "1")
    let other = try harness.connect(sending: request("/v1/events?topic=orders%2F&since=earliest"))
    #expect(try #require(other.responses().first).body.contains("\"topic\":\"orders/\""))
  }

  // MARK: Polls

  @Test("A poll responds immediately, and its ETag yields 304 until there is a new message")
  func poll() throws {
    let harness = try EdgeHarness()
    harness.publish("a", "1")
    let client = try harness.connect(sending: request("/v1/events?topic=a&since=earliest"))
    let answer = try #require(client.responses().first)
    let tag = try #require(answer["ETag"])
    #expect(answer.body.contains("\"data\":\"1\""))
    client.send(request("/v1/events?topic=a&since=earliest", "If-None-Match: \(tag)"))
    harness.settle()
    #expect(client.responses().first?.status == 304)
    harness.publish("a", "2")
    client.send(request("/v1/events?topic=a&since=earliest", "If-None-Match: \(tag)"))
    harness.settle()
    #expect(client.responses().first?.body.contains("\"data\":\"2\"") == true)
  }

  @Test("Polls with a limit read a long log in steps, each message once", arguments: [1, 7, 1000])
  func limit(limit: Int) throws {
    let harness = try EdgeHarness()
    for shard in harness.shards { shard.pageBytes = 300 }
    for number in 0..<120 { harness.publish("n/\(number)", "\(number)", settling: false) }
    let client = try harness.connect()
    var cursor = "since=earliest"
    var found: [Int] = []
    for _ in 0..<200 {
      client.send(request("/v1/events?topic=n/%2B&limit=\(limit)&\(cursor)"))
      harness.settle()
      let answer = try #require(client.responses().first)
      let numbers = answer.body.all(between: "\"data\":\"", and: "\"").compactMap { Int($0) }
      #expect(numbers.count <= limit)
      if numbers.isEmpty { break }
      found += numbers
      cursor = "cursor=" + (try #require(answer["Tidings-Cursor"]))
    }
    #expect(found.sorted() == Array(0..<120))
  }

  @Test("A full response that starts at a time contains every shard in its cursor")
  func limitAndTime() throws {
    let harness = try EdgeHarness()
    for number in 0..<40 { harness.publish("n/\(number)", "old") }
    harness.loop.move(by: .seconds(600))
    for number in 0..<40 { harness.publish("n/\(number)", "new") }
    let client = try harness.connect(sending: request("/v1/events?topic=n/%2B&since=5m&limit=3"))
    var answer = try #require(client.responses().first)
    var count = 0
    while answer.body.contains("\"data\"") {
      #expect(!answer.body.contains("\"old\""))
      count += answer.body.components(of: "\"new\"")
      client.send(request("/v1/events?topic=n/%2B&limit=3&cursor=" + (try #require(answer["Tidings-Cursor"]))))
      harness.settle()
      answer = try #require(client.responses().first)
    }
    #expect(count == 40)
  }

  // MARK: Long-polls

  @Test("The first message answers all long-polls, wherever they started")
  func longPoll() throws {
    let harness = try EdgeHarness()
    let early = try harness.connect(sending: request("/v1/events?topic=a&wait=30"))
    let limited = try harness.connect(sending: request("/v1/events?topic=a&wait=30&limit=1"))
    let head = try harness.connect(sending: request("/v1/events?topic=a&wait=30", "Origin: http://localhost"))
    #expect(early.responses().isEmpty)
    harness.publish("a", "1", settling: false)
    harness.publish("a", "2", settling: false)
    harness.settle()
    #expect(early.responses().first?.body.components(of: "\"data\"") == 2)
    let one = try #require(limited.responses().first)
    #expect(one.body.components(of: "\"data\"") == 1)
    #expect(head.responses().first?["Access-Control-Allow-Origin"] == "http://localhost")
    limited.send(request("/v1/events?topic=a&wait=30&cursor=" + (try #require(one["Tidings-Cursor"]))))
    harness.settle()
    #expect(limited.responses().first?.body.contains("\"data\":\"2\"") == true)
  }

  @Test("Responses to long-polls count as deliveries, with their latency")
  func longPollFigures() throws {
    let harness = try EdgeHarness(shards: 1)
    let plain = try (0..<3).map { _ in try harness.connect(sending: request("/v1/events?topic=a&wait=30")) }
    let other = try harness.connect(sending: request("/v1/events?topic=a&wait=30", "Origin: http://localhost"))
    harness.settle()
    try harness.connect(sending: post("/v1/topics/a", "1")).close()
    harness.settle()
    #expect((plain + [other]).map { $0.responses().first?.status } == [200, 200, 200, 200])
    let report = harness.edge.report()
    #expect(report["longpoll"]?.delivered == 4 && report.deliveredTotal == 4)
    #expect(harness.edge.totals.delivered == 4, "the totals for rates must include it")
    #expect(report["longpoll"]?.latency.total == 4)
  }

  @Test("A long-poll without messages returns 204 with a cursor, and the next one misses nothing")
  func longPollTimeout() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a&wait=5"))
    harness.advance(by: .seconds(4))
    #expect(client.responses().isEmpty)
    harness.advance(by: .seconds(2))
    let answer = try #require(client.responses().first)
    #expect(answer.status == 204)
    let cursor = try #require(answer["Tidings-Cursor"])
    harness.publish("a", "meanwhile")
    client.send(request("/v1/events?topic=a&wait=5&cursor=\(cursor)"))
    harness.settle()
    #expect(client.responses().first?.body.contains("meanwhile") == true)
  }

  @Test("The wait time is limited to one minute", arguments: ["61", "86400s", "9300000000", "\(Int.max)"])
  func longestWait(wait: String) throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a&wait=\(wait)"))
    harness.advance(by: .seconds(59))
    #expect(client.responses().isEmpty)
    harness.advance(by: .seconds(2))
    #expect(client.responses().first?.status == 204)
  }

  @Test(
    "A duration counts back from now, and a time before 1970 is valid",
    arguments: [("0s", false), ("1s", false), ("1h", true), ("1969-12-31T23:59:59Z", true)])
  func since(since: String, reachesBack: Bool) throws {
    let harness = try EdgeHarness()
    harness.publish("a", "old")
    harness.advance(by: .seconds(60))
    let client = try harness.connect(sending: request("/v1/events?topic=a&since=\(since)"))
    #expect(client.responses().first?.body.contains("\"old\"") == reachesBack)
  }

  @Test("A long-poll that times out in the same turn as a message arrives returns the message")
  func longPollRace() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a&wait=5"))
    harness.publish("a", "just", settling: false)
    let reply = try #require(harness.shard(of: "a").nextReply())
    harness.loop.move(by: .seconds(5))
    harness.edge.receive(reply)
    harness.edge.deliverPushes()
    harness.settle()
    #expect(client.responses().first?.body.contains("just") == true)
  }

  @Test("A long-poll responds when recent messages reach its limit")
  func longPollFull() throws {
    let harness = try EdgeHarness()
    let subscriber = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    let start = subscriber.lastEventID
    for number in 0..<20 { harness.publish("a", "\(number)") }
    let client = try harness.connect(sending: request("/v1/events?topic=a", "Accept: application/json"))
    _ = client.responses()
    client.send(request("/v1/events?topic=a&wait=30&limit=4&cursor=\(start)"))
    harness.settle()
    #expect(client.responses().first?.body.components(of: "\"data\"") == 4)
    // The same again, now that the filter is live and the messages are cached.
    client.send(request("/v1/events?topic=a&wait=30&limit=4&cursor=\(start)"))
    harness.settle()
    #expect(client.responses().first?.body.components(of: "\"data\"") == 4)
  }

  @Test("Large responses to long-polls are freed")
  func longPollMemory() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    let payload = String(repeating: "x", count: 40_000)
    for _ in 0..<20 {
      client.send(request("/v1/events?topic=a&wait=30"))
      harness.settle()
      harness.publish("a", payload)
      #expect(client.responses().count == 1)
    }
    let audience = try #require(harness.edge.fanout.audiences[0])
    #expect(harness.edge.fanout[audience.format].arena.allocatedBytes <= 2 * RenderArena.chunkSize)
  }

  @Test("History is returned newest first, and continues before a position")
  func history() throws {
    let harness = try EdgeHarness()
    for number in 0..<5 { harness.publish("a", "\(number)") }
    let client = try harness.connect(sending: request("/v1/history?topic=a&limit=3"))
    let first = try #require(client.responses().first)
    #expect(first.body.all(between: "\"data\":\"", and: "\"") == ["4", "3", "2"])
    let before = try #require(first.body.text(between: "\"before\":\"", and: "\""))
    client.send(request("/v1/history?topic=a&limit=3&before=\(before)"))
    harness.settle()
    #expect(client.responses().first?.body.all(between: "\"data\":\"", and: "\"") == ["1", "0"])
  }

  @Test("Topics can be given in a JSON body", arguments: ["POST", "QUERY"])
  func body(method: String) throws {
    let harness = try EdgeHarness()
    harness.publish("a", "1")
    harness.publish("b", "2")
    let text = post(
      "/v1/events", "{\"topics\":[\"a\",\"b\"],\"since\":\"earliest\"}", method: method,
      "Content-Type: application/json")
    let answer = try #require(try harness.connect(sending: text).responses().first)
    #expect(answer.body.components(of: "\"data\"") == 2)
  }
}
