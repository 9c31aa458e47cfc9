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
  private let member = PresenceMemberKey(topic: Topic(trusting: Bytes("room")), id: Bytes("ann"))

  private func client(_ number: UInt32) -> SlotKey { SlotKey(index: number, generation: 0) }
  private func enter(_ number: UInt32) {
    registry.enter(member, data: Bytes(), client(number), at: WallTime(milliseconds: 1))
  }

  /// The count of the first row that the shard is told, at this time.
  private func reported(after seconds: Int) -> Int {
    registry.endLingering(at: .zero + .seconds(seconds))
    return Int(registry.reporters[ShardID(0)].nextReport()!.rows[0].count)
  }

  @Test("A member with several connections stays when one leaves")
  func severalConnections() {
    for number: UInt32 in 1...3 { enter(number) }
    registry.leave(member, client(2), until: nil)
    #expect(reported(after: 1) == 2)
    #expect(registry.holders[member] == [client(1), client(3)])
  }

  @Test(
    "A member stays between two long-polls, and leaves if no second one comes",
    arguments: [(9, false, 1), (11, false, 0), (11, true, 1)])
  func lingering(seconds: Int, comesBack: Bool, expected: Int) {
    enter(1)
    registry.leave(member, client(1), until: .zero + .seconds(10))
    if comesBack { enter(2) }
    #expect(reported(after: seconds) == expected)
  }

  @Test("When watchers leave in any order, exactly the others remain, also on another topic")
  func crowd() {
    let all = (0..<200).map(client)
    let other = Topic(trusting: Bytes("hall"))
    for watcher in all { registry.watch(member.topic, watcher) }
    for watcher in all.reversed() { registry.watch(other, watcher) }
    var random = SeededGenerator(seed: 1)
    var remaining = all.shuffled(using: &random)
    while let watcher = remaining.popLast() {
      registry.unwatch(member.topic, watcher)
      #expect(Set(registry.watchers[member.topic] ?? []) == Set(remaining))
    }
    #expect(registry.watchers == [other: all.reversed()])
  }

  @Test("A topic is watched once, until its last watcher leaves", arguments: [1, 2] as [UInt32])
  func watching(leaving: UInt32) {
    for number: UInt32 in 1...2 { registry.watch(member.topic, client(number)) }
    for number in 1...leaving { registry.unwatch(member.topic, client(number)) }
    #expect(reported(after: 1) == (leaving == 2 ? 0 : 1))
  }
}
