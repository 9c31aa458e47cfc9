import Core
import EdgeKit
import HTTPServer
import MQTTServer
import Testing

@testable import Edge

/// Another event loop has adopted a split, and has delivered the first two messages of the new shard.
@Suite("A cursor that is ahead of a split")
struct AheadOfSplitTests {
  static let ways = ["poll", "longpoll", "sse", "ndjson", "websocket", "mqtt", "consumer", "history"]

  private let harness: EdgeHarness
  private let topic: String

  init() throws {
    harness = try EdgeHarness(shards: 1)
    let map = try ShardMap(1).adding(ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(1)))
    harness.edge.clusterSettings.plannedMap = ShardMap(2)
    topic = try #require((0..<100).map { "t\($0)" }.first { map.shard(of: Bytes($0)) == ShardID(1) })
  }

  private func resume(over way: String) throws -> TestClient {
    let cursor = Cursor(cluster: EdgeHarness.cluster, positions: [Position(ShardID(1), Offset(3))]).description
    let events = "/v1/events?topic=\(topic)&cursor=\(cursor)"
    let client = try harness.connect(speaking: way == "mqtt" ? .mqtt : .http)
    switch way {
    case "longpoll": client.send(request(events + "&wait=30"))
    case "sse": client.send(request(events, eventStream))
    case "ndjson": client.send(request(events, "Accept: application/x-ndjson"))
    case "consumer": client.send(request(events + "&consumer=c"))
    case "history": client.send(request("/v1/history?topic=\(topic)&before=1.3"))
    case "websocket":
      client.send(TestClient.upgrade)
      harness.settle()
      client.sendFrame(#"{"op":"subscribe","id":1,"topic":"\#(topic)","cursor":"\#(cursor)"}"#)
    case "mqtt":
      client.send(RawMQTTClient.packet(0x10, RawMQTTClient.text("MQTT") + [5, 2, 0, 0, 0] + RawMQTTClient.text("a")))
      harness.settle()
      let property = RawMQTTClient.userProperty("tidings-cursor", cursor)
      let head: [UInt8] = [0, 1, UInt8(property.count)]
      client.send(RawMQTTClient.packet(0x82, head + property + RawMQTTClient.text(topic) + [0]))
    default: client.send(request(events))
    }
    harness.settle()
    return client
  }

  private func numbersAfterSplit(_ client: TestClient) throws -> [Int] {
    try harness.split(harness.shards[0])
    for number in 1...3 { harness.publish(topic, "<\(number)>", settling: false) }
    harness.advance(by: .seconds(4))
    return (1...3).filter { client.text.contains("<\($0)>") }
  }

  @Test("It waits for the split, and continues exactly at its position", arguments: ways)
  func waits(way: String) throws {
    let client = try resume(over: way)
    harness.advance(by: .seconds(1))
    #expect(try numbersAfterSplit(client) == [way == "history" ? 1 : 3], "\(client.text)")
    #expect(!client.hasEnded)
  }

  @Test("Without the split, it fails like a read of a shard that does not answer", arguments: ways)
  func givesUp(way: String) throws {
    let client = try resume(over: way)
    harness.advance(by: .seconds(4))
    if way == "mqtt" {
      // An MQTT client keeps its connection, and the edge tries again.
      #expect(try numbersAfterSplit(client) == [3])
    } else {
      #expect(client.hasEnded || client.text.contains("HTTP/1.1 503"), "\(client.text)")
    }
    #expect(harness.edge.reading.splitWaiters.isEmpty)
  }
}

extension TestClient {
  fileprivate var text: String { String(decoding: received, as: UTF8.self) }
}
