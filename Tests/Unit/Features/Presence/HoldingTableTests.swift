import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Presence

@Suite("What the edges have reported")
struct HoldingTableTests {
  private let lost = EdgeIdentity(1), alive = EdgeIdentity(2)
  private let table = HoldingTable()
  private let channels = (0..<100).map { Holding(kind: .channel, topic: topic("\($0)")) }

  @Test("The rows of a lost edge count no longer at once, and are removed in steps while reports go on")
  func sweep() {
    _ = table.apply(channels.map { $0.counting(5) }, of: lost)
    _ = table.apply(channels[..<50].map { $0.counting(1) }, of: alive)
    table.handle(.lost(lost), after: .counts)
    #expect(channels.map { table[.channel, $0.name]?.count } == channels.indices.map { $0 < 50 ? 1 : 0 })
    // The edge comes back with one of its rows.
    _ = table.apply([channels[3].counting(2)], of: lost)
    var removed: [Int] = []
    for channel in channels[10..<30] {
      let before = removed.count
      table.sweep(rows: 7) { removed.append(Int($0.topic.description)!) }
      #expect(removed.count - before <= 7)
      _ = table.apply([channel], of: alive)
    }
    #expect(!table.sweep(rows: 0) && removed.sorted() == channels.indices.filter { $0 != 3 })
    #expect(table[.channel, channels[3].name]?.count == 3)
  }

  @Test("A member of two protocols is one row, and each of its connections ends after its own grace")
  func graces() {
    let listed = Holding(member: Bytes("ann"), of: topic("room"), data: Bytes(), announcer: 1).counting(1)
    _ = table.apply([listed, Holding(kind: .member, topic: listed.topic, key: listed.key, count: 1)], of: lost)
    let counts = Grace.allCases.map { grace in
      table.handle(.lost(lost), after: grace)
      table.sweep(rows: .max)
      return table.members[listed.topic]?.rows.map(\.count)
    }
    #expect(counts == [[2], [1], nil])
  }

  @Test("All kinds share one quota, which does not take away what was announced")
  func quota() {
    table.quota = Quota(count: 1)
    let rows = Holding.Kind.allCases.map { Holding(kind: $0, topic: topic("\($0)"), count: 1) }
    #expect(table.apply(rows, of: alive) { $0.kind == .roster }.map(\.index) == [1, 3, 4, 5, 6])
  }
}
