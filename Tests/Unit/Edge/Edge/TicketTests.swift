import Core
import MQTTSessions
import ShardAPI
import ConsumerGroups
import Testing

@testable import Edge
@testable import EdgeKit

@Suite("Answers reach the client that asked")
struct TicketTests {
  private func publish(_ topic: String) -> String {
    "POST /v1/topics/\(topic) HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx"
  }

  @Test("With more than a million connections on one event loop")
  func manyConnections() throws {
    let harness = try EdgeHarness()
    let first = try harness.connect()
    harness.settle()
    let edge = try #require(harness.edge)
    let connection = try #require(edge.connections.keys.first.flatMap { edge.connections[$0] })
    // They only occupy their slots.
    let others = (1..<1 << 20).map { _ in edge.connections.insert(connection) }
    defer { for key in others { edge.connections.remove(key) } }
    let last = try harness.connect()
    #expect(edge.connections.keys.last?.index == 1 << 20)

    for (client, topic) in [(last, "last"), (first, "first")] { client.send(publish(topic)) }
    harness.settle()
    #expect(first.responses().map { $0.body.contains("\"topic\":\"first\"") } == [true])
    #expect(last.responses().map { $0.body.contains("\"topic\":\"last\"") } == [true])
  }

  @Test("An answer for a client that has gone does not reach the next one in its place")
  func reusedSlot() throws {
    let harness = try EdgeHarness()
    let edge = try #require(harness.edge)
    var tickets: [Ticket] = []
    for _ in 0..<3 {
      let client = try harness.connect()
      let connection = try #require(edge.connections.keys.first.flatMap { edge.connections[$0] })
      #expect(connection.key.index == 0)
      tickets.append(edge.ticket(edge.requestNumbers.next(), of: connection))
      #expect(tickets.map { edge.connection(of: $0) === connection } == tickets.map { $0 == tickets.last })
      client.close()
      harness.settle()
    }
  }

  @Test("After four billion requests, numbers start again")
  func numbersStartAgain() {
    var numbers = RequestNumbers()
    _ = numbers.reserve(Int(UInt32.max) - 2)
    let before = numbers.last
    let own = (0..<6).map { _ in numbers.next() }
    #expect(own.contains(0))
    #expect(own.allSatisfy { numbers.wasSent($0, after: before) })
    #expect(own.map { numbers.wasSent($0, after: before + 3) } == [false, false, false, true, true, true])
    _ = numbers.reserve(10 << 32)
    #expect(numbers.wasSent(numbers.next(), after: before), "an old connection still receives its answers")
  }

  @Test(
    "A ticket is the same after it was sent to another node",
    arguments: [Ticket.none, Ticket(.sessions, 7), Ticket(.connection(3_000_000_000), .max)])
  func encoding(ticket: Ticket) {
    #expect(Ticket(ticket.value) == ticket)
    #expect(Ticket(.connection(5), 1).owner.connectionSlot == 5 && Ticket(.groups, 1).owner.connectionSlot == nil)
  }
}
