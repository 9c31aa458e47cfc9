import Core
import EdgeKit
import Hosting
import Linux
import Reading
import ShardAPI
import TestSupport
import Testing

@testable import Edge

@Suite("Slow subscribers and large audiences")
struct SlowReaderTests {
  @Test(
    "A stalled subscriber uses bounded memory, does not delay others, and receives everything when it reads again",
    arguments: [
      "stream", "lines", "websocket", "json",
    ])
  func stalled(kind: String) throws {
    let harness = try EdgeHarness {
      $0.fanout.readerBuffer = 16 << 10
      $0.fanout.recentCacheBytes = 64 << 10
    }
    let slow = try harness.connect(buffer: 4096)
    let swift = try harness.connect()
    for client in [slow, swift] {
      switch kind {
      case "stream": client.send(request("/v1/events?topic=a", eventStream))
      case "json": client.send(request("/v1/events?topic=a&format=json", eventStream))
      case "lines": client.send(request("/v1/events?topic=a", "Accept: application/x-ndjson"))
      default:
        client.send(TestClient.upgrade)
        client.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"a\"]}")
      }
    }
    harness.settle()
    slow.isStalled = true
    let payload = String(repeating: "x", count: 500)
    for number in 0..<400 { harness.publish("a", "\(number) \(payload)") }
    func numbers(_ client: TestClient) -> [Int] {
      let text = String(decoding: client.received, as: UTF8.self)
      return text.all(between: kind == "stream" ? "data: " : "\"data\":\"", and: " ").compactMap { Int($0) }
    }
    #expect(numbers(swift) == Array(0..<400))
    let report = harness.edge.report()
    #expect(report.clients.behind == 1)
    #expect(report.clients.queuedBytes + report.clients.streamBytes < 32 << 10)
    #expect(numbers(slow).count < 100)
    slow.isStalled = false
    harness.settle()
    harness.publish("a", "400 after")
    #expect(numbers(slow) == Array(0...400))
    #expect(harness.edge.report().clients.behind == 0)
    #expect(harness.edge.report().clients.queuedBytes == 0 && harness.edge.report().clients.streamBytes == 0)
  }

  @Test("A subscriber that stalls briefly continues without reading from the shard")
  func shortStall() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(buffer: 4096)
    client.send(request("/v1/events?topic=a", eventStream))
    harness.settle()
    client.isStalled = true
    for number in 0..<60 { harness.publish("a", "\(number) " + String(repeating: "y", count: 700)) }
    let reads = harness.shard(of: "a").reads
    #expect(harness.edge.report().clients.behind == 0)
    client.isStalled = false
    harness.settle()
    #expect(client.events().compactMap { Int($0.data.prefix { $0 != " " }) } == Array(0..<60))
    #expect(harness.shard(of: "a").reads == reads)
  }

  @Test("A subscriber that is already behind and stalls again queues no more than one page")
  func stalledAgain() throws {
    let harness = try EdgeHarness { $0.fanout.recentCacheBytes = 32 << 10 }
    for number in 0..<3000 { harness.publish("a", "\(number) " + String(repeating: "z", count: 1000), settling: false) }
    let client = try harness.connect(buffer: 4096)
    client.isStalled = true
    client.send(request("/v1/events?topic=a&since=earliest", eventStream))
    harness.settle()
    for number in 3000..<3200 {
      harness.publish("a", "\(number) " + String(repeating: "z", count: 1000))
      #expect(harness.edge.report().clients.queuedBytes < 2 * ReadingLimits().pageBytes)
    }
    // If it drains slowly, its queue is never empty, and sent bytes must still be freed.
    var turns = 0
    while client.received.count < 3_300_000, turns < 20_000 {
      turns += 1
      client.isStalled = turns % 3 != 0
      harness.turn()
      if turns % 50 == 0 {
        guard let key = harness.edge.connections.keys.first, let connection = harness.edge.connections[key] else {
          break
        }
        try #require(connection.output.own.capacity < 2 << 20)
      }
    }
    harness.settle()
    #expect(client.events().compactMap { Int($0.data.prefix { $0 != " " }) } == Array(0..<3200))
  }

  @Test("All messages of one turn reach every member in that turn, however many parts they have")
  func manyParts() throws {
    let harness = try EdgeHarness()
    let topic = harness.topic(in: 0)
    // The first subscriber's renderings are shared. The second one has its own cursors, so its stream refers to them
    // piece by piece.
    let one = try harness.connect(sending: request("/v1/events?topic=\(topic)", eventStream))
    let all = try harness.connect(sending: request("/v1/events?topic=%23", eventStream))
    for number in 0..<500 { harness.publish(topic, "\(number)", settling: false) }
    harness.settle()
    #expect(one.events().count == 500)
    #expect(all.events().map(\.data) == (0..<500).map { "\($0)" })
  }

  @Test("A large audience with a message in every turn does not delay other subscribers")
  func starvation() throws {
    let harness = try EdgeHarness { $0.fanout.writesPerTurn = 8 }
    let large = try (0..<40).map { _ in try harness.connect(sending: request("/v1/events?topic=busy", eventStream)) }
    let small = try harness.connect(sending: request("/v1/events?topic=quiet", eventStream))
    for number in 0..<100 {
      harness.publish("busy", "\(number)", settling: false)
      if number == 10 { harness.publish("quiet", "hello", settling: false) }
      harness.turn()
      if number == 20 { #expect(small.events().map(\.data) == ["hello"]) }
      #expect(harness.edge.report().clients.streamBytes < 4096)
    }
    harness.settle()
    for client in large { #expect(client.events().count == 100) }
  }

  @Test("Members that join and leave during a pass receive every message once")
  func comingAndGoing() throws {
    let harness = try EdgeHarness { $0.fanout.writesPerTurn = 5 }
    var chance = SeededGenerator(seed: 77)
    var members: [(client: TestClient, from: Int)] = []
    for number in 0..<300 {
      harness.publish("a", "\(number)", settling: false)
      if chance.below(3) > 0 {
        let client = try harness.connect()
        client.send(
          request(
            "/v1/events?topic=a&cursor=\(harness.cursor([Position(harness.shard(of: "a").id, Offset(UInt64(number)))]))",
            eventStream))
        members.append((client, number))
      }
      if members.count > 25 { members.remove(at: chance.below(members.count)).client.close() }
      harness.turn()
    }
    harness.settle()
    for member in members { #expect(member.client.events().compactMap { Int($0.data) } == Array(member.from..<300)) }
    #expect(harness.edge.connectionCount == members.count)
  }

  @Test("After all clients have disconnected, no members, filters, memory or timers are left")
  func releasesEverything() throws {
    let harness = try EdgeHarness()
    let clients = try ["", "&since=earliest", "&retained=true"].map { start in
      try harness.connect(sending: request("/v1/events?topic=x/%23&topic=a\(start)", eventStream))
    }
    let poll = try harness.connect(sending: request("/v1/events?topic=a&wait=50"))
    let socket = try harness.connect(sending: TestClient.upgrade)
    socket.sendFrame("{\"op\":\"subscribe\",\"id\":\"1\",\"topics\":[\"a\"]}")
    harness.settle()
    harness.publish("a", "x")
    for client in clients + [poll, socket] { client.close() }
    harness.settle()
    #expect(harness.edge.connectionCount == 0 && harness.loop.watchedCount == 0)
    harness.advance(by: .seconds(40))
    let report = harness.edge.report()
    #expect(report.audiences == 0 && report.filters == 0 && report.clients.streamBytes == 0)
    #expect(harness.shards.allSatisfy { $0.heldFilters.isEmpty })
    // The maintenance timer.
    #expect(harness.loop.timerCount == 1)
  }

  @Test("A filter that is used again in the turn in which it is released is registered once")
  func filterReused() throws {
    let harness = try EdgeHarness(shards: 1)
    let first = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    first.close()
    harness.settle()
    harness.advance(by: .seconds(30))
    // The audience is removed in the same turn in which another format uses its filter.
    let second = try harness.connect()
    second.send(request("/v1/events?topic=a", "Accept: application/x-ndjson"))
    harness.loop.move(by: .seconds(2))
    harness.settle()
    #expect(harness.shards[0].heldFilters.count == 1)
    harness.publish("a", "1")
    #expect(second.lines.count == 1)
    second.close()
    harness.settle()
    harness.advance(by: .seconds(40))
    #expect(harness.shards[0].heldFilters.isEmpty)
  }

  @Test(
    "Deliveries to members that keep up do not allocate memory permanently",
    .enabled(if: isStartedByTestsRun, "It must run apart from other tests. Run: Tests/run unit"))
  func allocationsInChildProcess() async {
    // In a process of its own, because the allocator also counts the memory of other tests.
    await #expect(processExitsWith: .success) { try SlowReaderTests().checkAllocations() }
  }

  private func checkAllocations() throws {
    let harness = try EdgeHarness(shards: 1)
    let members = try (0..<200).map { _ in try harness.connect(sending: request("/v1/events?topic=a", eventStream)) }
    let payload = String(repeating: "x", count: 100)
    /// Returns the memory that one push allocates in the edge, without the memory of the test clients.
    func round() -> Int {
      harness.publish("a", payload, settling: false)
      let reply = harness.shards[0].nextReply()
      for member in members { member.isStalled = true }
      let before = SystemResources.allocatedBytes()
      if let reply { harness.edge.receive(reply) }
      harness.edge.deliverPushes()
      for _ in 0..<4 {
        harness.edge.flushRequests()
        harness.edge.flushOutput()
      }
      let after = SystemResources.allocatedBytes()
      for member in members {
        member.isStalled = false
        member.discardInput()
      }
      return after - before
    }
    for _ in 0..<300 { _ = round() }
    let counted = harness.edge.report().writes
    let grown = (0..<1000).map { _ in round() }
    #expect(harness.edge.report().writes - counted >= 200_000)
    // The sum would not work: the cache's list of pushes grows occasionally. If every round leaked memory, no round
    // would leave exactly nothing.
    #expect(grown.count { $0 == 0 } >= grown.count / 100)
  }
}
