import Core
import EdgeKit
import Reading
import ShardAPI
import Testing

@testable import Edge

@Suite("Subscriptions of one WebSocket")
struct SubscriptionTests {
  private func open(_ harness: EdgeHarness) throws -> TestClient { try harness.connect(sending: TestClient.upgrade) }

  private func operations(_ client: TestClient, _ name: String) -> [String] {
    client.messages().filter { $0.contains("\"op\":\"\(name)\"") }
  }

  private func data(_ messages: [String]) -> [String] {
    messages.compactMap { $0.text(between: "\"data\":\"", and: "\"") }
  }

  @Test("The feeds hold the filters of waiting subscriptions only up to a limit, and only for a moment")
  func headStarts() throws {
    let harness = try EdgeHarness(shards: 1) { $0.reading.headStartsPerSecond = 3 }
    let client = try open(harness)
    client.sendFrame(#"{"op":"subscribe","id":0,"topics":["first"]}"#)
    client.sendFrame(#"{"op":"subscribe","id":0,"topics":["a","b","c","d"]}"#)
    harness.settle()
    #expect(operations(client, "error").count == 1 && harness.edge.report().filters == 4)
    for _ in 0..<30 { harness.advance(by: .milliseconds(100)) }
    #expect(harness.edge.report().filters == 1)
  }

  /// A client that maintains its cursor from the messages that it receives, and records errors.
  private struct Subscriber {
    var offsets: [ShardID: Offset] = [:]
    var cursor: Cursor { Cursor(cluster: EdgeHarness.cluster, positions: offsets.map { Position($0.key, $0.value) }) }
    var received: [String] = []
    var faults: [String] = []
    var isSubscribed = false
    var handledCount = 0

    mutating func readMessages(to client: TestClient) throws {
      let messages = client.messages()
      for message in messages[handledCount...] { try handle(message) }
      handledCount = messages.count
    }

    mutating func handle(_ message: String) throws {
      if message.contains("\"op\":\"subscribed\"") || message.contains("\"op\":\"cursor\"") {
        let newCursor = try Cursor(parsing: try #require(message.text(between: "\"cursor\":\"", and: "\"")))
        if message.contains("\"op\":\"cursor\"") {
          for position in newCursor.positions where position.offset < cursor[position.shard] {
            faults.append("\(message) goes back from \(cursor)")
          }
        }
        for position in newCursor.positions { offsets[position.shard] = position.offset }
        isSubscribed = true
      } else if message.contains("\"op\":\"event\"") {
        if !isSubscribed { faults.append("\(message) came before its subscription") }
        let position = try #require(message.text(between: "\"position\":\"", and: "\""))
        let eventPosition = try Cursor(parsing: "v1~\(EdgeHarness.cluster)~\(position)").positions[0]
        if eventPosition.offset <= cursor[eventPosition.shard] { faults.append("\(position) comes after \(cursor)") }
        offsets[eventPosition.shard] = eventPosition.offset
        received.append(try #require(message.text(between: "\"data\":\"", and: "\"")))
      }
    }
  }

  @Test(
    "Positions never decrease, and a client that resumes with the union of its filters misses nothing",
    arguments: 1...12)
  func cursorIsExact(seed: UInt64) throws {
    var chance = SeededGenerator(seed: seed)
    let harness = try EdgeHarness { settings in
      settings.fanout.recentCacheBytes = 4 << 10
      settings.fanout.readerBuffer = 2048
    }
    for shard in harness.shards { shard.pageBytes = 1500 }
    var published = 0
    func publish() {
      harness.publish(
        "s/\(chance.below(6))", "\(published) " + String(repeating: "p", count: chance.below(200)), settling: false)
      published += 1
    }
    for _ in 0..<60 { publish() }
    harness.settle()
    let client = try open(harness)
    harness.delays = SeededGenerator(seed: seed &+ 77)
    let starts = [
      "\"since\":\"earliest\"", "\"since\":\"latest\"", "\"last\":3",
      "\"cursor\":\"v1~\(EdgeHarness.cluster)~0.3~1.5~2.2\"", "\"since\":\"1h\"",
    ]
    let topics = ["s/0", "s/+", "s/1\",\"s/2", "#", "s/4"]
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"0\",\"topics\":[\"s/+\"],\"since\":\"earliest\"}")
    var listener = Subscriber()
    for round in 1..<80 {
      if round % 10 == 0, round < 70 {
        client.sendFrame(
          "{\"op\":\"subscribe\",\"id\":\"\(round)\",\"topics\":[\"\(topics[chance.below(topics.count)])\"],\(starts[chance.below(starts.count)])}"
        )
      }
      if chance.below(3) == 0 { client.isStalled.toggle() }
      for _ in 0..<chance.below(5) { publish() }
      for _ in 0...chance.below(4) { harness.turn() }
      if chance.below(9) == 0 { harness.advance(by: .seconds(16)) }
      try listener.readMessages(to: client)
    }
    // Disconnect here. Exactly the messages after the cursor must follow.
    let cut = listener
    let rest = try open(harness)
    rest.sendFrame("{\"op\":\"subscribe\",\"id\":\"r\",\"topics\":[\"s/+\"],\"cursor\":\"\(cut.cursor)\"}")
    client.isStalled = false
    harness.settle()
    try listener.readMessages(to: client)
    #expect(listener.faults.isEmpty, "seed \(seed)")
    #expect(Set(listener.received).count == listener.received.count, "seed \(seed)")
    #expect(listener.received.count == published, "seed \(seed)")
    let later = data(operations(rest, "event"))
    #expect(Set(cut.received).union(later).count == published, "seed \(seed)")
  }

  @Test("A subscription from an offset that does not exist yet reports a gap, and does not delay others")
  func future() throws {
    let harness = try EdgeHarness()
    harness.publish("f", "1")
    let client = try open(harness)
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"a\",\"topics\":[\"f\"]}")
    harness.settle()
    let shard = harness.shard(of: "f").id
    client.sendFrame(
      "{\"op\":\"subscribe\",\"id\":\"b\",\"topics\":[\"f\",\"f/+\"],\"cursor\":\"\(harness.cursor([Position(shard, Offset(99))]))\"}"
    )
    harness.settle()
    harness.publish("f", "2")
    let messages = client.messages()
    #expect(messages.contains { $0.hasPrefix("{\"op\":\"gap\",\"id\":\"b\",\"reason\":\"future\"") })
    #expect(messages.filter { $0.contains("\"op\":\"subscribed\"") }.count == 2)
    #expect(data(messages) == ["2"])
  }

  @Test("Current values follow the response to their subscription, and later messages follow them")
  func retained() throws {
    let harness = try EdgeHarness()
    harness.publish("v/1", "one", retain: true)
    harness.publish("v/2", "two", retain: true)
    let client = try open(harness)
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"v\",\"topics\":[\"v/+\"],\"retained\":true}")
    harness.settle()
    harness.publish("v/1", "three")
    let messages = client.messages()
    #expect(messages[1].contains("subscribed"))
    #expect(data(messages).sorted() == ["one", "three", "two"])
    #expect(data(messages).last == "three")
  }

  // MARK: Consumers

  private func consumer(_ harness: EdgeHarness, _ name: String) throws -> Cursor {
    try #require(harness.shards.lazy.compactMap { $0.cursor(ofConsumer: name) }.first)
  }

  @Test(
    "A WebSocket can read as a consumer, which is created on first use, acknowledged automatically, and resumed later")
  func asConsumer() throws {
    let harness = try EdgeHarness()
    for number in 0..<4 { harness.publish("c/\(number)", "\(number)") }
    let first = try open(harness)
    first.sendFrame(
      "{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"c/#\"],\"consumer\":\"billing\",\"since\":\"earliest\"}")
    harness.settle()
    let messages = first.messages()
    #expect(
      messages[1].hasPrefix("{\"op\":\"subscribed\",\"id\":\"s\",\"cursor\":\"v1~")
        && messages[1].hasSuffix("\"resumed\":false}"))
    #expect(data(messages).sorted() == ["0", "1", "2", "3"])
    harness.advance(by: .seconds(2))
    first.close()
    harness.settle()
    harness.publish("c/9", "9")
    let second = try open(harness)
    second.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"consumer\":\"billing\"}")
    harness.settle()
    let later = second.messages()
    #expect(later[1].hasSuffix("\"resumed\":true}"))
    #expect(data(later) == ["9"])
  }

