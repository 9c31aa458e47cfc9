import Core
import ShardAPI
import Testing

@testable import Edge

@Suite("Durable consumers")
struct ConsumerTests {
  private func cursor(_ harness: EdgeHarness, _ name: String) throws -> Cursor {
    try #require(harness.shards.lazy.compactMap { $0.cursor(ofConsumer: name) }.first)
  }

  @Test("A consumer continues after the last message that its stream received")
  func stream() throws {
    let harness = try EdgeHarness()
    for number in 0..<5 { harness.publish("c/\(number)", "\(number)") }
    let target = "/v1/events?topic=c/%23&consumer=reader&since=earliest"
    let first = try harness.connect(sending: request(target, eventStream))
    #expect(first.events().count == 5)
    harness.advance(by: .seconds(2))
    first.close()
    harness.settle()
    for number in 5..<9 { harness.publish("c/\(number)", "\(number)") }
    let second = try harness.connect(sending: request("/v1/events?consumer=reader", eventStream))
    #expect(second.events().map(\.data).sorted() == ["5", "6", "7", "8"])
    harness.advance(by: .seconds(2))
    #expect(try cursor(harness, "reader").description == harness.end)
  }

  @Test("The cursor of an idle consumer follows the log after a minute or 100 entries, and its own message at once")
  func idle() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a&consumer=c&since=latest", eventStream))
    let shard = harness.shard(of: "a")
    let other = try #require((0...).lazy.map { "other-\($0)" }.first { harness.shard(of: $0).id == shard.id })
    func follows(_ count: Int, messagesTo topic: String, within seconds: Int) throws -> Bool {
      for _ in 0..<count { harness.publish(topic, "x") }
      harness.advance(by: .seconds(seconds))
      return try cursor(harness, "c")[shard.id] == shard.committed
    }
    harness.advance(by: .seconds(15))
    #expect(try !follows(1, messagesTo: other, within: 30))
    #expect(try follows(0, messagesTo: other, within: 30))
    #expect(try follows(100, messagesTo: other, within: 2))
    #expect(try follows(1, messagesTo: "a", within: 2))
    #expect(client.events().count == 1)
  }

  @Test("Polls acknowledge the previous response, unless acknowledgement is explicit")
  func poll() throws {
    let harness = try EdgeHarness()
    harness.publish("a", "1")
    let client = try harness.connect(sending: request("/v1/events?topic=a&consumer=c&since=earliest&ack=explicit"))
    #expect(client.responses().first?.body.contains("\"1\"") == true)
    client.send(request("/v1/events?consumer=c"))
    harness.settle()
    let answer = try #require(client.responses().first)
    #expect(answer.body.contains("\"1\""))
    client.send(request("/v1/events?consumer=c"))
    harness.settle()
    #expect(client.responses().first?.body.contains("\"events\":[]") == true)
  }

  @Test(
    "A response waits until its acknowledgement is stored, so that the next poll does not repeat it on another node")
  func acknowledgesBeforeResponse() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a&consumer=c&since=earliest&wait=25"))
    for shard in harness.shards { shard.delaysConsumerReplies = true }
    harness.publish("a", "hello")
    harness.settle()
    #expect(client.responses().isEmpty)
    for shard in harness.shards { shard.releaseDelayedReplies() }
    harness.settle()
    #expect(client.responses().first?.body.contains("hello") == true)
  }

  @Test("Messages that wait for a full socket are not acknowledged")
  func acknowledgesOnlySentMessages() throws {
    let harness = try EdgeHarness()
    for _ in 0..<50 { harness.publish("a", String(repeating: "x", count: 1000), settling: false) }
    harness.settle()
    let client = try harness.connect(buffer: 4096)
    client.isStalled = true
    client.send(request("/v1/events?topic=a&consumer=c&since=earliest", eventStream))
    harness.settle()
    harness.advance(by: .seconds(3))
    #expect(try cursor(harness, "c")[harness.shard(of: "a").id] == .zero)
    client.isStalled = false
    harness.advance(by: .seconds(3))
    #expect(try cursor(harness, "c")[harness.shard(of: "a").id] == Offset(50))
  }

  @Test("A list with a consumer that cannot be decoded says that it is incomplete")
  func invalidItem() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].listedConsumers = [OwnedItem(id: Bytes("one\0"))]
    let client = try harness.connect()
    client.send(request("/v1/consumers"))
    harness.settle()
    #expect(client.responses().first?.body.contains(#""missing":["shard 0"]"#) == true)
  }

  @Test("Consumers are listed, shown, acknowledged and deleted")
  func routes() throws {
    let harness = try EdgeHarness()
    for _ in 0..<3 { harness.publish("a", "x") }
    let client = try harness.connect()
    for name in ["one", "two"] {
      client.send(request("/v1/events?topic=a&consumer=\(name)&ack=explicit&since=earliest"))
    }
    let position = Position(harness.shard(of: "a").id, Offset(2))
    client.send(post("/v1/consumers/one/ack", "{\"cursor\":\"\(harness.cursor([position]))\"}"))
    client.send(
      request("/v1/consumers") + request("/v1/consumers/one") + request("/v1/consumers/two", method: "DELETE"))
    client.send(
      request("/v1/consumers/two") + post("/v1/consumers/one/ack", "{}") + request("/v1/events?topic=b&consumer=one"))
    harness.settle()
    harness.advance(by: .seconds(3))
    let answers = client.responses()
    #expect(answers.map(\.status) == [200, 200, 200, 200, 200, 204, 404, 400, 409])
    #expect(answers[3].body.all(between: "\"name\":\"", and: "\"") == ["one", "two"])
    #expect(answers[4].body.contains(harness.cursor([position])))
  }
}
