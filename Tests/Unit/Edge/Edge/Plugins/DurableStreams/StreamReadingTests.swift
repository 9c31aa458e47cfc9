import Testing

@Suite("Reading a durable stream")
struct StreamReadingTests {
  @Test(
    "A read that reaches a replica which is behind goes to the leader, and never ends the stream early",
    arguments: [0, 1, 2])
  func duringElection(readsBehind: Int) throws {
    let harness = try EdgeHarness(shards: 1)
    let writer = try harness.connect(sending: post("/v1/topics/a", "text", "Content-Type: text/plain"))
    #expect(writer.responses().map(\.status) == [200])
    harness.shards[0].readsBehind = readsBehind
    let reader = try harness.connect(sending: post("/v1/streams/a", "", method: "GET"))
    let response = try #require(reader.responses().first)
    let expected = readsBehind < 2 ? 200 : 503
    #expect(response.status == expected)
    if expected == 200 { #expect(response.body == "text") }
  }
}
