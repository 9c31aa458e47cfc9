import Core
import Feeds
import Testing

@testable import Presence

@Suite struct PresenceTableTests {
  private let room = topic("room/1")
  private let edge = EdgeReactorID(1)
  private let now = Instant(nanoseconds: 5)

  private func makeSettledTable(_ change: (inout PresenceSettings) -> Void = { _ in }) -> PresenceTable {
    var settings = PresenceSettings()
    settings.settlingTime = .zero
    change(&settings)
    var table = PresenceTable(shard: PresenceWorld.shard, settings: settings)
    table.begin(1, at: now)
    return table
  }

  private func entry(
    _ id: String, connections: Int = 1, data: String = "", topic name: String = "room/1", since: Int64 = 10
  ) -> PresenceEntry {
    PresenceEntry(
      topic: topic(name),
      member: PresenceMember(
        id: Bytes(id), data: Bytes(data), since: WallTime(milliseconds: since), connections: connections))
  }

  private func fullSync(_ source: UInt64, _ sequence: UInt64, _ entries: [PresenceEntry], watch: [Topic] = [])
    -> PresenceAnnouncement
  {
    PresenceAnnouncement(
      source: source, sequence: sequence, begins: true, completes: true, entries: entries, watch: watch)
  }

  private func query(
    _ table: PresenceTable, _ filters: [String], limit: Int = 100, after: String? = nil, count: Bool = false
  ) throws -> PresenceList {
    let filters = try filters.map { text in try Filter(text) }
    return table.query(
      PresenceListRequest(filters: filters, limit: limit, after: after.map { Bytes($0) }, wantsCountOnly: count))
  }

  @Test("Sequence 0 changes nothing, and the connections of a member fit into a message")
  func extremeNumbers() throws {
    var table = makeSettledTable()
    _ = table.apply(fullSync(1, 0, [entry("ann")]), from: edge, at: now)
    #expect(table.memberCount == 0)
    for source: UInt64 in 1...2 {
      _ = table.apply(fullSync(source, 1, [entry("ann", connections: Int(UInt32.max))]), from: edge, at: now)
    }
    #expect(try query(table, ["room/1"]).topics.first?.members.map(\.connections) == [Int(UInt32.max)])
  }

