import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Presence

extension HoldingTable {
  fileprivate var memberCount: Int { sections[Holding.Kind.member.section].count }

  @discardableResult fileprivate func report(_ edge: UInt64, _ rows: [Holding]) -> [Rejection] {
    apply(rows, of: EdgeIdentity(edge))
  }
}

@Suite struct PresenceTableTests {
  private let room = topic("room/1")

  private func makeSettledTable(_ change: (HoldingTable) -> Void = { _ in }) -> HoldingTable {
    let table = HoldingTable()
    change(table)
    table.handle(.settled)
    return table
  }

  private func entry(
    _ id: String, connections: UInt32 = 1, data: String = "", topic name: String = "room/1", since: Int64 = 10,
    owner: Owner = .implicit
  ) -> Holding {
    let time = WallTime(milliseconds: since)
    return Holding(
      kind: .member, topic: topic(name), key: Bytes(id), value: Bytes(data), count: Int(connections), since: time,
      owner: owner)
  }

  private func query(
    _ table: HoldingTable, _ filters: [String], limit: Int = 100, after: String? = nil, count: Bool = false
  ) throws -> PresenceList {
    let filters = try filters.map { text in try Filter(text) }
    let request = PresenceListRequest(
      filters: filters, limit: limit, after: after.map { Bytes($0) }, wantsCountOnly: count)
    var search = MemberSearch(request, in: table.members, isPartial: !table.isSettled)
    while true {
      var steps = 1
      if let list = search.advance(by: &steps) { return try PresenceList(decoding: list.encoded()) }
    }
  }

  @Test("The connections of a member fit into a message")
  func extremeNumbers() throws {
    let table = makeSettledTable()
    for source: UInt64 in 1...2 {
      table.report(source, [entry("ann", connections: .max)])
    }
    #expect(try query(table, ["room/1"]).topics.first?.members.map(\.connections) == [Int(UInt32.max)])
  }

  @Test("The members of one owner cannot fill a topic or a shard")
  func quotas() throws {
    let table = makeSettledTable { $0.members.capacity = 20 }
    table.quota = Quota(count: 40)
    func entries(_ owner: String, _ topics: [String]) -> [Holding] {
      topics.enumerated().map {
        entry("\(owner)\($0)", topic: $1, owner: Owner(owner)!)
      }
    }
    let refused = table.report(1, entries("ann", ["a", "a", "a", "b", "b", "c"]) + entries("bob", ["a"]))
    #expect(
      refused.map(\.index) == [2, 5] && refused.map(\.reason) == [.topicFull, .shardFull])
    #expect(table.memberCount == 5)
  }

  @Test("Visitors from any number of addresses leave half of a topic to the users")
  func visitors() {
    let table = makeSettledTable { $0.members.capacity = 20 }
    table.report(1, (0..<20).map { entry("visitor\($0)", owner: Owner(anonymousAt: "10.0.0.\($0)")) })
    #expect(table.memberCount == 10)
    #expect(table.report(1, [entry("ann", owner: Owner("ann")!)]).isEmpty)
  }

  @Test("A member that is connected to two edges counts once, and is present until both have removed it")
  func mergesConnections() throws {
    let table = makeSettledTable()
    table.report(1, [entry("ann", connections: 2, since: 30)])
    table.report(2, [entry("ann", since: 20), entry("bob")])
    let list = try query(table, ["room/1"])
    #expect(list.count == 2 && !list.isPartial && !list.isTruncated)
    #expect(list.topics[0].members.map(\.connections) == [3, 1])
    #expect(list.topics[0].members[0].since == WallTime(milliseconds: 20))
    table.report(1, [entry("ann", connections: 0)])
    #expect(try query(table, ["room/1"]).topics[0].members.map(\.connections) == [1, 1])
    table.handle(.lost(EdgeIdentity(2)))
    table.sweep(rows: .max)
    #expect(try query(table, ["room/1"]) == PresenceList(topics: [], count: 0))
    #expect(table.memberCount == 0 && table.quota.total.bytes == 0)
  }

  @Test("The report of a new attachment removes members that it does not contain, but only at its end")
  func fullSyncInParts() throws {
    let table = makeSettledTable()
    table.report(1, [entry("ann"), entry("bob"), entry("cid")])
    table.handle(.attached(EdgeIdentity(1)))
    table.report(1, [entry("cid")])
    #expect(try query(table, ["room/1"]).count == 3)
    table.report(1, [entry("dan")])
    table.handle(.reported(EdgeIdentity(1)))
    table.sweep(rows: .max)
    #expect(try query(table, ["room/1"]).topics[0].members.map(\.id.text) == ["cid", "dan"])
  }

  @Test(
    "The limits per topic, per shard and for its bytes are enforced, and the receipt names rejected members with the reason"
  )
  func enforcesLimits() throws {
    let table = makeSettledTable { $0.members.capacity = 2 }
    table.quota = Quota(count: 4, bytes: 40)
    let entries = [
      entry("a"), entry("b"), entry("c"), entry("a", topic: "x"),
      entry("d", data: String(repeating: "1", count: 40), topic: "y"),
    ]
    var refused = table.report(1, entries)
    #expect(refused.map(\.reason) == [.topicFull, .shardFull])
    refused = table.report(1, [entry("e", topic: "y"), entry("f", topic: "z")])
    #expect(refused.map(\.index) == [1] && refused.map(\.reason) == [.shardFull])
    // Another connection of a present member is not a new member.
    #expect(table.report(2, [entry("a")]).isEmpty)
    #expect(table.memberCount == 4)
    // There is space again.
    let swap = [entry("a", connections: 0, topic: "x"), entry("f", topic: "z")]
    #expect(
      table.report(1, swap).isEmpty)
  }

  @Test("A list is sorted, continues after a given member, and reports when there is more")
  func listsInPages() throws {
    let table = makeSettledTable()
    table.report(1, ["c", "a", "é", "b"].map { entry($0) } + [entry("x", topic: "room/2"), entry("y", topic: "hall")])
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
    world.run()
    for number in 0..<2500 {
      world.enter(0, room, "member-\(number)", data: "\"\(String(repeating: "x", count: 300))\"")
    }
    world.run()
    #expect(world.edges[1].clientLists[room]?.count == 2500)
    #expect(world.edges[1].updates.count > 3)
    #expect(world.edges[1].updates.allSatisfy { $0.joined.count <= PresenceLimits.listed })
    world.watch(0, room)
    world.run()
    #expect(world.edges[0].clientLists[room]?.count == 2500)
    #expect(world.edges[0].updates.count == 1)
    world.changeLeader()
    for edge in 0..<2 { world.attach(edge) }
    world.run(after: .settled)
    #expect(world.table.memberCount == 2500)
    #expect(world.edges[1].clientLists[room]?.count == 2500)
    #expect(world.reportedAsLeft(0).isEmpty && world.reportedAsLeft(1).isEmpty)
  }
}
