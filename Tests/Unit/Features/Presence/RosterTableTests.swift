import Core
@testable import Presence
import Testing

extension RosterTable {
  fileprivate mutating func announce(_ counts: KeyValuePairs<String, Int>, at offset: UInt64) throws {
    let rows = try counts.map { name, count in
      Holding(member: Bytes(name), of: try Topic("a/room"), data: Bytes(), announcer: 1).counting(count)
    }
    _ = try apply(Command(rows: rows), at: Offset(offset), time: WallTime(milliseconds: 1)).get()
  }
}

@Suite("What rosters have announced") struct RosterTableTests {
  private var table = RosterTable()

  init() throws {
    try table.announce(["ann": 1, "bob": 1], at: 1)
    try table.announce(["ann": 1, "bob": 0, "cid": 1, "dan": 0], at: 2)
  }

  @Test("A round announces only what differs")
  func differences() {
    #expect(table.lastRound.map { "\($0.row.key.text) \($0.row.count)" } == ["bob 0", "cid 1"])
  }

  @Test("Rows and the last round move with their topic", arguments: [0, 1])
  mutating func split(shard: Int) throws {
    let round = table.lastRound.map(\.id)
    let map = try ShardMap(1).adding(.init(ShardID(0), by: .filter(Filter("a/#")), at: Offset(3)))
    table.keep(ShardHalf(ShardID(shard), in: map))
    #expect(table.rows.all.map(\.key.text) == (shard == 1 ? ["ann", "cid"] : []))
    #expect(table.lastRound.map(\.id) == (shard == 1 ? round : []))
  }

  @Test("The row that takes the place of a removed one is still found")
  mutating func removal() throws {
    try table.announce(["ann": 0, "eve": 1, "cid": 2], at: 3)
    #expect(table.rows.all.map { "\($0.key.text) \($0.count)" } == ["cid 2", "eve 1"])
  }

  @Test("After a restart, the last round has the same idempotency keys")
  func snapshot() throws {
    var restored = RosterTable()
    let snapshot = table.snapshot()
    for index in 0..<snapshot.count {
      let isValid = restored.restore(try RosterTable.Item(decoding: snapshot.item(index).encoded()))
      #expect(isValid)
    }
    #expect(restored.rows.all.map(\.key.text) == ["ann", "cid"])
    #expect(restored.lastRound.map(\.id) == table.lastRound.map(\.id))
    #expect(Set(restored.lastRound.map(\.id)).count == 2)
  }
}
