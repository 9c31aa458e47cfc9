import Core
import EdgeKit
import HTTP
import Hosting
import Linux
import ShardAPI
import Testing

@testable import Edge
@testable import HTTPServer

@Suite("Publishing")
struct PublishingTests {
  @Test("The values of the headers are stored with the message")
  func headers() throws {
    let harness = try EdgeHarness()
    let text = post(
      "/v1/topics/a%2Fb", "{}", "Content-Type: application/json", "Tidings-Event: made", "Idempotency-Key: k1",
      "Tidings-TTL: 30s")
    let client = try harness.connect(sending: text + text)
    let answers = client.responses()
    #expect(answers.map(\.status) == [200, 200])
    #expect(answers[0].body.contains("\"duplicate\":false") && answers[1].body.contains("\"duplicate\":true"))
    let shard = harness.shard(of: "a/b")
    try #require(shard.log.count == 1)
    let record = shard.log[0].view
    #expect(record.type.elementsEqual("made".utf8) && record.contentType.elementsEqual("application/json".utf8))
    #expect(record.timeToLiveMilliseconds == 30_000)
    #expect(record.flags == [.text, .json])
  }

  @Test("If-Match accepts the topic's newest offset as a number, a position or a cursor")
  func condition() throws {
    let harness = try EdgeHarness()
    let position = harness.publish("a", "1")
    let client = try harness.connect()
    func status(_ condition: String) throws -> Int {
      client.send(post("/v1/topics/a", "x", "If-Match: \(condition)"))
      harness.settle()
      return try #require(client.responses().first).status
    }
    #expect(try status("0") == 412)
    #expect(try status("\"1\"") == 200)
    #expect(try status("\(position.shard).2") == 200)
    #expect(try status("\"\(harness.cursor([Position(position.shard, Offset(3))]))\"") == 200)
    #expect(try status("W/what") == 400)
    #expect(try status("3") == 412)
  }

