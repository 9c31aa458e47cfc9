import Core
import EdgeKit
import Hosting
import Linux
import ShardAPI
import Testing

@testable import Edge

@Suite("Many idle clients")
struct IdleClientTests {
  private func subscribers(_ count: Int, _ harness: EdgeHarness, topics: Int = .max) throws -> [TestClient] {
    _ = try SystemResources.raiseDescriptorLimit()
    let clients = try (0..<count).map { number in
      let client = try harness.connect()
      client.send(request("/v1/events?topic=idle/\(number % topics)", eventStream))
      return client
    }
    harness.settle()
    return clients
  }

  private func heartbeats(_ clients: [TestClient]) -> Int {
    clients.reduce(0) { $0 + $1.chunks.count { $0 == Array(":\n".utf8) } }
  }

  /// Runs turns until the edge is idle. Returns how many clients have received something in each.
  private func servedPerTurn(_ clients: [TestClient], _ harness: EdgeHarness) -> [Int] {
    var served: [Int] = []
    var before = clients.map(\.received.count)
    while harness.turn() {
      served.append(zip(clients, before).count { $0.received.count > $1 })
      before = clients.map(\.received.count)
    }
    return served
  }

  @Test("Heartbeats that are due together are sent in several turns")
  func heartbeatsInSteps() throws {
    let harness = try EdgeHarness()
    let clients = try subscribers(200, harness)
    harness.advance(by: .seconds(14))
    harness.loop.timeOfWork = .microseconds(100)
    var served: [Int] = []
    for _ in 0..<3 {
      harness.loop.move(by: .seconds(1))
      served += servedPerTurn(clients, harness)
    }
    #expect(served.allSatisfy { $0 < 50 }, "\(served)")
    #expect(heartbeats(clients) == clients.count)
  }

  @Test("No idle client is visited between its heartbeats")
  func leftAlone() throws {
    let harness = try EdgeHarness()
    let clients = try subscribers(10, harness)
    harness.advance(by: .seconds(2))
    var visits = harness.edge.visits
    #expect(visits.removeDue(at: harness.edge.now + .seconds(10)).isEmpty)
    #expect(visits.removeDue(at: harness.edge.now + harness.edge.settings.heartbeat).count == clients.count)
  }

  @Test("Changed rules reach the connected clients in several turns, and clients that sign in at once")
  func rulesInSteps() throws {
    let fixture = try AccessFixture("anyone subscribe idle/#\nuser reader subscribe orders/#")
    let harness = fixture.harness
    let clients = try subscribers(200, harness)
    let read = request("/v1/events?topic=orders/1&since=earliest&wait=0", try fixture.bearer("reader"))
    #expect(try fixture.status(read) == 200)
    var ended: Int { clients.count { $0.received.suffix(7) == Array("\r\n0\r\n\r\n".utf8) } }
    harness.loop.timeOfWork = .microseconds(100)
    harness.edge.setAccess(try AccessFixture.control("anyone subscribe other"))
    let late = try harness.connect()
    late.send(read)
    harness.turn()
    #expect(late.responses().map(\.status) == [403] && (1..<50).contains(ended))
    harness.settle()
    #expect(ended == clients.count)
  }

  @Test("Changed rules reach all clients, although they change again in each turn")
  func frequentChanges() throws {
    let fixture = try AccessFixture("anyone subscribe idle/#")
    _ = try subscribers(200, fixture.harness)
    fixture.harness.loop.timeOfWork = .microseconds(100)
    for number in 0..<200 {
      fixture.harness.edge.setAccess(try AccessFixture.control("anyone subscribe other/\(number)"))
      fixture.harness.turn()
    }
    #expect(fixture.harness.edge.fanout.audiences.allSatisfy { $0?.members.isEmpty != false })
  }

  @Test("A report counts many clients at once")
  func report() throws {
    let harness = try EdgeHarness()
    let clients = try subscribers(ClientGauges.maximumClientsPerReport + 1, harness, topics: 1)
    var counted: Int { harness.edge.report()["sse"]?.connections ?? 0 }
    #expect(counted == clients.count)
    for client in clients { client.close() }
    harness.settle()
    #expect(harness.edge.report().transports.allSatisfy { $0.connections == 0 })
  }

  @Test("A client that subscribes to many topics one by one leaves no large audiences behind")
  func manySubscriptions() throws {
    let harness = try EdgeHarness()
    let client = try RawMQTTClient(harness, "gateway")
    let shared = harness.edge.settings.fanout.sharedFilters
    for number in 0..<shared + 20 { _ = client.subscribe([("sensor/\(number)", 0)]) }
    harness.advance(by: .seconds(10))
    #expect(harness.edge.report().audiences == harness.edge.settings.fanout.cheaplySharedFilters + 2)
  }
}
