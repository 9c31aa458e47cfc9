import Core
import EdgeKit
import Testing

@testable import Edge

@Suite("Topics that are closed")
struct ClosedTopicTests {
  private let close = "Tidings-Close: true"

  private func publish(_ harness: EdgeHarness, _ text: String, _ headers: String..., topic: String = "run/1") throws
    -> Int?
  {
    let request = post("/v1/topics/\(topic)", text, headers.isEmpty ? "X: y" : headers.joined(separator: "\r\n"))
    return try harness.connect(sending: request).responses().first?.status
  }

  @Test("A topic is closed with or without a last message, and refuses everything after it, over every protocol")
  func refusals() throws {
    for last in ["", "the end"] {
      let harness = try EdgeHarness()
      #expect(try publish(harness, "a", close, "Idempotency-Key: k", topic: "other") == 200)
      #expect(try publish(harness, last, close) == 200)
      let refused = try #require(try harness.connect(sending: post("/v1/topics/run/1", "late")).responses().first)
      #expect(
        refused.status == 409 && refused.body.contains("This topic is closed")
          && refused.body.contains("\"outcome\":\"refused\""))
      #expect(try publish(harness, "", close) == 409)
      // The publisher that has closed the topic learns that it succeeded.
      #expect(try publish(harness, "a", close, "Idempotency-Key: k", topic: "other") == 200)
      let batch = try harness.connect(
        sending: post("/v1/publish", #"[{"topic":"run/1","data":1},{"topic":"run/2","data":1,"close":true}]"#))
      let results = try #require(batch.responses().first?.body)
      #expect(results.contains("\"status\":409") && results.contains("\"published\":1,\"failed\":1"))
      #expect(try publish(harness, "late", topic: "run/2") == 409)
      let socket = try harness.connect(sending: TestClient.upgrade)
      socket.sendFrame(#"{"op":"publish","ref":1,"topic":"run/1","data":"late"}"#)
      harness.settle()
      #expect(socket.messages().last?.contains("\"code\":\"topic-closed\"") == true)
      let device = try RawMQTTClient(harness)
      device.client.send(RawMQTTClient.publish("run/1", identifier: 7, "late"))
      let answer = try #require(device.packets().last)
      #expect(answer[0] == 0x40 && answer[4] == 0x83)
    }
  }

  @Test(
    "A subscriber gets the last message and a notice, and then its response ends", arguments: ["", "the end"],
    [false, true])
  func liveStream(last: String, isLate: Bool) throws {
    let harness = try EdgeHarness()
    harness.publish("run/1", "first")
    if isLate { #expect(try publish(harness, last, close) == 200) }
    let stream = try harness.connect(sending: request("/v1/events?topic=run/1&since=earliest", eventStream))
    if !isLate {
      #expect(!stream.hasEnded)
      #expect(try publish(harness, last, close) == 200)
    }
    #expect(stream.events().map(\.data).filter { !$0.isEmpty } == ["first"] + (last.isEmpty ? [] : [last]) + ["run/1"])
    #expect(stream.events().last?.type == "tidings.closed")
    #expect(stream.hasEnded)
    // EventSource reconnects, and is told that nothing follows.
    let id = try #require(stream.events().last?.id)
    let again = try harness.connect(
      sending: request("/v1/events?topic=run/1&since=earliest", eventStream, "Last-Event-ID: \(id)"))
    #expect(again.responses().map(\.status) == [204])
    #expect(
      try harness.connect(sending: request("/v1/events?topic=run/1", eventStream)).responses().map(\.status) == [204])
  }

  @Test("With several topics, the stream ends when all of them are closed. With wildcards, it never does")
  func severalTopics() throws {
    let harness = try EdgeHarness()
    let both = try harness.connect(sending: request("/v1/events?topic=run/1&topic=run/2", eventStream))
    let all = try harness.connect(sending: request("/v1/events?topic=run/%2B", eventStream))
    #expect(try publish(harness, "a", close) == 200)
    #expect(!both.hasEnded && !all.hasEnded)
    harness.publish("run/2", "b")
    #expect(try publish(harness, "", close, topic: "run/2") == 200)
    #expect(both.hasEnded && !all.hasEnded)
    for stream in [both, all] {
      #expect(stream.events().map(\.data).filter { !$0.isEmpty } == ["a", "run/1", "b", "run/2"])
    }
    harness.publish("run/3", "c")
    #expect(all.events().last?.data == "c")
  }

  @Test("A stream of an unreachable shard begins nevertheless")
  func slowShard() throws {
    let harness = try EdgeHarness()
    for shard in harness.shards { shard.isSilent = true }
    let stream = try harness.connect(sending: request("/v1/events?topic=run/1", eventStream))
    #expect(stream.received.isEmpty)
    harness.advance(by: .seconds(1))
    #expect(stream.readText().hasPrefix("HTTP/1.1 200"))
  }

  @Test("Polls and long-polls say that nothing follows")
  func polls() throws {
    let harness = try EdgeHarness()
    harness.publish("run/1", "first")
    func poll(_ query: String) throws -> TestClient.Response? {
      try harness.connect(sending: request("/v1/events?topic=run/1\(query)")).responses().first
    }
    #expect(try poll("&since=earliest")?.body.contains("closed") == false)
    let waiting = try harness.connect(sending: request("/v1/events?topic=run/1&wait=60"))
    #expect(try publish(harness, "last", close) == 200)
    let answer = try #require(waiting.responses().first)
    #expect(
      answer.body.contains(#""data":"last"}"#) && answer.body.contains(#""type":"tidings.closed"}"#)
        && answer.body.hasSuffix(#","closed":true}"#))
    let cursor = try #require(answer["Tidings-Cursor"])
    for query in ["&cursor=\(cursor)", "&cursor=\(cursor)&wait=60", "", "&wait=60", "&last=5"] {
      let found = try #require(try poll(query), "\(query)")
      #expect(found.status == 200 && found.body.hasSuffix(#","closed":true}"#), "\(query)")
    }
    // More follows, so the end has not been reached.
    #expect(try poll("&since=earliest&limit=1")?.body.contains(#""closed":true"#) == false)
  }

  @Test("A WebSocket client is told which of its subscriptions has ended, and keeps the others")
  func webSocket() throws {
    let harness = try EdgeHarness()
    #expect(try publish(harness, "old", close, topic: "done") == 200)
    let client = try harness.connect(sending: TestClient.upgrade)
    client.sendFrame(#"{"op":"subscribe","id":"a","topic":"run/1"}"#)
    client.sendFrame(#"{"op":"subscribe","id":"b","topic":"news"}"#)
    client.sendFrame(#"{"op":"subscribe","id":"c","topic":"done"}"#)
    harness.settle()
    #expect(client.messages().filter { $0.contains("\"op\":\"closed\"") } == [#"{"op":"closed","id":"c"}"#])
    #expect(try publish(harness, "last", close) == 200)
    harness.publish("news", "still there")
    let messages = client.messages()
    #expect(
      messages.filter { $0.contains("\"op\":\"closed\"") } == [
        #"{"op":"closed","id":"c"}"#, #"{"op":"closed","id":"a"}"#,
      ])
    #expect(messages.contains { $0.contains("\"data\":\"last\"") } && messages.last?.contains("still there") == true)
    // The ID can be used again.
    client.sendFrame(#"{"op":"subscribe","id":"a","topic":"news"}"#)
    harness.settle()
    #expect(client.messages().last?.contains(#""op":"subscribed","id":"a""#) == true)
  }

  @Test("A durable consumer has acknowledged the last messages when its stream ends", arguments: [false, true])
  func consumer(isLive: Bool) throws {
    let harness = try EdgeHarness()
    let target = "/v1/events?topic=run/1&consumer=c&since=earliest"
    harness.publish("run/1", "first")
    if !isLive { #expect(try publish(harness, "last", close) == 200) }
    let stream = try harness.connect(sending: request(target, eventStream))
    if isLive { #expect(try publish(harness, "last", close) == 200) }
    harness.advance(by: .seconds(2))
    #expect(stream.hasEnded && stream.events().map(\.data).filter { !$0.isEmpty } == ["first", "last", "run/1"])
    #expect(try harness.connect(sending: request(target, eventStream)).responses().map(\.status) == [204])
    let socket = try harness.connect(sending: TestClient.upgrade)
    socket.sendFrame(#"{"op":"subscribe","id":"s","topics":["run/1"],"consumer":"w","since":"earliest"}"#)
    harness.settle()
    socket.sendFrame(#"{"op":"subscribe","id":"t","consumer":"w"}"#)
    harness.settle()
    #expect(socket.messages().filter { $0.contains(#""data":"last""#) }.count == 1)
    #expect(socket.messages().filter { $0.contains(#""op":"closed""#) }.count == 2)
  }

  @Test("An MQTT 5 client closes a topic with a user property, and receives the same")
  func mqtt() throws {
    let harness = try EdgeHarness()
    let device = try RawMQTTClient(harness)
    _ = device.subscribe([("run/1", options: 0)])
    device.client.send(
      RawMQTTClient.publish(
        "run/1", identifier: 7, properties: RawMQTTClient.userProperty("tidings-close", "true"), "last"))
    let packets = device.packets()
    let delivered = try #require(packets.first { $0[0] & 0xf0 == 0x30 })
    #expect(String(decoding: delivered, as: UTF8.self).contains("tidings-close"))
    #expect(try publish(harness, "late") == 409)
  }

  @Test("A slow subscriber receives everything before its response ends")
  func slowSubscriber() throws {
    let harness = try EdgeHarness { $0.fanout.readerBuffer = 64 << 10 }
    let slow = try harness.connect(sending: request("/v1/events?topic=run/1", eventStream), buffer: 4096)
    slow.isStalled = true
    let text = String(repeating: "x", count: 1000)
    for _ in 0..<300 { harness.publish("run/1", text) }
    #expect(try publish(harness, "the end", close) == 200)
    #expect(!slow.hasEnded)
    slow.isStalled = false
    harness.settle()
    harness.advance(by: .seconds(2))
    #expect(slow.events().filter { $0.data == text }.count == 300)
    #expect(slow.events().last?.type == "tidings.closed" && slow.hasEnded)
  }
}