  @Test("With Tidings-Ack: none the response does not wait for the commit")
  func accepted() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: post("/v1/topics/a", "x", "Tidings-Ack: none"))
    #expect(client.responses().first?.status == 202)
    #expect(harness.shard(of: "a").log.count == 1)
  }

  @Test(
    "Invalid publishes are rejected",
    arguments: [
      ("/v1/topics/%23", "", 400), ("/v1/topics/$SYS/x", "", 403), ("/v1/topics/a", "Tidings-TTL: soon", 400),
      ("/v1/topics/a", "Tidings-Ack: maybe", 400),
      ("/v1/topics/a", "Content-Type: nonsense", 415), ("/v1/topics/a", "Idempotency-Key: ", 400),
    ])
  func refused(target: String, header: String, status: Int) throws {
    let harness = try EdgeHarness()
    let text = header.isEmpty ? post(target, "x") : post(target, "x", header)
    let client = try harness.connect(sending: text + request("/healthz"))
    #expect(client.responses().map(\.status) == [status, 200])
    #expect(harness.shards.allSatisfy { $0.log.isEmpty })
  }

  @Test(
    "A batch returns one result per message, in order, regardless of which shard replies first",
    arguments: ["array", "lines"])
  func batch(form: String) throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: 4)
    var events = (0..<20).map { "{\"topic\":\"t\($0)\",\"data\":{\"n\":\($0)}}" }
    events[7] = "{\"topic\":\"a/#\",\"data\":1}"
    events[9] = "{\"topic\":\"$x\",\"data\":1}"
    events[11] = "{\"topic\":\"b\",\"data_base64\":\"//8=\",\"retain\":true,\"ttl\":\"1m\",\"type\":\"bin\"}"
    let body = form == "array" ? "[" + events.joined(separator: ",") + "]" : events.joined(separator: "\n") + "\n"
    let type = form == "array" ? "application/json" : "application/x-ndjson"
    let answer = try #require(
      try harness.connect(sending: post("/v1/publish", body, "Content-Type: \(type)")).responses().first)
    #expect(answer.status == 200)
    #expect(answer.body.contains("\"published\":18,\"failed\":2}"))
    #expect(answer.body.contains("{\"index\":7,\"error\":") && answer.body.contains("{\"index\":9,\"error\":"))
    #expect(
      answer.body.all(between: "{\"topic\":\"t", and: "\"").compactMap { Int($0) }
        == (0..<20).filter { ![7, 9, 11].contains($0) })
    let record = try #require(harness.shard(of: "b").log.first { $0.topic == Bytes("b") }).view
    #expect(record.payload.elementsEqual([0xff, 0xff]) && record.flags == [.retain])
  }

  @Test(
    "A plain event of a batch is stored or refused like one that is decoded",
    arguments: [
      #""data":"é""#, #""data":"""#, #""data" : {"a":"\n"} "#, #""data":"a\nb""#, #""type":"t","data":null"#,
      #""data":1,"data":2"#, #""type":"tidings.x","data":1"#, #""key":1,"data":1"#,
    ], [false, true])
  func plainEvents(members: String, isLine: Bool) throws {
    func records(adding member: String) throws -> [String] {
      let harness = try EdgeHarness()
      let event = "{\"topic\":\"p\",\(members)\(member)}"
      let type = isLine ? "application/x-ndjson" : "application/json"
      let client = try harness.connect(
        sending: post("/v1/publish", isLine ? "\n " + event : "[\(event)]", "Content-Type: \(type)"))
      #expect(client.responses().first?.status == 200)
      return harness.shard(of: "p").log.map {
        "\($0.view.flags) \([$0.view.type, $0.view.contentType, $0.view.payload].map { Array($0) })"
      }
    }
    #expect(try records(adding: "") == records(adding: ",\"retain\":false"))
  }

  @Test("A batch is discarded after its client has disconnected and its messages have been published")
  func batchOfClosedConnection() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.send(
      post(
        "/v1/publish", "[{\"topic\":\"a\",\"data\":1},{\"topic\":\"b\",\"data\":2}]", "Content-Type: application/json"))
    harness.edge.flushOutput()
    client.close()
    harness.settle()
    #expect(harness.edge.connectionCount == 0)
  }

  @Test("Invalid JSON in a batch is rejected with line and column")
  func badBatch() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(
      sending: post("/v1/publish", "[{\"topic\":\n  x}]", "Content-Type: application/json"))
    let answer = try #require(client.responses().first)
    #expect(answer.status == 400)
    #expect(answer.body.contains("line 2"))
  }

  @Test("Binary payloads are delivered as base64, JSON as JSON, and text as a string")
  func payloads() throws {
    let harness = try EdgeHarness()
    let stream = try harness.connect(sending: request("/v1/events?topic=p&format=json", eventStream))
    let bare = try harness.connect(sending: request("/v1/events?topic=p", eventStream))
    let client = try harness.connect()
    client.send(post("/v1/topics/p", "{\"a\": 1}", "Content-Type: application/json"))
    client.send(Array(post("/v1/topics/p", "xx").utf8.dropLast(2)) + [0xff, 0x00])
    client.send(post("/v1/topics/p", "{\"a\": 1}"))
    harness.settle()
    let data = stream.events().map(\.data)
    try #require(data.count == 3)
    #expect(data[0].contains("\"data\":{\"a\": 1}"))
    #expect(data[1].contains("\"data_base64\":\"/wA=\""))
    #expect(data[2].contains("\"data\":\"{\\\"a\\\": 1}\""))
    #expect(bare.events().map(\.data) == ["{\"a\": 1}", "/wA=", "{\"a\": 1}"])
  }

  @Test("Continuous publishing does not accumulate memory for topics")
  func topics() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    let text = post("/v1/topics/\(String(repeating: "t", count: 500))", "x")
    client.send(text)
    harness.turn()
    for _ in 0..<2000 {
      // The next request arrives before the previous one has its response.
      client.send(text)
      harness.turn()
    }
    harness.settle()
    #expect(client.responses().count == 2001)
    guard let key = harness.edge.connections.keys.first,
      let session = harness.edge.connections[key]?.session as? HTTPSession
    else {
      Issue.record("the connection does not exist")
      return
    }
    let capacity = session.responses.topics.capacity
    #expect(capacity < 64 << 10)
  }
}
