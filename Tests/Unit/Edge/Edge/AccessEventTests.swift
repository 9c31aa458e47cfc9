import Access
import Core
import Testing

@testable import Edge

@Suite("Events about access")
struct AccessEventTests {
  @Test("An administrator receives refusals, changes and commands as messages; others do not")
  func events() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let topic = "topic=$tidings/access&since=earliest"
    let admin = try harness.connect(sending: request("/v1/events?\(topic)", eventStream, try fixture.bearer("root")))
    #expect(try fixture.status(request("/v1/events?\(topic)", try fixture.bearer("reader"))) == 403)
    #expect(try fixture.status(post("/v1/topics/news/1", "x")) == 401)
    #expect(try fixture.status(request("/v1/cluster", "Authorization: Bearer wrong")) == 401)
    _ = try fixture.status(post("/v1/cluster/nodes/b/drain", "", try fixture.bearer("root")))
    harness.advance(by: .seconds(2))
    let stream = try harness.connect(
      sending: request("/v1/events?topic=orders/1", eventStream, try fixture.bearer("reader")))
    try fixture.setRules("user root admin")
    #expect(stream.hasEnded)
    harness.settle()
    let events = admin.events().filter { !$0.data.isEmpty }
    #expect(
      events.map(\.type) == [
        "command", "sign-in-refused", "request-refused", "request-refused", "rules-changed", "access-revoked",
      ])
    guard events.count == 6 else { return }
    #expect(events[0].data.contains(#""user":"root","detail":"drain b""#))
    #expect(events[1].data.contains(#""count":1,"detail":"The token is refused"#))
    // Nobody is blamed for the requests of others.
    #expect(!events[2].data.contains("user") && events[3].data.contains(#""count":1,"user":"reader""#))
    #expect(events[5].data.contains(#""count":1,"user":"reader""#))
  }

  @Test("An administrator can ask whether a client may do something, and why")
  func explanations() throws {
    let fixture = try AccessFixture()
    func explain(_ query: String, _ user: String = "root") throws -> TestClient.Response? {
      try fixture.harness.connect(sending: request("/v1/access?\(query)", try fixture.bearer(user))).responses().first
    }
    #expect(try explain("")?.body == #"{"enforced":true,"user":"root","admin":true,"status":true}"#)
    #expect(try explain("", "reader")?.body == #"{"enforced":true,"user":"reader","admin":false,"status":false}"#)
    #expect(try explain("", "viewer")?.body == #"{"enforced":true,"user":"viewer","admin":false,"status":true}"#)
    #expect(
      try explain("user=reader&action=subscribe&topic=orders/1")?.body.contains(
        #""allowed":true,"reason":"line 2 allows"#) == true)
    #expect(
      try explain("action=subscribe&topic=orders/1")?.body.contains(#""allowed":false,"reason":"no rule allows it""#)
        == true)
    #expect(try explain("action=fly")?.status == 400 && explain("action=subscribe&topic=a/%23/b")?.status == 400)
    #expect(try explain("action=status", "reader")?.status == 403)
  }
}
