import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Edge

@Suite("Limits, timeouts and draining")
struct LimitTests {
  @Test(
    "A request head that does not arrive completely in time is rejected, also if it is not the first one of its connection"
  )
  func slowHead() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: "GET /healthz HT")
    harness.advance(by: .seconds(5))
    client.send("TP/1.1\r\nHost: h\r\n\r\n")
    harness.settle()
    #expect(client.responses().map(\.status) == [200])
    harness.advance(by: .seconds(4))
    // The timeout of the first request no longer applies. This one has its own ten seconds.
    client.send("GET /heal")
    harness.settle()
    harness.advance(by: .seconds(8))
    #expect(client.responses().isEmpty)
    harness.advance(by: .seconds(4))
    #expect(client.responses().map(\.status) == [408])
    #expect(client.hasEnded)
  }

  @Test("A request body may not pause for long, and has a total time limit")
  func slowBody() throws {
    let harness = try EdgeHarness()
    let head = "POST /v1/topics/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1000\r\n\r\n"
    let pausing = try harness.connect(sending: head)
    let dripping = try harness.connect(sending: head)
    for second in 0..<70 {
      if second == 20 { #expect(pausing.responses().map(\.status) == [408]) }
      if second == 55 { #expect(dripping.responses().isEmpty) }
      if second % 2 == 0, !dripping.hasEnded { dripping.send("x") }
      harness.advance(by: .seconds(1))
    }
    #expect(dripping.responses().map(\.status) == [408])
    #expect(harness.shard(of: "a").log.isEmpty)
  }

  @Test("An idle connection is closed, but not one that waits for a response")
  func idle() throws {
    let harness = try EdgeHarness()
    let silent = try harness.connect()
    let used = try harness.connect(sending: request("/healthz"))
    let waiting = try harness.connect(sending: request("/v1/events?topic=a&wait=60"))
    let stream = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    harness.advance(by: .seconds(50))
    waiting.send("")
    harness.advance(by: .seconds(40))
    #expect(silent.hasEnded && used.hasEnded)
    #expect(waiting.responses().map(\.status) == [204])
    #expect(!waiting.hasEnded && !stream.hasEnded)
  }

  @Test("Clients above the connection limit receive 503 with Retry-After")
  func connections() throws {
    let harness = try EdgeHarness { $0.maximumConnections = 2 }
    let first = try harness.connect()
    _ = try harness.connect()
    let third = try harness.connect(sending: request("/v1/events?topic=a"))
    harness.settle()
    let refusal = try #require(third.responses().first)
    #expect(refusal.status == 503 && refusal["Retry-After"] == "5")
    #expect(third.hasEnded)
    first.close()
    harness.settle()
    #expect(try harness.connect(sending: request("/healthz")).responses().map(\.status) == [200])
  }

  @Test("A full node answers one health check per connection, and nothing else")
  func reserve() throws {
    let harness = try EdgeHarness { $0.maximumConnections = 1 }
    let only = try harness.connect()
    for path in ["/healthz", "/readyz"] {
      let client = try harness.connect(sending: request(path) + request(path))
      let answers = client.responses()
      #expect(answers.map(\.status) == [200] && answers[0]["Connection"] == "close" && client.hasEnded, "\(path)")
    }
    let publisher = try harness.connect(sending: post("/v1/topics/a", "x"))
    #expect(publisher.responses().map(\.status) == [503] && publisher.hasEnded)
    #expect(harness.shard(of: "a").log.isEmpty)
    // A client that sends nothing, or an incomplete request, occupies the reserve only briefly.
    let silent = try harness.connect()
    let slow = try harness.connect(sending: "GET /heal")
    harness.advance(by: .seconds(1))
    slow.send("t")
    harness.advance(by: .milliseconds(1500))
    #expect(silent.responses().map(\.status) == [503] && slow.responses().map(\.status) == [503])
    #expect(silent.hasEnded && slow.hasEnded)
    // The reserve has a limit as well, and is released again.
    for _ in 0..<2 {
      let many = try (0...ConnectionBudget.reserve).map { _ in try harness.connect() }
      harness.settle()
      #expect(many.count { $0.hasEnded } == 1)
      harness.advance(by: .seconds(5))
      #expect(many.count { $0.hasEnded } == many.count)
    }
    #expect(try harness.connect(sending: request("/healthz")).responses().map(\.status) == [200])
    only.close()
    harness.advance(by: .seconds(5))
    let regular = try harness.connect(sending: request("/v1/topics/a"))
    #expect(regular.responses().first?.status != 503 && !regular.hasEnded)
  }

  @Test(
    "Requests that are too large are rejected",
    arguments: [
      ("POST /v1/topics/a HTTP/1.1\r\nHost: h\r\nContent-Length: 2000000\r\n\r\n", 413),
      ("GET /healthz HTTP/1.1\r\nHost: h\r\nX: " + String(repeating: "x", count: 20_000) + "\r\n\r\n", 431),
    ])
  func tooLarge(text: String, status: Int) throws {
    let harness = try EdgeHarness()
    #expect(try harness.connect(sending: text).responses().map(\.status) == [status])
  }

  @Test("Draining asks every client to reconnect, in the way of its transport, and completes pending requests")
  func drain() throws {
    let harness = try EdgeHarness()
    let idle = try harness.connect(sending: request("/healthz"))
    let pooled = try harness.connect(sending: request("/healthz"))
    let upload = try harness.connect(sending: "POST /v1/topics/c HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhal")
    let stream = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    let socket = try harness.connect(sending: TestClient.upgrade)
    socket.sendFrame("{\"op\":\"subscribe\",\"id\":\"1\",\"topics\":[\"a\"]}")
    let poll = try harness.connect(sending: request("/v1/events?topic=a&wait=60"))
    let slow = try harness.connect(buffer: 4096)
    slow.isStalled = true
    slow.send(request("/tidings.js"))
    harness.settle()
    _ = (idle.responses(), pooled.responses(), stream.readText())
    harness.delays = SeededGenerator(seed: 1)
    let publisher = try harness.connect()
    publisher.send(post("/v1/topics/b", "x"))
    harness.turn()
    harness.edge.drain(over: .seconds(4))
    harness.settle()
    let late = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    #expect(late.responses().map(\.status) == [503])
    // A proxy that has not noticed yet sends one more request over an idle connection.
    harness.advance(by: .seconds(1))
    pooled.send(post("/v1/topics/c", "x"))
    harness.settle()
    let last = try #require(pooled.responses().first)
    #expect(last.status == 200 && last["Connection"] == "close" && pooled.hasEnded && !idle.hasEnded)
    harness.advance(by: .seconds(4))
    upload.send("f!")
    harness.settle()
    #expect(idle.hasEnded && upload.responses().map(\.status) == [200] && upload.hasEnded)
    #expect(stream.hasEnded && stream.readText().contains("retry: "))
    #expect(
      socket.messages().contains { $0.contains("\"op\":\"drain\",\"reconnectAfter\":") }
        && socket.messages().last == "close 1001")
    let answer = try #require(poll.responses().first)
    #expect(answer.status == 204 && answer["Retry-After"] != nil && answer["Tidings-Cursor"] != nil)
    #expect(publisher.responses().map(\.status) == [200])
    #expect(publisher.hasEnded && poll.hasEnded)
    slow.isStalled = false
    harness.settle()
    #expect(slow.responses().first?.status == 200)
    harness.advance(by: .seconds(15))
    for client in [idle, pooled, upload, stream, socket, poll, publisher, slow, late] { client.close() }
    harness.settle()
    #expect(harness.edge.connectionCount == 0)
  }

  @Test("Status subscribers receive heartbeats when the status does not change")
  func statusHeartbeat() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/cluster/events", eventStream))
    _ = client.readText()
    harness.advance(by: .seconds(33))
    #expect(client.readText().times(of: ":\n") == 2)
  }

  @Test("A message that expires on its way to the edge is not delivered, but the following ones are")
  func expired() throws {
    let harness = try EdgeHarness(shards: 1)
    let stream = try harness.connect(sending: request("/v1/events?topic=x", eventStream))
    publishShortAndLong(harness, at: harness.loop.wallTime)
    harness.loop.move(by: .seconds(2))
    harness.settle()
    #expect(stream.events().map(\.data) == ["long"])
  }

  @Test("Expiry uses the clock of the shard, even if it is ahead of the node's clock")
  func expiredByTheShard() throws {
    let harness = try EdgeHarness(shards: 1)
    let stream = try harness.connect(sending: request("/v1/events?topic=x", eventStream))
    harness.publish("x", "before")
    let cursor = harness.end
    publishShortAndLong(harness, at: WallTime(milliseconds: harness.loop.wallTime.milliseconds + 3_600_000))
    harness.settle()
    #expect(stream.events().map(\.data) == ["before", "short", "long"])
    harness.advance(by: .seconds(2))
    let late = try harness.connect(sending: request("/v1/events?topic=x&cursor=\(cursor)", eventStream))
    harness.settle()
    #expect(late.events().map(\.data) == ["long"])
  }

  private func publishShortAndLong(_ harness: EdgeHarness, at time: WallTime) {
    for (payload, lifetime) in [("short", 1000), ("long", 60_000)] as [(String, UInt32)] {
      let batch = PublishBatch()
      var draft = RecordDraft()
      draft.flags = .text
      draft.timeToLiveMilliseconds = lifetime
      draft.encode(topic: "x", payload: Array(payload.utf8), into: &batch.records)
      batch.entries.append(PublishEntry(ticket: Ticket.none, length: batch.records.count, wantsAnswer: false))
      harness.shards[0].publish(batch, at: time)
    }
  }

  @Test("The connection limit applies to all event loops together")
  func sharedLimit() throws {
    let first = try EdgeHarness { $0.maximumConnections = 3 }
    let second = try EdgeHarness { $0.maximumConnections = 3 }
    second.loop.clientCounts = first.loop.clientCounts
    let clients = try [first, first, first].map { try $0.connect(sending: request("/healthz")) }
    #expect(clients.allSatisfy { $0.responses().map(\.status) == [200] })
    let refused = try second.connect(sending: request("/"))
    second.settle()
    #expect(refused.responses().map(\.status) == [503])
    clients[0].close()
    first.settle()
    #expect(try second.connect(sending: request("/healthz")).responses().map(\.status) == [200])
  }
}

extension String {
  /// The number of occurrences of `part`.
  fileprivate func times(of part: String) -> Int {
    indices.count { self[$0...].hasPrefix(part) }
  }
}
