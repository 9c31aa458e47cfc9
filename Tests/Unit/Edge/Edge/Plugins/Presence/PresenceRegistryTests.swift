import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Edge
@testable import Presence

@Suite("Presence, without clients")
struct PresenceRegistryTests {
  private let harness = try! EdgeHarness(shards: 1)
  private var registry: PresenceRegistry { harness.presence.registry }
  private let member = Holding(kind: .member, topic: Topic(trusting: Bytes("room")), key: Bytes("ann"))
  private var watch: Holding { Holding(kind: .watch, topic: member.topic) }

  private func join(_ holding: Holding, _ number: Int) -> Seat {
    registry.join(holding, SlotKey(index: UInt32(number), generation: 0))
  }

  /// The count that the edge reports at this time.
  private func reported(_ holding: Holding, after seconds: Int) -> Int {
    while registry.endLingering(at: .zero + .seconds(seconds)) {}
    return registry.rows[holding]?.holding.count ?? 0
  }

  @Test("A member with several connections stays when one leaves")
  func severalConnections() {
    let seats = (1...3).map { join(member, $0) }
    registry.leave(seats[1], until: nil)
    #expect(reported(member, after: 1) == 2)
    #expect(registry.rows[member]?.seats.map(\.client.index) == [1, 3])
  }

  @Test(
    "A member stays between two long-polls, and leaves if no second one comes",
    arguments: [(9, false, 1), (11, false, 0), (11, true, 1)])
  func lingering(seconds: Int, comesBack: Bool, expected: Int) {
    registry.leave(join(member, 1), until: .zero + .seconds(10))
    if comesBack { _ = join(member, 2) }
    #expect(reported(member, after: seconds) == expected)
  }

  @Test("A pause of the node does not use up a member's time to return, but pauses cannot keep a watch for ever")
  func pause() {
    registry.leave(join(member, 1), until: harness.edge.runningTime + .seconds(2))
    registry.leave(join(watch, 1), until: harness.edge.runningTime + .seconds(1))
    for _ in 0..<4 { harness.loop.pause(for: .seconds(20)) }
    while registry.endLingering(at: harness.edge.runningTime) {}
    #expect(registry.rows[member] != nil)
    #expect(registry.rows[watch] == nil)
  }

  @Test("A round visits one watcher in each step, and misses none while others leave in any order")
  func crowd() {
    var random = SeededGenerator(seed: 1)
    var remaining = (0..<200).map { join(watch, $0) }.shuffled(using: &random)
    var visited: Set<SlotKey> = []
    registry.scheduleVisits(of: remaining[0].row)
    while registry.visitNext({ visited.insert($0.client) }) {
      if remaining.count > 100 { registry.leave(remaining.removeLast(), until: nil) }
      #expect(Set(registry.watchers.map(\.client)) == Set(remaining.map(\.client)))
    }
    #expect(visited.isSuperset(of: remaining.map(\.client)))
  }

  @Test("A topic is watched once, until its last watcher leaves", arguments: [1, 2])
  func watching(leaving: Int) {
    for seat in (1...2).map({ join(watch, $0) }).prefix(leaving) { registry.leave(seat, until: nil) }
    #expect(reported(watch, after: 1) == (leaving == 2 ? 0 : 1))
  }
}
