import Core
import EdgeKit
import Testing

@testable import Edge

/// One publisher sends 60 numbered messages to ten topics in four shards, faster than the clock of the shards advances.
@Suite("Order of one publisher's messages over several topics")
struct PublishOrderTests {
  let numbers = (0..<60).map { "\($0)" }

  private func publish(_ harness: EdgeHarness, by publisher: TestClient? = nil) throws {
    let publisher = try publisher ?? harness.connect()
    publisher.send(numbers.map { post("/v1/topics/n/\((Int($0) ?? 0) * 7 % 10)", $0) }.joined())
    harness.settle()
    #expect(publisher.responses().map(\.status) == numbers.map { _ in 200 })
  }

  @Test("A stream that reads old messages receives them in the order of publishing", arguments: [Int.max, 300])
  func log(pageBytes: Int) throws {
    let harness = try EdgeHarness()
    for shard in harness.shards { shard.pageBytes = pageBytes }
    try publish(harness)
    let client = try harness.connect(sending: request("/v1/events?topic=n/%2B&since=earliest", eventStream))
    #expect(client.events().map(\.data) == numbers)
    #expect(client.lastEventID == harness.end)
  }

  @Test("Polls return them in the order of publishing, page by page")
  func poll() throws {
    let harness = try EdgeHarness()
    try publish(harness)
    var cursor = "since=earliest"
    var received: [String] = []
    for _ in 0..<10 {
      let client = try harness.connect(
        sending: request("/v1/events?topic=n/%2B&limit=7&\(cursor)", "Accept: application/json"))
      let answer = try #require(client.responses().first)
      for part in answer.body.split(separator: "\"data\":\"").dropFirst() {
        received.append(String(part.prefix { $0 != "\"" }))
      }
      cursor = "cursor=\(answer["Tidings-Cursor"] ?? "")"
    }
    #expect(received == numbers)
  }

  @Test("A subscriber that was disconnected receives them in the order of publishing", arguments: 1...5)
  func resumed(seed: UInt64) throws {
    let harness = try EdgeHarness()
    let first = try harness.connect(sending: request("/v1/events?topic=n/%2B", eventStream))
    let start = first.lastEventID
    first.close()
    try publish(harness)
    harness.delays = SeededGenerator(seed: seed)
    let second = try harness.connect(sending: request("/v1/events?topic=n/%2B", eventStream, "Last-Event-ID: \(start)"))
    #expect(second.events().map(\.data) == numbers)
  }

  // MARK: Clients that accept messages slowly

  /// Publishes `count` numbered messages to each of two shards.
  private func fill(_ harness: EdgeHarness, _ count: Int) {
    let topics = [harness.topic(in: 0, "p/"), harness.topic(in: 1, "p/")]
    for number in 0..<count { for topic in topics { harness.publish(topic, "\(number)", settling: false) } }
    harness.settle()
  }

  /// Subscribes from the oldest message.
  private func subscribe(_ client: RawMQTTClient, _ filter: String, _ identifier: UInt8) -> [[UInt8]] {
    let cursor = RawMQTTClient.userProperty("tidings-cursor", client.harness.cursor([]))
    return client.subscribe([(filter, 1)], identifier: identifier, properties: cursor)
  }

  /// The topic and payload of each PUBLISH packet with QoS 1, and its packet identifier.
  private func messages(_ packets: [[UInt8]]) -> [(text: String, identifier: [UInt8])] {
    packets.filter { $0[0] & 0xf0 == 0x30 }.map { packet in
      let body = packet.drop { $0 != UInt8(ascii: "p") }
      let topic = body.prefix { $0 > 0x20 }
      let payload = body.dropFirst(topic.count + 3)
      return (
        "\(String(decoding: topic, as: UTF8.self))=\(String(decoding: payload, as: UTF8.self))",
        Array(body.dropFirst(topic.count).prefix(2))
      )
    }
  }

  @Test("A subscription that is added while an earlier one waits for its client loses and repeats nothing")
  func addedSubscription() throws {
    let harness = try EdgeHarness(shards: 2)
    fill(harness, 1500)
    let client = try RawMQTTClient(harness)
    var unread = messages(subscribe(client, "p/+", 1))
    #expect(unread.count < 3000)
    unread += messages(subscribe(client, "p/#", 2))
    var received: [String] = []
    while !unread.isEmpty {
      received += unread.map(\.text)
      client.client.send(unread.flatMap { [0x40, 2] + $0.identifier })
      unread = messages(client.packets())
    }
    #expect(received.count == 3000 && Set(received).count == 3000)
  }

  @Test("Many acknowledgements at once cause few reads, and a client that accepts nothing keeps no pages in memory")
  func slowClient() throws {
    let harness = try EdgeHarness(shards: 2)
    let watcher = try harness.connect(sending: request("/v1/events?topic=p/%23", eventStream))
    fill(harness, 1500)
    let client = try RawMQTTClient(harness)
    let first = messages(subscribe(client, "p/#", 1))
    let before = harness.edge.counters.cacheReads
    client.client.send(first.prefix(100).flatMap { [0x40, 2] + $0.identifier })
    #expect(messages(client.packets()).count == 100)
    #expect(harness.edge.counters.cacheReads - before < 20)
    for shard in harness.shards { shard.expire(before: Offset(2)) }
    harness.advance(by: .seconds(3))
    #expect(harness.edge.report().clients.queuedBytes == 0)
    watcher.close()
  }
}
