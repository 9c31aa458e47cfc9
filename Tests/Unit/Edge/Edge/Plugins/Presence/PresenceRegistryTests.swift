import Core
import Feeds
import Testing

@testable import Edge
@testable import Presence

@Suite("Presence, without an edge")
struct PresenceRegistryTests {
  private let registry = PresenceRegistry(shards: ShardMap(1), source: 1)
  private let member = PresenceMemberKey(topic: Topic(trusting: Bytes("room")), id: Bytes("ann"))

  private func client(_ number: UInt32) -> SlotKey { SlotKey(index: number, generation: 0) }
  private func enter(_ number: UInt32) {
    registry.enter(member, data: Bytes(), client(number), at: WallTime(milliseconds: 1))
  }

  /// What the shard is told first, at this time.
  private func announcement(after seconds: Int) -> PresenceAnnouncement? {
    let now = Instant.zero + .seconds(seconds)
    registry.tick(at: now)
    guard
      case .announce(let announcement)? = registry.requests(at: now, from: EdgeReactorID(0)).first?.1.operation(
        as: PresenceOperation.self)
    else {
      return nil
    }
    return announcement
  }

  private func connections(after seconds: Int) -> Int {
    announcement(after: seconds)?.entries.first?.member.connections ?? 0
  }

  @Test("A member with several connections stays when one leaves")
  func severalConnections() {
    for number: UInt32 in 1...3 { enter(number) }
    registry.leave(member, client(2), until: nil)
    #expect(connections(after: 1) == 2)
    #expect(registry.holders[member] == [client(1), client(3)])
  }

  @Test(
    "A member stays between two long-polls, and leaves if no second one comes",
    arguments: [(9, false, 1), (11, false, 0), (11, true, 1)])
  func lingering(seconds: Int, comesBack: Bool, expected: Int) {
    enter(1)
    registry.leave(member, client(1), until: .zero + .seconds(10))
    if comesBack { enter(2) }
    #expect(connections(after: seconds) == expected)
  }

  @Test("When watchers leave in any order, exactly the others remain, also on another topic")
  func crowd() {
    let (all, other) = ((0..<200).map(client), Topic(trusting: Bytes("hall")))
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
    #expect(announcement(after: 1)?.watch ?? [] == (leaving == 2 ? [] : [member.topic]))
  }
}
