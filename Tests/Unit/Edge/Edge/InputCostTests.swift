import Core
import EdgeKit
import HTTPServer
import Testing

@testable import Edge

/// `LineProtocol` stands for a protocol without a thought for limits: it loops over all input that it gets, and reports
/// no memory.
@Suite("What the input of a client can cost")
struct InputCostTests {
  private static let line = String(repeating: "x", count: 999) + "\n"

  @Test("Many busy connections of one machine delay another machine by a few turns, and lose nothing")
  func turns() throws {
    let harness = try EdgeHarness()
    let busy = try (0..<20).map { _ in try harness.connect(speaking: LinePlugin.listener) }
    let other = try harness.connect(from: "192.0.2.2", speaking: LinePlugin.listener)
    harness.settle()
    harness.loop.timeOfWork = .milliseconds(5)
    for client in busy { client.send(String(repeating: Self.line, count: 100)) }
    harness.turn()
    other.send("PUB a b\n")
    for _ in 0..<4 { harness.turn() }
    #expect(other.readText().hasPrefix("OK "))
    #expect(busy.count { $0.unread.isEmpty } >= 10)
    harness.settle()
    #expect(busy.allSatisfy { $0.readText().split(separator: "\n").count == 100 })
  }

  @Test(
    "While the shards cannot keep up, a machine that publishes much waits and loses nothing, and another one does not wait"
  )
  func congestion() throws {
    let harness = try EdgeHarness(shards: 1) { $0.unansweredBytes = 50_000 }
    let busy = try (0..<20).map { _ in try harness.connect() }
    let other = try harness.connect(from: "192.0.2.2")
    harness.outbox.unansweredBytes = 1 << 20
    for client in busy {
      client.send(post("/v1/topics/a", String(repeating: "x", count: 60_000)))
      harness.settle()
    }
    other.send(post("/v1/topics/b", "x"))
    harness.settle()
    #expect(other.responses().map(\.status) == [200])
    #expect(harness.shards[0].log.count == 6)
    harness.outbox.unansweredBytes = 0
    harness.advance(by: .seconds(5))
    #expect(busy.allSatisfy { $0.responses().map(\.status) == [200] })
  }

  @Test("More connections do not get more than the memory of the node, although each stays within its allowance")
  func allowances() throws {
    let harness = try EdgeHarness {
      $0.userMemory = 100_000
      $0.clientMemory = 400_000
    }
    for _ in 0..<100 {
      try harness.connect(speaking: LinePlugin.listener).send(String(repeating: "x", count: 30_000))
      harness.settle()
    }
    #expect((7...13).contains(harness.edge.connectionCount))
    harness.edge.closeAll()
    #expect(harness.loop.clientCounts[.heldBytes] == 0)
  }

