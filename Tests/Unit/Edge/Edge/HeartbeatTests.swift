import Core
import ShardAPI
import Testing

@testable import Edge

@Suite("Idle streams")
struct HeartbeatTests {
  @Test("An idle stream receives heartbeats, and its new cursor once a minute if it has changed")
  func heartbeat() throws {
    let harness = try EdgeHarness()
    let topic = harness.topic(in: 0, "x")
    let other = harness.topic(in: 0, "y")
    let client = try harness.connect(sending: request("/v1/events?topic=\(topic)", eventStream))
    _ = try harness.connect(sending: request("/v1/events?topic=\(other)", eventStream))
    let position = harness.publish(other, "elsewhere")
    let begun = client.chunks.count
    harness.advance(by: .seconds(140))
    let heartbeats = client.chunks.dropFirst(begun).map { String(decoding: $0, as: UTF8.self) }
    #expect(
      heartbeats == [":\n", ":\n", ":\n", ":\nid: \(harness.cursor([position]))\n\n", ":\n", ":\n", ":\n", ":\n"])
  }

  @Test("A stream that starts at a cursor does not receive it again, and the ID of a message replaces a cursor")
  func noIDsWithoutData() throws {
    let harness = try EdgeHarness()
    let position = harness.publish("a", "0")
    for start in ["&cursor=\(harness.cursor([position]))", "&consumer=c&since=latest"] {
      let client = try harness.connect(sending: request("/v1/events?topic=a\(start)", eventStream))
      #expect(!String(decoding: client.body, as: UTF8.self).contains("id:"))
      harness.publish("a", "1")
      harness.advance(by: .seconds(100))
      #expect(String(decoding: client.body, as: UTF8.self).components(of: "id:") == 1)
      client.close()
    }
  }
}