  @Test("The members of one owner cannot fill a topic or a shard")
  func quotas() throws {
    var table = makeSettledTable { ($0.topicMembers, $0.shardMembers) = (20, 40) }
    func entries(_ owner: String, _ topics: [String]) -> [PresenceEntry] {
      topics.enumerated().map {
        PresenceEntry(topic: topic($1), member: entry("\(owner)\($0)").member, owner: Owner(owner)!)
      }
    }
    let receipt = table.apply(
      fullSync(1, 1, entries("ann", ["a", "a", "a", "b", "b", "c"]) + entries("bob", ["a"])), from: edge, at: now)
    #expect(
      receipt.refused.map(\.id.text) == ["ann2", "ann5"] && receipt.refused.map(\.reason) == [.topicFull, .shardFull])
    #expect(table.memberCount == 5)
  }

  @Test("A member that is connected to two edges counts once, and is present until both have removed it")
  func mergesConnections() throws {
    var table = makeSettledTable()
    _ = table.apply(fullSync(1, 1, [entry("ann", connections: 2, since: 30)]), from: edge, at: now)
    _ = table.apply(fullSync(2, 1, [entry("ann", since: 20), entry("bob")]), from: EdgeReactorID(2), at: now)
    let list = try query(table, ["room/1"])
    #expect(list.count == 2 && !list.isPartial && !list.isTruncated)
    #expect(list.topics[0].members.map(\.connections) == [3, 1])
    #expect(list.topics[0].members[0].since == WallTime(milliseconds: 20))
    _ = table.apply(
      PresenceAnnouncement(source: 1, sequence: 2, entries: [entry("ann", connections: 0)]), from: edge, at: now)
    #expect(try query(table, ["room/1"]).topics[0].members.map(\.connections) == [1, 1])
    _ = table.apply(fullSync(2, 2, []), from: EdgeReactorID(2), at: now)
    #expect(try query(table, ["room/1"]) == PresenceList(topics: [], count: 0))
    #expect(table.memberCount == 0 && table.byteCount == 0)
  }

  @Test("An old announcement does not undo a newer one, and a repeated announcement gets the same receipt")
  func appliesInOrder() throws {
    var table = makeSettledTable { $0.topicMembers = 1 }
    let first = PresenceAnnouncement(
      source: 1, sequence: 7, begins: true, completes: true, entries: [entry("ann"), entry("bob")])
    let receipt = table.apply(first, from: edge, at: now)
    #expect(receipt.refused == [PresenceRejection(topic: room, id: Bytes("bob"), reason: .topicFull)])
    #expect(table.apply(first, from: edge, at: now) == receipt)
    _ = table.apply(
      PresenceAnnouncement(source: 1, sequence: 8, entries: [entry("ann", connections: 0)]), from: edge, at: now)
    let late = table.apply(first, from: edge, at: now)
    #expect(!late.wantsWhole && late.refused.isEmpty)
    #expect(table.memberCount == 0)
  }

  @Test("An announcement after a missing one changes nothing, and the receipt requests a full sync")
  func requestsFullSync() throws {
    var table = makeSettledTable()
    #expect(
      table.apply(PresenceAnnouncement(source: 1, sequence: 4, entries: [entry("ann")]), from: edge, at: now).wantsWhole
    )
    _ = table.apply(fullSync(1, 5, [entry("ann")]), from: edge, at: now)
    #expect(
      table.apply(PresenceAnnouncement(source: 1, sequence: 7, entries: [entry("bob")]), from: edge, at: now).wantsWhole
    )
    #expect(try query(table, ["room/1"]).count == 1)
    table.begin(2, at: now)
    #expect(
      table.apply(PresenceAnnouncement(source: 1, sequence: 8, entries: [entry("bob")]), from: edge, at: now).wantsWhole
    )
    #expect(table.memberCount == 0)
  }

  @Test("A full sync in several parts removes members that it does not contain, but only at its end")
  func fullSyncInParts() throws {
    var table = makeSettledTable()
    _ = table.apply(fullSync(1, 1, [entry("ann"), entry("bob"), entry("cid")]), from: edge, at: now)
    _ = table.apply(
      PresenceAnnouncement(source: 1, sequence: 2, begins: true, entries: [entry("cid")]), from: edge, at: now)
    #expect(try query(table, ["room/1"]).count == 3)
    _ = table.apply(
      PresenceAnnouncement(source: 1, sequence: 3, completes: true, entries: [entry("dan")]), from: edge, at: now)
    #expect(try query(table, ["room/1"]).topics[0].members.map(\.id.text) == ["cid", "dan"])
  }

  @Test(
    "The limits per topic, per shard and for its bytes are enforced, and the receipt names rejected members with the reason"
  )
  func enforcesLimits() throws {
    var table = makeSettledTable { settings in
      settings.topicMembers = 2
      settings.shardMembers = 4
      settings.shardBytes = 40
    }
    let entries = [
      entry("a"), entry("b"), entry("c"), entry("a", topic: "x"),
      entry("d", data: String(repeating: "1", count: 40), topic: "y"),
    ]
    var receipt = table.apply(fullSync(1, 1, entries), from: edge, at: now)
    #expect(receipt.refused.map(\.reason) == [.topicFull, .shardFull])
    receipt = table.apply(
      PresenceAnnouncement(source: 1, sequence: 2, entries: [entry("e", topic: "y"), entry("f", topic: "z")]),
      from: edge, at: now)
    #expect(receipt.refused == [PresenceRejection(topic: topic("z"), id: Bytes("f"), reason: .shardFull)])
    // Another connection of a present member is not a new member.
    #expect(table.apply(fullSync(2, 1, [entry("a")]), from: EdgeReactorID(2), at: now).refused.isEmpty)
    #expect(table.memberCount == 4 && table.rejected == 3)
    // There is space again.
    let swap = [entry("a", connections: 0, topic: "x"), entry("f", topic: "z")]
    #expect(
      table.apply(PresenceAnnouncement(source: 1, sequence: 3, entries: swap), from: edge, at: now).refused.isEmpty)
  }

  @Test("A list is sorted, continues after a given member, and reports when there is more")
  func listsInPages() throws {
    var table = makeSettledTable()
    _ = table.apply(
      fullSync(
        1, 1, ["c", "a", "é", "b"].map { entry($0) } + [entry("x", topic: "room/2"), entry("y", topic: "hall")]),
      from: edge, at: now)
    let first = try query(table, ["room/1"], limit: 2)
    #expect(first.topics[0].members.map(\.id.text) == ["a", "b"] && first.count == 4 && first.isTruncated)
    let rest = try query(table, ["room/1"], limit: 2, after: "b")
    #expect(rest.topics[0].members.map(\.id.text) == ["c", "é"] && !rest.isTruncated)
    let many = try query(table, ["room/+", "room/1", "nowhere"], limit: 4)
    #expect(many.topics.map(\.topic.description) == ["room/1", "room/2"])
    #expect(many.topics.map(\.count) == [4, 1] && many.count == 5 && many.isTruncated)
    #expect(many.topics[1].members.isEmpty)
    let numbers = try query(table, ["#"], limit: 2, count: true)
    #expect(numbers.topics.map(\.count) == [1, 4] && numbers.count == 6 && numbers.isTruncated)
    #expect(numbers.topics.allSatisfy { $0.members.isEmpty })
  }

  @Test("A full state and changes that are larger than one message arrive in parts and are complete")
  func splitsLargeMessages() throws {
    var world = PresenceWorld(edges: 2)
    world.watch(1, room)
    world.run(200)
    for number in 0..<2500 {
      world.enter(0, room, "member-\(number)", data: "\"\(String(repeating: "x", count: 300))\"")
    }
    world.run(1000)
    #expect(world.edges[1].clientLists[room]?.count == 2500)
    #expect(world.edges[1].updates.count > 3)
    #expect(world.edges[1].updates.allSatisfy { $0.joined.count <= PresenceLimits.messageEntries })
    world.watch(0, room)
    world.run(200)
    #expect(world.edges[0].clientLists[room]?.count == 2500)
    #expect(world.edges[0].updates.count == 1)
    world.changeLeader()
    world.run(8000)
    #expect(world.table.memberCount == 2500)
    #expect(world.edges[1].clientLists[room]?.count == 2500)
    #expect(world.reportedAsLeft(0).isEmpty && world.reportedAsLeft(1).isEmpty)
  }
}
