import ShardAPI
import Streams
import Testing

@Suite("Creating and closing a durable stream")
struct StreamCreationTests {
  @Test("A repeated PUT is confirmed, or can be sent again if the stream expires meanwhile", arguments: [false, true])
  func repeated(expires: Bool) throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].refusal = StreamRefusal.alreadyExists(isSame: true).error
    harness.shards[0].hasStreams = !expires
    let client = try harness.connect(sending: post("/v1/streams/a", "x", method: "PUT", "Content-Type: text/plain"))
    let expected = expires ? 503 : 200
    #expect(client.responses().map(\.status) == [expected])
  }

  @Test("A repeated request that has closed the stream says so, also if the stream expires meanwhile")
  func repeatedClosing() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].refusal = StreamRefusal.alreadyAppended(0).error
    harness.shards[0].hasStreams = false
    let request = post(
      "/v1/streams/a", "x", "Content-Type: text/plain", "Stream-Closed: true", "Producer-Id: p", "Producer-Epoch: 0",
      "Producer-Seq: 0")
    let responses = try harness.connect(sending: request).responses()
    #expect(responses.map(\.status) == [204])
    #expect(responses.first?["Stream-Closed"] == "true")
  }
}
