import Core
import EdgeKit
import Reading
import Testing

@testable import Edge

@Suite("Unstored messages, and only the newest")
struct UnstoredTests {
  private static let padding = String(repeating: "x", count: 500)

  /// The first word of each message.
  private func words(_ client: TestClient) -> [String] {
    String(decoding: client.received, as: UTF8.self).all(between: "\"data\":\"", and: " ").map { String($0) }
  }

  private func subscribe(_ harness: EdgeHarness, overWebSocket: Bool, newest: Bool) throws -> TestClient {
    let target = "/v1/events?topic=%2B&format=json&newest=\(newest)"
    let client = try harness.connect(
      sending: overWebSocket ? TestClient.upgrade : request(target, eventStream), buffer: 4096)
    if overWebSocket { client.sendFrame("{\"op\":\"subscribe\",\"id\":1,\"topic\":\"+\",\"newest\":\(newest)}") }
    harness.settle()
    return client
  }

  @Test(
    "The flag and the rule keep a message out of the log. It is rendered once, has no ID, and keeps its place among stored ones"
  )
  func delivery() throws {
    let harness = try EdgeHarness(shards: 1)
    try harness.stopStoring("rule/#")
    let streams = try ["a", "%23"].map { try harness.connect(sending: request("/v1/events?topic=\($0)", eventStream)) }
    let poll = try harness.connect(sending: request("/v1/events?topic=rule/x&wait=30"))
    let publisher = try harness.connect(
      sending: post("/v1/topics/a", "1", "Tidings-Stored: false") + post("/v1/topics/rule/x", "2", "Idempotency-Key: k")
    )
    #expect(
      publisher.responses().map(\.status) == [202, 202] && harness.shards[0].log.isEmpty
        && harness.edge.fanout.renderings == 3)
    #expect(poll.responses().first?.body.contains("\"topic\":\"rule/x\",\"stored\":false") == true)
    for number in 3...6 { harness.publish("a", "\(number)", stored: number % 2 == 1, settling: false) }
    harness.settle()
    #expect(
      streams[1].events().map { "\($0.data)@\($0.id.split(separator: "~").dropFirst(2).joined())" } == [
        "1@", "2@", "3@0.1", "4@0.1", "5@0.2", "6@0.2",
      ])
  }

  @Test("What needs the log is refused")
  func refusals() throws {
    let harness = try EdgeHarness()
    try harness.stopStoring("a")
    let headers = ["If-Match: 0", "Tidings-Close: true", "Tidings-Lease: 10s", "Tidings-Split: lines"]
    let others = [
      post("/v1/topics/b", "x", method: "PUT", "Tidings-Stored: false"), request("/v1/topics/a", method: "DELETE"),
    ]
    for text in headers.map({ post("/v1/topics/a", "x", $0) }) + others + [
      post("/v1/streams/a", "x", method: "PUT", "Content-Type: text/plain")
    ] {
      let response = try harness.connect(sending: text).responses().first
      #expect(response?.status == 400 && response?.body.contains("requires a stored message") == true, "\(text)")
    }
    let mqtt = try RawMQTTClient(harness)
    mqtt.client.send(
      RawMQTTClient.packet(0x34, RawMQTTClient.text("a") + [0, 1, 0])
        + RawMQTTClient.publish("a", identifier: 2, retain: true, "x"))
    #expect(
      mqtt.packets().map { [$0[0], $0[4]] } == [[0x50, 0x83], [0x40, 0x83]] && harness.shards.allSatisfy(\.log.isEmpty))
  }

  @Test("An MQTT client with QoS 1 gets each one with QoS 0, in order, also while it adds a subscription")
  func individual() throws {
    let harness = try EdgeHarness(shards: 1)
    let mqtt = try RawMQTTClient(harness)
    _ = mqtt.subscribe([("a", 1)])
    for number in 1...5 { harness.publish("a", "\(number)", stored: number == 3, settling: false) }
    var packets = mqtt.packets()
    harness.publish("a", "6", stored: false, settling: false)
    packets += mqtt.subscribe([("b", 1)], identifier: 2).filter { $0[0] != 0x90 }
    #expect(packets.map { [$0[0], $0[$0.count - 1]] } == (1...6).map { [$0 == 3 ? 0x32 : 0x30, 0x30 + $0] })
  }

  @Test("A WebSocket misses none while it opens a consumer", arguments: [false, true])
  func openingConsumer(newest: Bool) throws {
    let harness = try EdgeHarness()
    let client = try subscribe(harness, overWebSocket: true, newest: newest)
    client.sendFrame(#"{"op":"subscribe","id":2,"topic":"jobs/#","consumer":"new"}"#)
    for number in 0..<20 {
      harness.publish("a\(number)", "\(number) ", stored: false, settling: false)
      harness.turn()
    }
    harness.settle()
    harness.publish("jobs/1", "20 ")
    #expect(words(client) == (0...20).map { "\($0)" })
  }

  @Test(
    "A subscriber that is behind gets all stored messages, and each unstored one is delivered or counted",
    arguments: [false, true])
  func behind(overWebSocket: Bool) throws {
    let harness = try EdgeHarness { $0.fanout.readerBuffer = 16 << 10 }
    let slow = try subscribe(harness, overWebSocket: overWebSocket, newest: false)
    slow.isStalled = true
    for number in 0..<200 { harness.publish("a", "\(number) \(Self.padding)", stored: number % 2 == 0) }
    slow.isStalled = false
    harness.settle()
    harness.publish("a", "201 again", stored: false)
    let numbers = words(slow).compactMap { Int($0) }
    let dropped = harness.edge.counters.unstoredDropped
    #expect(numbers.filter { $0 % 2 == 0 }.count == 100 && numbers == Set(numbers).sorted() && numbers.last == 201)
    #expect(dropped > 50 && numbers.count + dropped == 201)
  }

  /// Each message is too much for its turn, and each subscriber has one turn at a time.
  private func overloaded(shards: Int = 2, recentBytes: Int = 16 << 20) throws -> EdgeHarness {
    try EdgeHarness(shards: shards) {
      $0.inputTime = .zero
      $0.fanout.burstTime = .zero
      $0.fanout.burstPerSubscriber = 2
      $0.fanout.recentUnstoredBytes = recentBytes
      $0.reading.window = 16 << 10
    }
  }

  @Test(
    "The subscribers of a burst that is too large read the rest in their turns, in the order of each topic",
    arguments: [false, true])
  func burst(overWebSocket: Bool) throws {
    let harness = try overloaded()
    let client = try subscribe(harness, overWebSocket: overWebSocket, newest: false)
    let mqtt = try RawMQTTClient(harness)
    _ = mqtt.subscribe([(harness.topic(in: 0), 0b100)])
    for number in 0..<600 {
      harness.publish(harness.topic(in: number % 2), "\(number) ", stored: number % 7 == 6, settling: false)
    }
    harness.settle()
    #expect(harness.edge.fanout.renderings < 10)
    harness.publish(harness.topic(in: 0), "600 ", stored: false)
    let numbers = words(client).compactMap { Int($0) }
    for shard in 0..<2 {
      #expect(numbers.filter { $0 % 2 == shard } == Array(stride(from: shard, through: 600, by: 2)))
    }
    #expect(harness.edge.counters.unstoredDropped == 0)
    #expect(harness.edge.connections.keys.allSatisfy { harness.edge.connections[$0]!.unstoredBacklog == nil })
  }

  @Test(
    "A poll that has an unstored message is not spared the limit for bursts, and gets as much as its limit allows",
    arguments: [1, 7, 1000])
  func burstForPoll(unstoredEvery: Int) throws {
    let harness = try overloaded(shards: 1)
    let polls = try ["limit=1000", "limit=100&topic=b", "newest=true&topic=c"].map {
      try harness.connect(sending: request("/v1/events?topic=a&wait=30&\($0)"))
    }
    for number in 0..<300 { harness.publish("a", "\(number) ", stored: number % unstoredEvery > 0, settling: false) }
    harness.settle()
    #expect(harness.edge.fanout.renderings < 10)
    #expect(words(polls[0]) == (0..<300).map { "\($0)" })
    #expect(words(polls[1]) == (0..<100).map { "\($0)" })
    #expect(words(polls[2]).last == "299")
  }

  @Test("The members of a large audience share what they take along when a burst cuts them off")
  func burstForMembers() throws {
    let harness = try EdgeHarness(shards: 1) {
      $0.fanout.burstTime = .zero
      $0.userMemory = 1 << 20
    }
    let clients = try (0..<20).map { _ in
      try harness.connect(sending: request("/v1/events?topic=a&format=json", eventStream))
    }
    for number in 0..<700 {
      harness.publish("a", "\(number) \(Self.padding)\(Self.padding)", stored: false, settling: false)
    }
    harness.settle()
    #expect(harness.edge.fanout.renderings == 640)
    #expect(clients.allSatisfy { words($0).count == 700 })
  }

  @Test("A reader that gets a few messages beside a burst need not search the burst")
  func besideBurst() throws {
    let harness = try overloaded(shards: 1, recentBytes: 10_000)
    _ = try harness.connect(sending: request("/v1/events?topic=flood", eventStream))
    let mqtt = try RawMQTTClient(harness)
    _ = mqtt.subscribe([("a", 1)])
    for number in 0..<500 { harness.publish(number % 100 == 0 ? "a" : "flood", "x", stored: false, settling: false) }
    #expect(mqtt.packets().count == 5)
  }

  @Test(
    "A subscriber that cannot read does not lose its part of a burst to the messages of others",
    arguments: [false, true])
  func burstForStalled(newest: Bool) throws {
    let harness = try overloaded(shards: 1, recentBytes: 200_000)
    let slow = try subscribe(harness, overWebSocket: false, newest: newest)
    _ = try harness.connect(sending: request("/v1/events?topic=other/1", eventStream))
    slow.isStalled = true
    for round in 0..<2 {
      for number in 0..<100 {
        harness.publish(
          "t\(round * 100 + number)", "\(round * 100 + number) \(Self.padding)", stored: false, settling: false)
      }
      harness.settle()
    }
    for _ in 0..<1000 { harness.publish("other/1", Self.padding, stored: false) }
    slow.isStalled = false
    harness.settle()
    #expect(words(slow) == (0..<200).map { "\($0)" })
  }

  @Test(
    "With 'newest', a subscriber that was behind ends with the last message of each topic, stored or not",
    arguments: [false, true])
  func newest(overWebSocket: Bool) throws {
    let harness = try EdgeHarness(shards: 1) {
      $0.fanout.recentCacheBytes = 8 << 10
      $0.reading.pageBytes = 8 << 10
    }
    let slow = try subscribe(harness, overWebSocket: overWebSocket, newest: true)
    slow.isStalled = true
    for number in 0..<100 {
      for (topic, isStored) in [("a", true), ("b", false), ("c", number % 2 == 0), ("d", number % 2 == 1)] {
        harness.publish(topic, "\(topic)\(number) \(Self.padding)", stored: isStored)
      }
    }
    #expect(harness.edge.connections.keys.allSatisfy { harness.edge.connections[$0]!.waitingBytes < 4096 })
    slow.isStalled = false
    harness.settle()
    #expect(words(slow).drop { $0.count == 2 } == ["a99", "b99", "c99", "d99"])
  }

  @Test("With 'newest', each cursor of a stream or a poll leads to the last messages that have not arrived")
  func cursors() throws {
    let harness = try EdgeHarness(shards: 2)
    let topics = [harness.topic(in: 0), harness.topic(in: 1), harness.topic(in: 0, "u")]
    for (number, topic) in [0, 1, 2, 0, 1, 0, 0].enumerated() { harness.publish(topics[topic], "\(number) ") }
    let target = "/v1/events?topic=%23&newest=true"
    let events = try harness.connect(sending: request(target + "&since=earliest", eventStream)).events()
    #expect(events.map(\.data).sorted() == ["2 ", "4 ", "6 "])
    for (index, event) in events.enumerated() {
      let rest = words(try harness.connect(sending: request(target + "&cursor=\(event.id)")))
      #expect(rest.map { $0 + " " }.sorted() == events[(index + 1)...].map(\.data).sorted())
    }
    var start = "since=earliest"
    var found = [String]()
    for _ in 0..<7 {
      let poll = try harness.connect(sending: request(target + "&limit=1&\(start)"))
      start = "cursor=\(poll.responses().first?["Tidings-Cursor"] ?? "")"
      found = found + words(poll)
    }
    #expect(Set(found).isSuperset(of: ["2", "4", "6"]) && !found.contains("5"))
  }

  @Test("On one WebSocket, a subscription without 'newest' keeps every message of its topics")
  func mixed() throws {
    let harness = try EdgeHarness(shards: 1)
    let slow = try subscribe(harness, overWebSocket: true, newest: true)
    slow.sendFrame("{\"op\":\"subscribe\",\"id\":2,\"topic\":\"b\"}")
    harness.settle()
    slow.isStalled = true
    for number in 0..<50 { for topic in ["a", "b"] { harness.publish(topic, "\(topic)\(number) \(Self.padding)") } }
    slow.isStalled = false
    harness.settle()
    #expect(
      words(slow).drop { $0.count == 2 }.filter { $0.first == "a" } == ["a49"]
        && words(slow).count { $0.first == "b" } == 50)
  }
}

extension EdgeHarness {
  fileprivate func stopStoring(_ filter: String) throws {
    var settings = ClusterSettings()
    settings.unstored = [try Filter(filter)]
    edge.use(settings)
  }
}