  @Test("With explicit acknowledgement, only the client advances the consumer", arguments: [true, false])
  func explicit(byPosition: Bool) throws {
    let harness = try EdgeHarness()
    for number in 0..<3 { harness.publish("e", "\(number)") }
    let client = try open(harness)
    client.sendFrame(
      "{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"e\"],\"consumer\":\"c\",\"ack\":\"explicit\",\"since\":\"earliest\"}"
    )
    harness.settle()
    harness.advance(by: .seconds(3))
    let shard = harness.shard(of: "e").id
    #expect(try consumer(harness, "c")[shard] == .zero)
    let position = Position(shard, Offset(2))
    client.sendFrame(
      byPosition
        ? "{\"op\":\"ack\",\"id\":\"s\",\"position\":\"\(shard.value).2\"}"
        : "{\"op\":\"ack\",\"consumer\":\"c\",\"cursor\":\"\(harness.cursor([position]))\"}")
    harness.settle()
    #expect(try consumer(harness, "c")[shard] == Offset(2))
    client.sendFrame("{\"op\":\"ack\",\"ref\":1,\"consumer\":\"nobody\",\"cursor\":\"\(harness.cursor([position]))\"}")
    harness.settle()
    #expect(client.messages().last?.contains("\"ref\":1,\"code\":\"no-such-consumer\"") == true)
  }

  @Test("Consumer errors are reported to their subscription, and other subscriptions continue")
  func refused() throws {
    let harness = try EdgeHarness()
    let client = try open(harness)
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"a\",\"topics\":[\"a\"]}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"b\",\"consumer\":\"none\"}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"c\",\"topics\":[\"c\"],\"consumer\":\"new\",\"last\":3}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"d\",\"topics\":[\"d\"],\"consumer\":\"well\"}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"e\",\"topics\":[\"e\"],\"consumer\":\"well\"}")
    client.sendFrame("{\"op\":\"unsubscribe\",\"id\":\"d\"}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"f\",\"topics\":[\"e\"],\"consumer\":\"well\"}")
    harness.settle()
    harness.publish("a", "still here")
    let messages = client.messages()
    for (id, code) in [("b", "no-such-consumer"), ("c", "bad-request"), ("e", "id-in-use"), ("f", "consumer-differs")] {
      #expect(messages.contains { $0.hasPrefix("{\"op\":\"error\",\"id\":\"\(id)\",\"code\":\"\(code)\"") })
    }
    #expect(data(messages) == ["still here"])
  }

  @Test("If other messages advance the shard, an idle WebSocket receives its new cursor with the next heartbeat, once")
  func idleCursor() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try open(harness)
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"quiet\"]}")
    harness.settle()
    harness.publish("other", "1")
    harness.advance(by: .seconds(16))
    #expect(operations(client, "cursor") == ["{\"op\":\"cursor\",\"cursor\":\"\(harness.end)\"}"])
    harness.advance(by: .seconds(40))
    #expect(operations(client, "cursor").count == 1)
  }
}
