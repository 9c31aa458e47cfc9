import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Presence

@Suite("Presence with several edges and leaders") struct PresenceWorldTests {
  private let room = topic("room/1")

  @Test(
    "A client that watches a topic receives the full list first, then members that join, leave or change their data")
  func updates() {
    var world = PresenceWorld(edges: 2)
    world.enter(0, room, "ann")
    world.run()
    world.watch(1, room)
    world.run()
    #expect(world.edges[1].updates.map(\.isFullState) == [true])
    #expect(world.edges[1].clientLists[room] == ["ann"])
    world.enter(1, room, "bob", data: "1")
    world.enter(0, room, "bob", data: "1")
    world.leave(0, room, "ann")
    world.run()
    #expect(world.edges[1].clientLists[room] == ["bob"])
    world.enter(0, room, "bob", data: "2", connections: 0)
    world.run()
    #expect(world.edges[1].updates.last?.joined.map(\.data.text) == ["2"])
    #expect(world.edges[1].updates.last?.count == 1)
    // Clients are not notified when a member closes one of several connections that have the same data.
    world.enter(1, room, "bob", data: "2", connections: 0)
    world.run()
    let before = world.edges[1].updates.count
    world.leave(0, room, "bob")
    world.run()
    #expect(world.edges[1].updates.count == before)
  }

  @Test("The members of a killed edge leave after the grace period, and members of other edges stay")
  func killedEdge() {
    var world = PresenceWorld(edges: 3)
    world.watch(2, room)
    world.enter(0, room, "ann")
    world.enter(0, room, "both")
    world.enter(1, room, "bob")
    world.enter(1, room, "both")
    world.run()
    world.edges[0].isAttached = false
    world.run()
    #expect(world.reportedAsLeft(2).isEmpty)
    world.run(after: .lost(EdgeIdentity(0)))
    #expect(world.reportedAsLeft(2) == ["ann"])
    #expect(world.memberIDs(room) == ["bob", "both"])
  }

  @Test(
    "A renewal through another edge does not overwrite newer data, and data ends with the connection that has set it")
  func dataOfSeveralConnections() {
    var world = PresenceWorld(edges: 3)
    world.run()
    world.watch(0, room)
    func expect(_ data: String) {
      world.run()
      #expect(world.edges[0].mirrors[room]?.members(atMost: 1).map(\.data.text) == [data])
    }
    world.enter(0, room, "ann", data: "1")
    expect("1")
    world.enter(1, room, "ann", data: "2")
    expect("2")
    world.enter(2, room, "ann", data: "1")
    expect("2")
    world.leave(0, room, "ann")
    expect("2")
    world.leave(1, room, "ann")
    expect("1")
  }

  @Test("A client that begins to watch while the leader settles gets a partial list, and later the complete one")
  func partialList() {
    var world = PresenceWorld(edges: 1)
    world.changeLeader()
    world.watch(0, room)
    world.attach(0)
    #expect(world.edges[0].mirrors[room]?.isPartial == true)
    world.run(after: .settled)
    #expect(world.edges[0].mirrors[room]?.isPartial == false)
    #expect(world.edges[0].updates.map(\.isFullState) == [true, true])
  }

  @Test("A member that reconnects through another edge within the grace period is never reported as left")
  func reconnectElsewhere() {
    var world = PresenceWorld(edges: 3)
    world.watch(2, room)
    world.enter(0, room, "ann")
    world.run()
    let updateCount = world.edges[2].updates.count
    world.edges[0].isAttached = false
    world.run()
    world.enter(1, room, "ann")
    world.run()
    world.run(after: .lost(EdgeIdentity(0)))
    #expect(world.edges[2].updates.count == updateCount)
    #expect(world.memberIDs(room) == ["ann"])
  }

  @Test("A link that breaks and reconnects causes no notifications")
  func linkReconnects() {
    var world = PresenceWorld(edges: 2)
    world.watch(1, room)
    world.enter(0, room, "ann")
    world.run()
    world.attach(0)
    world.attach(1)
    world.run()
    #expect(world.reportedAsLeft(1).isEmpty)
    world.enter(0, room, "bob")
    world.run()
    #expect(world.edges[1].clientLists[room] == ["ann", "bob"])
  }

