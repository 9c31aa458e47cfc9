import Core
import EdgeKit
import Hosting
import Linux
import ShardAPI
import Testing

@testable import Edge

@Suite("Many idle clients")
struct SweepTests {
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

  @Test("A sweep visits each slot once, in a limited number of steps", arguments: [0, 1, 64, 65, 18_000, 1_000_000])
  func steps(clients: Int) {
    for slots in [clients, clients * 3 + 7] {
      var sweep = Sweep(0..<slots, used: clients)
      var end = 0
      var steps = 0
      while !sweep.isFinished {
        let step = sweep.removeStep()
        #expect(step.lowerBound == end)
        end = step.upperBound
        steps += 1
      }
      #expect(end == slots)
      #expect(steps <= (clients <= Sweep.stepSize ? 1 : Sweep.maximumSteps))
    }
  }

  @Test("Heartbeats that are due together are sent in several turns")
  func heartbeatsInSteps() throws {
    let harness = try EdgeHarness()
    let clients = try subscribers(4 * Sweep.stepSize, harness)
    harness.advance(by: .seconds(14))
    var clientsPerTurn: [Int] = []
    for _ in 0..<75 {
      let before = clients.map(\.received.count)
      harness.advance(by: .milliseconds(20))
      clientsPerTurn.append(zip(clients, before).count { $0.received.count > $1 })
    }
    #expect(clientsPerTurn.filter { $0 > 0 } == [Int](repeating: Sweep.stepSize, count: 4))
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
    let clients = try subscribers(4 * Sweep.stepSize - 2, harness)
    let read = request("/v1/events?topic=orders/1&since=earliest&wait=0", try fixture.bearer("reader"))
    #expect(try fixture.status(read) == 200)
    var ended: Int { clients.count { $0.received.suffix(7) == Array("\r\n0\r\n\r\n".utf8) } }
    try fixture.setRules("anyone subscribe other")
    #expect(ended == Sweep.stepSize)
    #expect(try fixture.status(read) == 403)
    // A second change begins again, and leaves nobody out.
    try fixture.setRules("anyone subscribe another")
    for _ in 0..<5 { harness.advance(by: .milliseconds(20)) }
    #expect(harness.edge.fanout.audiences.allSatisfy { $0?.members.isEmpty != false })
  }

  @Test("Changed rules reach all clients in time even if each turn takes a second")
  func rulesInLongTurns() throws {
    let fixture = try AccessFixture("anyone subscribe idle/#")
    _ = try subscribers(4 * Sweep.stepSize, fixture.harness)
    try fixture.setRules("anyone subscribe other")
    fixture.harness.advance(by: .seconds(1))
    #expect(fixture.harness.edge.fanout.audiences.allSatisfy { $0?.members.isEmpty != false })
  }

  @Test("All clients get their heartbeats even if each turn takes a second")
  func longTurns() throws {
    let harness = try EdgeHarness()
    let clients = try subscribers(4 * Sweep.stepSize, harness)
    // With such turns, the timer for each second fires in every other one, and a sweep ends when the next begins.
    harness.advance(by: .seconds(18))
    #expect(heartbeats(clients) == clients.count)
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
    #expect(harness.edge.report().audiences == shared + 1)
  }
}
