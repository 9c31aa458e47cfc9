import Access
import Core
import EdgeKit
import Testing

@testable import Edge

/// What depends on time, on the files or on memory. `test_rooms.py` checks each transport.
@Suite("Grants for single topics")
struct TopicGrantTests {
  private let fixture: AccessFixture
  private var harness: EdgeHarness { fixture.harness }

  init() throws { fixture = try AccessFixture("anyone subscribe news/#") }

  private func grant(_ topic: String, age: Int64 = 0, life: Int64 = 600) throws -> String {
    let issued = harness.loop.wallTime.milliseconds / 1000 - age
    let claims = #"{"sub":"ann","iat":\#(issued),"exp":\#(issued + life),"tidings":{"topic":"\#(topic)"}}"#
    return try #require(try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes(claims)))
  }

  private func connect(_ grants: [(topic: String, grant: String)]) throws -> TestClient {
    let client = try harness.connect(sending: TestClient.upgrade)
    client.sendFrame(#"{"op":"auth","token":"\#(try fixture.token("ann"))"}"#)
    for (topic, grant) in grants {
      client.sendFrame(#"{"op":"subscribe","id":"\#(topic)","topic":"\#(topic)","grant":"\#(grant)"}"#)
    }
    harness.settle()
    #expect(client.messages().count { $0.contains(#""op":"subscribed""#) } == grants.count)
    return client
  }

  private func heard(_ client: TestClient, among topics: [String]) -> [String] {
    let earlier = client.messages().count
    for topic in topics { harness.publish(topic, "in \(topic)") }
    let received = client.messages().dropFirst(earlier).joined()
    return topics.filter { received.contains("in \($0)") }
  }

  @Test("A subscription ends when its grant expires, unless the client has sent a new one")
  func expiry() throws {
    let client = try connect([("a", try grant("a", life: 10)), ("b", try grant("b", life: 10))])
    harness.advance(by: .seconds(5))
    client.sendFrame(#"{"op":"grant","token":"\#(try grant("b", life: 10))"}"#)
    harness.advance(by: .seconds(7))
    #expect(heard(client, among: ["a", "b"]) == ["b"])
    harness.advance(by: .seconds(6))
    #expect(heard(client, among: ["a", "b"]) == [] && !client.hasEnded)
  }

  @Test(
    "No grant is valid for more than a day, or from the future",
    arguments: [(86_000, 200), (86_401, 403), (-100, 403)] as [(Int64, Int)])
  func longestLife(age: Int64, status: Int) throws {
    let header = "Tidings-Grant: \(try grant("a", age: age, life: 1_000_000))"
    #expect(try fixture.status(request("/v1/events?topic=a", try fixture.bearer("ann"), header)) == status)
  }

  @Test("Changed rules leave the grants, unless they revoke the user")
  func rules() throws {
    let client = try connect([("a", try grant("a"))])
    try fixture.setRules("anyone subscribe other")
    #expect(heard(client, among: ["a"]) == ["a"])
    try fixture.setRules("revoke user ann")
    #expect(heard(client, among: ["a"]) == [] && client.hasEnded)
  }

  @Test("A connection that becomes another user loses its grants")
  func otherUser() throws {
    let client = try connect([("a", try grant("a"))])
    client.sendFrame(#"{"op":"auth","token":"\#(try fixture.token("eve"))"}"#)
    harness.settle()
    #expect(heard(client, among: ["a"]) == [])
  }

  @Test("The grants of a user count against its memory until their connection ends")
  func memory() throws {
    let client = try connect([])
    for number in 0..<400 {
      client.sendFrame(#"{"op":"grant","token":"\#(try grant("rooms/\(number)"))"}"#)
      harness.settle()
    }
    let meter = try #require(harness.edge.connections[slot: 0]?.access.meter)
    #expect(meter.update { $0.filterBytes } > 0)
    client.close()
    harness.settle()
    #expect(meter.update { $0.filterBytes } == 0)
  }
}