  @Test("A new leader does not report members as left that stayed")
  func newLeader() {
    var world = PresenceWorld(edges: 3)
    world.watch(2, room)
    world.enter(0, room, "ann")
    world.enter(1, room, "bob")
    world.enter(1, room, "cid")
    world.run()
    let updateCount = world.edges[2].updates.count
    // This edge fails together with the old leader, so no leader reports its member as left until the new one has
    // settled.
    world.edges[0].isAttached = false
    world.changeLeader()
    #expect(world.memberIDs(room).isEmpty)
    for edge in 1...2 { world.attach(edge) }
    #expect(world.memberIDs(room) == ["bob", "cid"])
    #expect(!world.table.isSettled)
    // A member that leaves while the table is settling is reported afterwards.
    world.leave(1, room, "cid")
    world.run()
    #expect(world.edges[2].updates.count == updateCount)
    world.run(after: .settled)
    #expect(world.table.isSettled)
    #expect(Set(world.reportedAsLeft(2)) == ["ann", "cid"])
    #expect(world.edges[2].clientLists[room] == ["bob"])
  }

  @Test("An edge that has missed pushes tells its clients the differences")
  func lostPush() {
    var world = PresenceWorld(edges: 2)
    world.watch(1, room)
    world.enter(0, room, "ann")
    world.run()
    world.edges[1].isAttached = false
    world.enter(0, room, "bob")
    world.leave(0, room, "ann")
    world.run()
    #expect(world.edges[1].clientLists[room] == ["ann"])
    world.attach(1)
    #expect(world.edges[1].clientLists[room] == ["bob"])
    #expect(world.reportedAsLeft(1) == ["ann"])
  }

  @Test("A client that stops and immediately resumes watching a topic receives the full list")
  func watchAgain() {
    var world = PresenceWorld(edges: 2)
    world.watch(1, room)
    world.enter(0, room, "ann")
    world.run()
    world.edges[1].reporter.set(Holding(kind: .watch, topic: room))
    world.watch(1, room)
    world.run()
    #expect(world.edges[1].clientLists[room] == ["ann"])
  }

  @Test(
    "With broken links and leader changes, no present member is reported as left, and all lists are correct in the end",
    arguments: [1, 42, 0x7072_6573] as [UInt64])
  func randomFailures(seed: UInt64) {
    print("seed \(seed)")
    var random = SeededGenerator(seed: seed)
    var world = PresenceWorld(edges: 4)
    let rooms = [topic("a"), topic("b")]
    var present: [[Topic: [String: Int]]] = Array(repeating: [:], count: 4)
    for edge in 0..<4 { for room in rooms { world.watch(edge, room) } }
    for edge in 0..<4 { world.enter(edge, rooms[edge % 2], "steady-\(edge)") }
    world.run()
    for _ in 0..<3000 {
      let edge = random.below(4)
      let room = rooms[random.below(2)]
      let id = "m\(random.below(6))"
      switch random.below(40) {
      case 0..<8:
        world.enter(edge, room, id, data: "\(random.below(3))")
        present[edge][room, default: [:]][id, default: 0] += 1
      case 8..<16 where present[edge][room]?[id] ?? 0 > 0:
        world.leave(edge, room, id)
        present[edge][room]![id]! -= 1
      case 16 where random.below(4) == 0: world.edges[edge].isAttached = false
      case 18: world.attach(edge)
      case 17 where random.below(12) == 0: world.changeLeader()
      default: break
      }
      world.run(after: !world.table.isSettled && world.edges.allSatisfy(\.isAttached) ? .settled : nil)
    }
    for edge in 0..<4 { world.attach(edge) }
    world.run(after: .settled)
    for edge in 0..<4 {
      #expect(world.reportedAsLeft(edge).allSatisfy { !$0.hasPrefix("steady") })
      for (index, room) in rooms.enumerated() {
        var expected = Set((0..<4).flatMap { edge in (present[edge][room] ?? [:]).filter { $0.value > 0 }.map(\.key) })
        expected.formUnion((0..<4).filter { $0 % 2 == index }.map { "steady-\($0)" })
        #expect(world.edges[edge].clientLists[room] == expected)
        #expect(Set(world.memberIDs(room)) == expected)
      }
    }
  }
}
