import Core
import Testing

@testable import Edge

@Suite("Publishes with the same headers on one connection")
struct RepeatedPublishTests {
  private func publish(_ topics: String..., with header: String, _ client: TestClient, _ harness: EdgeHarness) -> [Int]
  {
    client.send(topics.map { post("/v1/topics/\($0)", "to \($0)", header) }.joined())
    harness.settle()
    return client.responses().suffix(topics.count).map(\.status)
  }

  @Test("Each has its own topic and body, and other requests in between do not change its headers")
  func ownTopics() throws {
    let harness = try EdgeHarness(shards: 1)
    let subscriber = try harness.connect(sending: request("/v1/events?topic=%23", eventStream))
    let client = try harness.connect()
    #expect(
      publish("a", "a/longer", "%2B", "$SYS", "", "%zz", "b", with: "Tidings-Event: one", client, harness) == [
        200, 200, 400, 403, 400, 400, 200,
      ])
    client.send(request("/healthz"))
    #expect(
      publish("c", with: "Tidings-Event: one", client, harness)
        + publish("d", with: "Tidings-Event: two", client, harness) == [200, 200])
    #expect(
      subscriber.events().map { "\($0.type) \($0.data)" } == [
        "one to a", "one to a/longer", "one to b", "one to c", "two to d",
      ])
  }

  @Test("Each is checked against the current rules, and against the end of its token")
  func access() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let token = try fixture.bearer("writer", expiresIn: 5)
    let client = try harness.connect()
    #expect(publish("orders/1", "news/1", "orders/2", with: token, client, harness) == [200, 403, 200])
    try fixture.setRules("user writer publish news/#")
    #expect(publish("orders/1", "news/1", with: token, client, harness) == [403, 200])
    harness.loop.move(by: .seconds(120))
    #expect(publish("news/1", with: token, client, harness) == [401])
  }

  @Test("They are checked from the moment at which the operator turns access control on")
  func accessTurnedOn() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    #expect(publish("a", "a", with: "Authorization: Bearer wrong", client, harness) == [200, 200])
    harness.edge.setAccess(try AccessFixture.control("anyone subscribe #"))
    #expect(publish("a", with: "Authorization: Bearer wrong", client, harness) == [401])
  }

  @Test("A publisher that sends an empty line after each body stays connected")
  func emptyLines() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    for _ in 0..<15 where !client.hasEnded {
      client.send(post("/v1/topics/a", "x") + "\r\n")
      harness.advance(by: .seconds(1))
    }
    #expect(client.responses().map(\.status) == [Int](repeating: 200, count: 15))
  }

  @Test("Each response of a pipeline has its own topic, position and cursor, also where the offset gets another digit")
  func responses() throws {
    let harness = try EdgeHarness(shards: 1)
    let topics = (1...120).map { $0 % 13 == 0 ? "b" : "a" }
    let responses = try harness.connect(sending: topics.map { post("/v1/topics/\($0)", "x") }.joined()).responses()
    #expect(responses.count == topics.count)
    for (index, response) in responses.enumerated() {
      let cursor = harness.cursor([Position(ShardID(0), Offset(UInt64(index + 1)))])
      #expect(
        response.body.hasPrefix(#"{"topic":"\#(topics[index])","cursor":"\#(cursor)","position":"0.\#(index + 1)","#))
    }
  }
}