  @Test("After very many hangups in one turn, the next end of a connection waits for a job")
  func manyEnds() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect(speaking: LinePlugin.listener)
    harness.settle()
    let key = harness.edge.connections.keys[0]
    // This protocol ignores them, so one connection can stand for a crowd.
    for _ in 0..<1000 { harness.edge.socketReady(of: key, .hangup) }
    harness.edge.socketReady(of: key, .error)
    #expect(harness.edge.connectionCount == 1)
    harness.settle()
    #expect(client.hasEnded && harness.edge.connectionCount == 0)
  }

  @Test("The rest of a refused upload is discarded in turns, and the client gets the response")
  func refusedUpload() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect()
    let upload = "POST /v1/topics/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000000\r\n\r\n"
    let sent = upload + String(repeating: "x", count: 400_000)
    try client.enlargeSendBuffer()
    client.send(sent)
    client.finishSending()
    harness.loop.timeOfWork = .seconds(1)
    harness.turn()
    #expect(client.responses().map(\.status) == [413])
    #expect(harness.loop.receivedBytes < sent.utf8.count)
    harness.settle()
    #expect(harness.loop.receivedBytes == sent.utf8.count && harness.edge.connectionCount == 0)
  }

  @Test("Input that waits for its turn is handled before the end of its connection")
  func endOfInput() throws {
    let harness = try EdgeHarness(shards: 1) { $0.inputTime = .zero }
    let client = try harness.connect()
    client.send(String(repeating: post("/v1/topics/a", Self.line), count: 100))
    client.finishSending()
    harness.settle()
    #expect(client.responses().map(\.status) == [Int](repeating: 200, count: 100) && client.hasEnded)
  }

  @Test(
    "Unfinished input counts for its user, and the connections that have stalled longest are closed",
    arguments: ["lines", "HTTP", "WebSocket"])
  func unfinished(kind: String) throws {
    let harness = try EdgeHarness { $0.userMemory = 256 << 10 }
    let filler = String(repeating: "x", count: 60_000)
    let clients = try (0..<30).map { _ in
      let client = try harness.connect(speaking: kind == "lines" ? LinePlugin.listener : .http)
      if kind == "HTTP" {
        client.send("POST /v1/topics/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 65000\r\n\r\n")
      }
      if kind == "WebSocket" {
        client.send(TestClient.upgrade)
        harness.settle()
        client.send([0x81, 0xfe, 0xff, 0xff, 0, 0, 0, 0])
      }
      client.send(filler)
      harness.settle()
      return client
    }
    #expect(clients.prefix(15).allSatisfy { $0.hasEnded } && !clients.suffix(2).contains { $0.hasEnded })
  }

  @Test("The body of a request that waits behind an unanswered one counts for its user")
  func deferredBody() throws {
    let harness = try EdgeHarness(shards: 1) { $0.clientMemory = 400_000 }
    harness.shards[0].isSilent = true
    try harness.connect().send(post("/v1/topics/a", "x") + post("/v1/events", String(repeating: " ", count: 60_000)))
    harness.settle()
    #expect(harness.loop.clientCounts[.heldBytes] >= 60_000)
  }

  @Test("Finished messages count for nothing, wherever the reads end")
  func finished() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: TestClient.upgrade)
    let header: [UInt8] = [0x81, 100 | 0x80, 0, 0, 0, 0]
    let half = [UInt8](repeating: 0x20, count: 50)
    client.send(header + half)
    for _ in 0..<3 {
      client.send(half + header + half)
      harness.settle()
      #expect(harness.edge.connections[slot: 0]?.keptBytes == header.count + half.count)
    }
    client.send(half)
    harness.settle()
    #expect(try #require(harness.edge.connections[slot: 0]).extras == nil)
  }

  @Test("A large batch takes several turns, and the next request does not overtake it")
  func batch() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect()
    harness.loop.timeOfWork = .milliseconds(5)
    let events = repeatElement(#"{"topic":"a","data":1}"#, count: 1024) + ["{}"]
    client.send(post("/v1/publish", "[\(events.joined(separator: ","))]") + post("/v1/topics/a", Self.line))
    client.finishSending()
    harness.turn()
    #expect(harness.shards[0].log.count == 256)
    harness.advance(by: .seconds(3))
    let responses = client.responses()
    #expect(responses.map(\.status) == [200, 200])
    #expect(responses.first?.body.contains(#""published":1024,"failed":1"#) == true)
    #expect(harness.shards[0].log.firstIndex { $0.count > Self.line.count } == 1024)
  }

  @Test("A limit does not cut a batch between its turns")
  func admittedBatch() throws {
    let harness = try AccessFixture("anyone publish a, writes 20kB/min").harness
    harness.loop.timeOfWork = .milliseconds(5)
    let events = repeatElement(#"{"topic":"a","data":1}"#, count: 1000).joined(separator: ",")
    let client = try harness.connect(sending: String(repeating: post("/v1/publish", "[\(events)]"), count: 2))
    harness.advance(by: .seconds(3))
    let responses = client.responses()
    #expect(responses.map(\.status) == [200, 429])
    #expect(responses.first?.body.contains(#""failed":0"#) == true)
  }

  @Test("A large body is not kept for a client that may not send it, and the connection stays usable")
  func refusedBody() throws {
    let fixture = try AccessFixture()
    let body = String(repeating: "x", count: 100_000)
    let client = try fixture.harness.connect(sending: String(post("/v1/topics/a", body).dropLast()))
    #expect(fixture.harness.edge.connections[slot: 0]?.keptBytes == 0)
    client.send("x" + post("/v1/topics/orders/1", body, try fixture.bearer("writer")))
    fixture.harness.settle()
    #expect(client.responses().map(\.status) == [401, 200])
  }

  @Test("A WebSocket without a permission gets small messages and ten seconds; one that signs in gets more")
  func strangers() throws {
    let fixture = try AccessFixture("user writer publish a")
    let sockets = try (0..<3).map { _ in try fixture.harness.connect(sending: TestClient.upgrade) }
    let large =
      #"{"op":"publish","topic":"a","data":"\#(String(repeating: "x", count: RequestLimits.bytesBeforeSignIn))"}"#
    sockets[0].sendFrame(large)
    sockets[1].sendFrame(#"{"op":"auth","token":"\#(try fixture.token("writer"))"}"#)
    sockets[1].sendFrame(large)
    fixture.harness.settle()
    #expect(
      sockets.map(\.hasEnded) == [true, false, false] && sockets[1].messages().last?.contains("published") == true)
    fixture.harness.advance(by: .seconds(11))
    #expect(sockets.map(\.hasEnded) == [true, false, true])
  }

  @Test("The connections of a user share the limit for the shapes of filters, and get it back when they end")
  func shapes() throws {
    let fixture = try AccessFixture("user reader subscribe #\nuser writer subscribe #")
    func subscribe(_ user: String, _ start: String) throws -> TestClient {
      let client = try fixture.harness.connect(sending: TestClient.upgrade)
      client.sendFrame(#"{"op":"auth","token":"\#(try fixture.token(user))"}"#)
      client.sendFrame(#"{"op":"subscribe","id":"s","topics":["\#(start + String(repeating: "/a", count: 60))"]}"#)
      fixture.harness.settle()
      return client
    }
    func isRefused(_ client: TestClient) -> Bool { client.messages().contains { $0.contains("different shapes") } }
    let first = try subscribe("reader", "a/+")
    let others = [try subscribe("reader", "b/+"), try subscribe("reader", "+/a"), try subscribe("writer", "+/b")]
    #expect(([first] + others).map(isRefused) == [false, false, true, false])
    for client in [first, others[0]] { client.close() }
    fixture.harness.settle()
    let last = try subscribe("reader", "+/a")
    #expect(last.messages().last?.contains("subscribed") == true && !last.hasEnded)
  }

  @Test("A link on another site does not use the password that the browser remembers")
  func links() throws {
    let fixture = try AccessFixture()
    let client = try fixture.harness.connect(
      sending: request(
        "/v1/events?topic=orders/1&consumer=c", "Authorization: Basic cmVhZGVyOnNlY3JldA==",
        "Sec-Fetch-Site: cross-site"))
    #expect(client.responses().map(\.status) == [401])
  }

  @Test("Batches that begin together cannot each overdraw a limit")
  func concurrentBatches() throws {
    let harness = try AccessFixture("anyone publish a, writes 1kB/day").harness
    let clients = try (0..<5).map { _ in try harness.connect() }
    harness.loop.timeOfWork = .milliseconds(5)
    // The first steps write nothing, so each batch is admitted.
    let events = Array(repeating: "{}", count: 1024) + Array(repeating: #"{"topic":"a","data":1}"#, count: 100)
    for client in clients { client.send(post("/v1/publish", "[\(events.joined(separator: ","))]")) }
    harness.advance(by: .seconds(3))
    // One uses up the limit, and the newest is completed.
    #expect((1...2).contains(clients.count { $0.responses().first?.body.contains(#""published":0,"#) == false }))
  }

  @Test("Only about a thousand empty lines of a split body get ahead of the message of another client")
  func emptyLines() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect()
    let other = try harness.connect(from: "192.0.2.2")
    client.send(post("/v1/topics/a", String(repeating: "\n", count: 20_000), "Tidings-Split: lines"))
    other.send(post("/v1/topics/b", "urgent"))
    harness.settle()
    let ahead = harness.shards[0].log.prefix { !$0.text.contains("urgent") }.count
    #expect((500...1500).contains(ahead))
    #expect(client.responses().first?.body.contains(#""messages":20000"#) == true)
  }

  @Test("A split body that continues in later turns loses no line")
  func splitBody() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.loop.timeOfWork = .milliseconds(5)
    let path = "/v1/topics/" + String(repeating: "a", count: 1000)
    let client = try harness.connect(sending: post(path, String(repeating: "x\n", count: 5000), "Tidings-Split: lines"))
    harness.advance(by: .seconds(3))
    #expect(client.responses().first?.body.contains(#""messages":5000"#) == true)
  }
}
