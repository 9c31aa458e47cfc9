import Core
import EdgeKit
import HTTP
import ShardAPI
import Testing
import WebSocket

@testable import Edge
@testable import Presence

@Suite("Presence")
struct PresenceTests {
  private func socket(_ harness: EdgeHarness) throws -> TestClient { try harness.connect(sending: TestClient.upgrade) }

  private func stream(_ harness: EdgeHarness, _ query: String, accept: String = eventStream) throws -> TestClient {
    try harness.connect(sending: request("/v1/events?topic=t&" + query, accept))
  }

  /// Sends `GET /v1/presence` and returns the response.
  private func query(_ harness: EdgeHarness, _ query: String) throws -> (status: Int, body: String) {
    harness.advance(by: .milliseconds(200))
    let client = try harness.connect(sending: request("/v1/presence?" + query))
    let answer = try #require(client.responses().first)
    return (answer.status, answer.body)
  }

  /// Replaces timestamps, which vary.
  private func withoutTimestamps(_ text: String) -> String {
    text.replacing(/"since":"[^"]*"/, with: "\"since\":\"…\"")
  }

  private func receivedMessages(_ client: TestClient) -> [String] {
    client.messages().filter { !$0.contains("\"welcome\"") && $0 != "ping" }.map(withoutTimestamps)
  }

  @Test("A stream's member is present, counted and listed while the stream is open")
  func streaming() throws {
    let harness = try EdgeHarness()
    let ann = try stream(harness, "enter=room/1&enter=room/2&member=ann&memberData=%7B%20%22a%22%20:%201%7D")
    let again = try stream(harness, "enter=room/1&member=ann&memberData=%7B%22a%22:1%7D")
    let bob = try stream(harness, "enter=room/1&member=bob", accept: "Accept: application/x-ndjson")
    #expect(
      withoutTimestamps(try query(harness, "topic=room/1").body)
        == #"{"topic":"room/1","count":2,"members":[{"id":"ann","data":{"a":1},"since":"…","connections":2},{"id":"bob","since":"…","connections":1}]}"#
    )
    #expect(try query(harness, "topic=room/1&count=true").body == #"{"topic":"room/1","count":2}"#)
    #expect(
      try query(harness, "topic=room/%2B&topic=nowhere&count=true").body
        == #"{"count":3,"topics":[{"topic":"room/1","count":2},{"topic":"room/2","count":1}]}"#)
    #expect(
      withoutTimestamps(try query(harness, "topic=room/1&limit=1").body).hasSuffix(
        #""connections":2}],"truncated":true}"#))
    #expect(
      withoutTimestamps(try query(harness, "topic=room/1&limit=1&after=ann").body)
        == #"{"topic":"room/1","count":2,"members":[{"id":"bob","since":"…","connections":1}]}"#)
    ann.close()
    harness.advance(by: .seconds(11))
    #expect(
      try query(harness, "topic=room/%2B&count=true").body == #"{"count":2,"topics":[{"topic":"room/1","count":2}]}"#)
    again.close()
    bob.close()
    harness.advance(by: .seconds(11))
    #expect(try query(harness, "topic=room/1").body == #"{"topic":"room/1","count":0,"members":[]}"#)
    harness.advance(by: .seconds(3))
    #expect(!harness.presence.registry.isActive)
  }

  @Test("A WebSocket client can enter, change its data and ID, and leave, and watching clients are notified each time")
  func socket() throws {
    let harness = try EdgeHarness()
    let ann = try socket(harness)
    ann.sendFrame(#"{"op":"presence","ref":1,"topic":"r","member":{"id":"ann","data":{"n":1}},"events":true}"#)
    harness.settle()
    #expect(
      receivedMessages(ann) == [
        #"{"op":"entered","ref":1,"topic":"r","member":"ann"}"#,
        #"{"op":"presence","topic":"r","count":1,"members":[{"id":"ann","data":{"n":1},"since":"…"}]}"#,
      ])
    // A client that starts to watch a topic with other watchers receives the list immediately.
    let bob = try socket(harness)
    bob.sendFrame(#"{"op":"presence","id":"x","topic":"r","events":true}"#)
    harness.settle()
    #expect(
      receivedMessages(bob) == [
        #"{"op":"presence","topic":"r","count":1,"members":[{"id":"ann","data":{"n":1},"since":"…"}]}"#
      ])
    for operation in [#""member":{"id":"ann","data":{"n":2}}"#, #""member":{"id":"anna"}"#, #""leave":true"#] {
      ann.sendFrame(#"{"op":"presence","topic":"r",\#(operation)}"#)
      harness.advance(by: .milliseconds(200))
    }
    #expect(
      receivedMessages(bob).dropFirst().elementsEqual([
        #"{"op":"presence","topic":"r","count":1,"joined":[{"id":"ann","data":{"n":2},"since":"…"}],"left":[]}"#,
        #"{"op":"presence","topic":"r","count":1,"joined":[{"id":"anna","since":"…"}],"left":[{"id":"ann"}]}"#,
        #"{"op":"presence","topic":"r","count":0,"joined":[],"left":[{"id":"anna"}]}"#,
      ]))
    #expect(receivedMessages(ann).contains(#"{"op":"left","topic":"r"}"#))
    bob.sendFrame(#"{"op":"presence","ref":2,"topic":"r","events":false}"#)
    harness.settle()
    let count = receivedMessages(bob).count
    #expect(receivedMessages(bob).last == #"{"op":"presence","ref":2,"topic":"r","events":false}"#)
    ann.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"}}"#)
    harness.advance(by: .milliseconds(200))
    #expect(receivedMessages(bob).count == count)
  }

  @Test("A WebSocket that closes leaves all topics that it entered, after the grace period")
  func closedSocketLeaves() throws {
    let harness = try EdgeHarness()
    let ann = try socket(harness)
    let bob = try stream(harness, "presence=a")
    for topic in ["a", "b"] { ann.sendFrame(#"{"op":"presence","topic":"\#(topic)","member":{"id":"ann"}}"#) }
    harness.advance(by: .milliseconds(200))
    #expect(try query(harness, "topic=a&topic=b&count=true").body.hasPrefix(#"{"count":2"#))
    ann.close()
    harness.advance(by: .seconds(9))
    #expect(try query(harness, "topic=a&topic=b&count=true").body.hasPrefix(#"{"count":2"#))
    harness.advance(by: .seconds(2))
    #expect(try query(harness, "topic=a&topic=b&count=true").body == #"{"count":0,"topics":[]}"#)
    #expect(
      bob.events().filter { $0.type == "tidings.presence" }.map { withoutTimestamps($0.data) } == [
        #"{"topic":"a","count":0,"members":[]}"#,
        #"{"topic":"a","count":1,"joined":[{"id":"ann","since":"…"}],"left":[]}"#,
        #"{"topic":"a","count":0,"joined":[],"left":[{"id":"ann"}]}"#,
      ])
  }

  @Test("If the only watcher of a topic reconnects immediately, it receives the full list again")
  func watchAgain() throws {
    let harness = try EdgeHarness()
    let ann = try socket(harness)
    ann.sendFrame(#"{"op":"presence","topic":"a","member":{"id":"ann"}}"#)
    let first = try stream(harness, "presence=a")
    harness.advance(by: .milliseconds(200))
    #expect(first.events().count == 1)
    first.close()
    let second = try stream(harness, "presence=a")
    harness.advance(by: .milliseconds(300))
    #expect(
      second.events().map { withoutTimestamps($0.data) } == [
        #"{"topic":"a","count":1,"members":[{"id":"ann","since":"…"}]}"#
      ])
  }

  @Test("An NDJSON stream contains presence notifications among its events")
  func lines() throws {
    let harness = try EdgeHarness()
    let bob = try stream(harness, "presence=a&enter=a&member=bob", accept: "Accept: application/x-ndjson")
    harness.publish("t", "hello")
    harness.advance(by: .milliseconds(200))
    let lines = bob.lines.map(withoutTimestamps)
    #expect(lines.contains(#"{"presence":{"topic":"a","count":1,"members":[{"id":"bob","since":"…"}]}}"#))
    #expect(lines.contains { $0.contains("hello") })
  }

  @Test("A member stays present between two long-polls, and leaves if no further one follows")
  func longPoll() throws {
    let harness = try EdgeHarness()
    let poll = request("/v1/events?topic=t&wait=20&enter=r&member=ann")
    let client = try harness.connect(sending: poll)
    #expect(try query(harness, "topic=r&count=true").body.contains("\"count\":1"))
    harness.publish("t", "1")
    #expect(client.responses().count == 1)
    harness.advance(by: .seconds(9))
    #expect(try query(harness, "topic=r").body.contains("\"connections\":1"))
    // The next poll uses another connection, and continues the same membership.
    let next = try harness.connect(sending: poll)
    #expect(try query(harness, "topic=r").body.contains("\"connections\":1"))
    harness.publish("t", "2")
    #expect(next.responses().count == 1)
    harness.advance(by: .seconds(9))
    #expect(try query(harness, "topic=r&count=true").body.contains("\"count\":1"))
    harness.advance(by: .seconds(2))
    #expect(try query(harness, "topic=r&count=true").body.contains("\"count\":0"))
  }

  @Test("A member whose client returns in time is never reported as left, and leaves at once if it says so")
  func reloads() throws {
    let harness = try EdgeHarness()
    let watcher = try stream(harness, "presence=r")
    harness.advance(by: .seconds(1))
    for _ in 0..<20 {
      let page = try stream(harness, "enter=r&member=ann")
      harness.advance(by: .seconds(1))
      page.close()
      harness.advance(by: .seconds(9))
    }
    let last = try socket(harness)
    last.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"}}"#)
    harness.advance(by: .seconds(2))
    #expect(watcher.events().count == 2)
    last.sendFrame(#"{"op":"presence","topic":"r","leave":true}"#)
    harness.advance(by: .milliseconds(300))
    #expect(watcher.events().last?.data == #"{"topic":"r","count":0,"joined":[],"left":[{"id":"ann"}]}"#)
  }

  @Test(
    "By default, a client that has gone silently leaves after a minute",
    arguments: ["websocket", "sse", "ndjson", "longpoll"])
  func silentClient(transport: String) throws {
    let harness = try EdgeHarness { $0.edge.heartbeat = EdgeSettings.defaultHeartbeat }
    let accept = [
      "sse": eventStream, "ndjson": "Accept: application/x-ndjson", "longpoll": "Accept: application/json",
    ][transport]
    let client = try accept.map { try stream(harness, "enter=r&member=ann&wait=60", accept: $0) } ?? socket(harness)
    if accept == nil { client.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"}}"#) }
    harness.settle()
    harness.advance(by: .seconds(59))
    #expect(harness.shard(of: "r").presentMembers == 1)
    harness.advance(by: .seconds(2))
    #expect(harness.shard(of: "r").presentMembers == 0)
    switch transport {
    case "websocket": #expect(client.messages().last == "close 1008")
    case "sse": #expect(client.events().last?.type == "tidings.reconnect")
    case "ndjson": #expect(client.lines.contains { $0.hasPrefix(#"{"reconnect":"#) })
    default: #expect(client.responses().first?.status == 204)
    }
  }

  @Test("A stream's member stays while its own user answers the pings", arguments: ["ann", "bob"])
  func answeredPings(sender: String) throws {
    let fixture = try AccessFixture("users subscribe r")
    let harness = fixture.harness
    let client = try harness.connect(
      sending: request("/v1/events?enter=r&presence=r&notify=ping", eventStream, try fixture.bearer("ann")))
    var statuses: Set<Int?> = []
    for _ in 0..<4 {
      harness.advance(by: harness.edge.settings.heartbeat)
      harness.advance(by: .milliseconds(200))
      for ping in client.events().filter({ $0.type == "tidings.ping" }).suffix(1) {
        statuses.insert(try fixture.status(post("/v1/alive", ping.data, try fixture.bearer(sender))))
      }
    }
    let stays = sender == "ann"
    #expect(statuses == [stays ? 204 : 404])
    #expect(client.hasEnded != stays)
    #expect(harness.shard(of: "r").presentMembers == (stays ? 1 : 0))
  }

  @Test("A stream that is due for its renewal while the node drains is not told to connect again at once")
  func renewalWhileDraining() throws {
    let harness = try EdgeHarness()
    let clients = try ["ann", "bob"].map { try stream(harness, "enter=r&member=\($0)") }
    harness.edge.drain(over: .seconds(100))
    harness.advance(by: .seconds(31))
    #expect(clients.allSatisfy { $0.events().isEmpty && $0.hasEnded })
  }

  @Test(
    "A member's WebSocket gets pings although it is busy, and stays while it answers. Other clients need not answer")
  func answeringClient() throws {
    let harness = try EdgeHarness()
    let other = try socket(harness)
    let ann = try socket(harness)
    ann.sendFrame(#"{"op":"subscribe","id":"s","topics":["t"]}"#)
    ann.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"}}"#)
    other.sendFrame(#"{"op":"presence","topic":"r","events":true}"#)
    var answered = 0
    for _ in 0..<20 {
      harness.publish("t", "busy")
      harness.advance(by: .seconds(5))
      let pings = ann.messages().count { $0 == "ping" }
      if pings > answered { ann.sendFrame("", .pong) }
      answered = pings
    }
    #expect(answered == 6 && !ann.hasEnded && !other.hasEnded)
    #expect(harness.shard(of: "r").presentMembers == 1)
  }

  @Test("A rejected member is notified in the format of its transport, and does not enter later")
  func rejectedMember() throws {
    let harness = try EdgeHarness()
    let first = try socket(harness)
    first.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"a"}}"#)
    _ = try stream(harness, "enter=r&member=b")
    _ = try stream(harness, "enter=r&member=c")
    harness.advance(by: .milliseconds(200))
    let late = try stream(harness, "enter=r&member=d")
    let lines = try stream(harness, "enter=r&member=e", accept: "Accept: application/x-ndjson")
    let last = try socket(harness)
    last.sendFrame(#"{"op":"presence","id":"mine","topic":"r","member":{"id":"f"}}"#)
    harness.advance(by: .milliseconds(200))
    #expect(late.events().first?.data.hasPrefix(#"{"topic":"r","code":"presence-full","detail":"#) == true)
    #expect(lines.readText().contains(#"{"presence":{"topic":"r","code":"presence-full","#))
    #expect(receivedMessages(last).last?.hasPrefix(#"{"op":"error","id":"mine","code":"presence-full","#) == true)
    first.sendFrame(#"{"op":"presence","topic":"r","leave":true}"#)
    harness.advance(by: .seconds(2))
    #expect(try query(harness, "topic=r&count=true").body.contains("\"count\":2"))
    // There is space again, so another attempt succeeds.
    last.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"f"}}"#)
    harness.advance(by: .milliseconds(200))
    #expect(receivedMessages(last).last == #"{"op":"entered","topic":"r","member":"f"}"#)
  }

  @Test("A client that does not keep up receives the full list when it has caught up")
  func slow() throws {
    let harness = try EdgeHarness()
    let slow = try harness.connect(sending: TestClient.upgrade, buffer: 4096)
    slow.sendFrame(#"{"op":"presence","topic":"r","events":true}"#)
    harness.settle()
    slow.isStalled = true
    let busy = try socket(harness)
    let filler = String(repeating: "x", count: 1000)
    for number in 0..<300 {
      busy.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"busy","data":"\#(number)\#(filler)"}}"#)
      harness.advance(by: .milliseconds(110))
    }
    slow.isStalled = false
    for _ in 0..<5 { harness.advance(by: .milliseconds(200)) }
    let messages = receivedMessages(slow)
    #expect(messages.count < 290)
    #expect(messages.last?.contains(#""members":[{"id":"busy","data":"299"#) == true)
    busy.sendFrame(#"{"op":"presence","topic":"r","leave":true}"#)
    harness.advance(by: .seconds(1))
    #expect(
      receivedMessages(slow).last == #"{"op":"presence","topic":"r","count":0,"joined":[],"left":[{"id":"busy"}]}"#)
  }

  @Test(
    "Invalid presence parameters are rejected with their name",
    arguments: [
      ("enter=a", "Add member=NAME to enter=TOPIC"), ("member=ann", "member=NAME requires enter=TOPIC"),
      ("memberData=1", "memberData requires"), ("enter=a/%23&member=ann", "wildcards"),
      ("enter=&member=ann", "at least one character"),
      ("presence=a/%2B", "wildcards"), ("enter=a/+&member=ann", "wildcards"), ("enter=a&member=", "1 to 128 bytes"),
      ("enter=a&member=" + String(repeating: "n", count: 129), "1 to 128 bytes"),
      ("enter=a&member=a%0Ab", "1 to 128 bytes"),
      ("enter=a&member=ann&memberData=%7B", "not JSON"),
      (
        "enter=a&member=ann&memberData=%22" + String(repeating: "n", count: 1023) + "%22",
        "at most 1024 bytes, but it has 1025"
      ),
      ((0...256).map { "enter=t\($0)" }.joined(separator: "&") + "&member=ann", "at most 256 topics"),
      ((0...256).map { "presence=t\($0)" }.joined(separator: "&"), "at most 256 topics"),
    ])
  func wrongRequests(query: String, detail: String) throws {
    let harness = try EdgeHarness()
    for accept in [eventStream, "Accept: application/x-ndjson", "Accept: application/json"] {
      let client = try stream(harness, "wait=5&" + query, accept: accept)
      let answer = try #require(client.responses().first)
      #expect(answer.status == 400)
      #expect(answer.body.contains(detail), "\(answer.body)")
    }
    #expect(!harness.presence.registry.isActive)
  }

  @Test(
    "Presence parameters that a request type does not support are rejected, and so are reserved topics",
    arguments: [
      ("/v1/events?topic=t&presence=a", 400, "requires a stream"),
      ("/v1/events?topic=t&wait=5&presence=a", 400, "requires a stream"),
      ("/v1/events?topic=t&enter=a&member=ann", 400, "wait=SECONDS"),
      ("/v1/events?topic=t&wait=9&enter=%24SYS/a&member=ann", 403, "reserved for the system"),
      ("/v1/history?topic=t&presence=a", 400, "only at /v1/events"), ("/v1/presence", 400, "Add topic=FILTER"),
      ("/v1/presence?topic=a/%23/b", 400, "'#' must be the last level"),
      ("/v1/presence?topic=a&limit=0", 400, "from 1 to 1000"),
      ("/v1/presence?topic=a&limit=1001", 400, "from 1 to 1000"),
      ("/v1/presence?topic=a&count=yes", 400, "count must be"),
      ("/v1/presence?topic=a/%2B&after=ann", 400, "a single topic"),
      ("/v1/presence?topic=a&after=", 400, "1 to 128 bytes"),
      ("/v1/presence?topic=a&who=me", 400, "Unknown parameter 'who'"),
    ])
  func refused(target: String, status: Int, detail: String) throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request(target))
    let answer = try #require(client.responses().first)
    #expect(answer.status == status)
    #expect(answer.body.contains(detail), "\(answer.body)")
  }

  @Test(
    "Invalid presence operations are answered with an error code, and the connection stays open",
    arguments: [
      (#"{"op":"presence"}"#, "bad-request"), (#"{"op":"presence","topic":"a"}"#, "bad-request"),
      (#"{"op":"presence","topic":7,"leave":true}"#, "bad-request"),
      (#"{"op":"presence","topic":"a/+","member":{"id":"x"}}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","member":"x"}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","member":{}}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","member":{"id":""}}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","member":{"id":7}}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","member":{"id":"x","nick":1}}"#, "bad-request"),
      (
        #"{"op":"presence","topic":"a","member":{"id":"x","data":""# + String(repeating: "y", count: 1023) + #""}}"#,
        "bad-request"
      ),
      (#"{"op":"presence","topic":"a","member":{"id":"x"},"leave":true}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","leave":1}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","leave":true}"#, "not-present"),
      (#"{"op":"presence","topic":"a","events":false}"#, "not-present"),
      (#"{"op":"presence","topic":"a","events":"yes"}"#, "bad-request"),
      (#"{"op":"presence","topic":"a","dance":true}"#, "bad-request"),
      (#"{"op":"presence","topic":"$SYS/a","member":{"id":"x"}}"#, "forbidden"),
      (#"{"op":"subscribe","id":"s","topics":["a"],"presence":"a"}"#, "bad-request"),
    ])
  func wrongOperations(text: String, code: String) throws {
    let harness = try EdgeHarness()
    let client = try socket(harness)
    client.sendFrame(text)
    client.sendFrame(#"{"op":"ping","ref":1}"#)
    harness.settle()
    #expect(receivedMessages(client).first?.contains(#""code":"\#(code)""#) == true, "\(receivedMessages(client))")
    #expect(receivedMessages(client).last == #"{"op":"pong","ref":1}"#)
    #expect(!harness.presence.registry.isActive)
  }

  @Test("A connection can enter and watch a limited number of topics")
  func tooMany() throws {
    let harness = try EdgeHarness()
    let client = try socket(harness)
    for number in 0...256 {
      client.sendFrame(#"{"op":"presence","topic":"t\#(number)","member":{"id":"x"}}"#)
      client.sendFrame(#"{"op":"presence","topic":"t\#(number)","events":true}"#)
      harness.settle()
    }
    harness.advance(by: .seconds(2))
    #expect(receivedMessages(client).filter { $0.contains(#""code":"too-many""#) }.count == 2)
    #expect(receivedMessages(client).filter { $0.contains(#""op":"entered""#) }.count == 256)
  }

  @Test("If a shard is unavailable, queries return 503, and members enter as soon as it is available again")
  func unavailable() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].refusal = .noQuorum
    let client = try socket(harness)
    client.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"},"events":true}"#)
    #expect(try query(harness, "topic=r").status == 503)
    #expect(receivedMessages(client).isEmpty)
    harness.shards[0].refusal = nil
    harness.advance(by: .seconds(1))
    #expect(receivedMessages(client).first == #"{"op":"entered","topic":"r","member":"ann"}"#)
    #expect(try query(harness, "topic=r&count=true").body.contains("\"count\":1"))
  }

  @Test("Members of a draining node stay present while their clients reconnect")
  func draining() throws {
    let harness = try EdgeHarness()
    let ann = try socket(harness)
    ann.sendFrame(#"{"op":"presence","topic":"r","member":{"id":"ann"}}"#)
    harness.settle()
    #expect(harness.shard(of: "r").presentMembers == 1)
    harness.edge.drain(over: .zero)
    harness.advance(by: .seconds(39))
    #expect(harness.shard(of: "r").presentMembers == 1)
    harness.advance(by: .seconds(3))
    #expect(harness.shard(of: "r").presentMembers == 0)
  }
}
