import ShardAPI
import Streams
import Testing

@Suite("Creating a durable stream")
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
}
