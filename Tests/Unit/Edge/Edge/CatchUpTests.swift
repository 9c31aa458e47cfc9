import Core
import EdgeKit
import Reading
import Testing

@testable import Edge

@Suite("Old messages beside live ones")
struct CatchUpTests {
  private static let pageBytes = 16 << 10

  /// Jobs get one step in each turn.
  private func busyHarness() throws -> EdgeHarness {
    try EdgeHarness(shards: 1) {
      $0.reading.pageBytes = Self.pageBytes
      $0.jobTime = .zero
    }
  }

  @Test("Each old message has its own cursor and its data, whatever its form", arguments: [false, true])
  func cursors(isChunked: Bool) throws {
    let harness = try EdgeHarness(shards: 1) { $0.reading.pageBytes = Self.pageBytes }
    var expected: [String] = []
    for number in 1...1100 {
      let topic = number % 37 == 0 ? "other" : "old"
      let type = number % 11 == 0 ? "note" : ""
      let data = String(repeating: "x", count: number % 70) + (number % 7 == 0 ? "\n" : "") + "y"
      let position = harness.publish(topic, data, type: type, settling: false)
      if topic == "old" { expected.append("\(harness.cursor([position])) \(data)") }
    }
    let target = "/v1/events?topic=old&since=earliest"
    let client = try harness.connect(
      sending: isChunked ? request(target, eventStream) : "GET \(target) HTTP/1.0\r\n\(eventStream)\r\n\r\n")
    #expect(client.events().map { "\($0.id) \($0.data)" } == expected)
  }

  @Test("A turn delivers live messages first, and then old ones only for a limited time")
  func liveFirst() throws {
    let harness = try busyHarness()
    for number in 0..<2000 { harness.publish("old", "\(number)", settling: false) }
    let live = try harness.connect(sending: request("/v1/events?topic=live", eventStream))
    let behind = try harness.connect()
    behind.send(request("/v1/events?topic=old&since=earliest", eventStream))
    var growth: [Int] = []
    for number in 1...20 {
      let before = behind.received.count
      harness.publish("live", "\(number)", settling: false)
      harness.turn()
      #expect(live.events().count == number)
      growth.append(behind.received.count - before)
    }
    // The first page also finds the start, so it is delivered as a whole.
    #expect(growth.suffix(15).allSatisfy { (1...Self.pageBytes / 4).contains($0) }, "\(growth)")
    harness.settle()
    #expect(behind.events().map(\.data) == (0..<2000).map { "\($0)" })
  }

  @Test("A client that disconnects in the middle of a page does not stop the others")
  func disconnect() throws {
    let harness = try busyHarness()
    for number in 0..<1000 { harness.publish("old", "\(number)", settling: false) }
    let clients = try (0..<2).map { _ in try harness.connect() }
    for client in clients { client.send(request("/v1/events?topic=old&since=earliest", eventStream)) }
    for _ in 0..<4 { harness.turn() }
    #expect(harness.edge.reading.oldPages.count == 2)
    clients[0].close()
    harness.settle()
    #expect(clients[1].events().count == 1000)
  }

  @Test("A long-poll that reads for too long says how far it has come", arguments: [1, 2])
  func slowPoll(shards: Int) throws {
    let harness = try EdgeHarness(shards: shards)
    for number in 0..<40 { harness.publish(harness.topic(in: number % shards), "<\(number)>") }
    for shard in harness.shards { shard.pageBytes = 1 }
    harness.commitTime = .seconds(1)
    var start = "since=earliest"
    var answers: [[Int]] = []
    for _ in 0..<40 where answers.joined().count < 40 {
      let client = try harness.connect(sending: request("/v1/events?topic=%23&wait=1&\(start)"))
      let text = String(decoding: client.received, as: UTF8.self)
      answers.append((0..<40).filter { text.contains("<\($0)>") })
      let cursor = try #require(text.split(separator: "\"").last { $0.hasPrefix("v1~") })
      start = "cursor=\(cursor)"
    }
    #expect(answers.count > 1)
    #expect(answers.joined().sorted() == Array(0..<40))
  }

  @Test("The edge reports a client that leaves while it waits for a history, so that its read is withdrawn")
  func abandonedHistory() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].isSilent = true
    _ = try harness.connect(sending: request("/v1/history?topic=old"))
    let connection = try #require(harness.edge.connections[slot: 0])
    let before = harness.edge.takeDeparture()
    harness.edge.close(connection)
    let after = harness.edge.takeDeparture()
    #expect(!before && after)
  }

  @Test(
    "A read ends within two seconds after its client has closed, although TCP shows only the end of its input",
    arguments: ["/v1/history?topic=old", "/v1/events?topic=old&since=earliest"])
  func halfClosed(target: String) throws {
    let harness = try EdgeHarness(shards: 1)
    harness.shards[0].isSilent = true
    let client = try harness.connect(sending: request(target))
    client.finishSending()
    harness.settle()
    let before = harness.edge.takeDeparture()
    // A timer that is set in one step fires in the step after its time.
    for _ in 0..<22 { harness.advance(by: .milliseconds(100)) }
    let after = harness.edge.takeDeparture()
    #expect(!before && after)
  }
}
