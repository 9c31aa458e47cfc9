import Core
import FeatureKit
import ShardAPI
import TestSupport
import Testing

@testable import Shard
@testable import ConsumerGroups

@Suite("Progress of groups in a shard") struct GroupTableTests {
  private let group = GroupName(name: Bytes("workers"), filter: try! Filter("jobs/#"))

  private func range(_ first: UInt64, _ last: UInt64) -> OffsetRange {
    OffsetRange(first: Offset(first), last: Offset(last))
  }

  /// A state with a group that starts after the first entry.
  private func stateWithGroup() throws -> (ShardState, LogWriter) {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(log.command([.openGroup(group)]))
    return (state, log)
  }

  @Test("A group starts after the entry that creates it, and keeps its progress when it is opened again")
  func opens() throws {
    var (state, log) = try stateWithGroup()
    #expect(state.groups[group]?.cursor == Offset(1))
    try state.apply(log.record("jobs/1"))
    log.time.milliseconds += 500
    #expect(try state.apply(log.command([.openGroup(group)])) == [.done])
    let place = try #require(state.groups[group])
    #expect(place.cursor == Offset(1) && place.created.milliseconds + 500 == place.updated.milliseconds)
    try state.apply(log.command([.closeGroup(group)]))
    #expect(state.groups.count == 0)
    try state.apply(log.command([.openGroup(group)]))
    #expect(state.groups[group]?.cursor == Offset(5))
  }

  @Test(
    "Messages acknowledged out of order are stored as ranges, and the cursor passes them when all earlier messages are done"
  )
  func outOfTurn() throws {
    var (state, log) = try stateWithGroup()
    try state.apply(log.command([.acknowledgeGroup(group, [range(4, 5), range(9, 9)])]))
    var place = try #require(state.groups[group])
    #expect(place.cursor == Offset(1) && place.doneRanges == [range(4, 5), range(9, 9)])
    #expect(
      [1, 4, 5, 9].allSatisfy { place.isDone(Offset($0)) } && [2, 3, 6, 8, 10].allSatisfy { !place.isDone(Offset($0)) })
    try state.apply(log.command([.acknowledgeGroup(group, [range(6, 6), range(8, 12), range(20, 30)])]))
    #expect(state.groups[group]?.doneRanges == [range(4, 6), range(8, 12), range(20, 30)])
    try state.apply(log.command([.acknowledgeGroup(group, [range(2, 3)])]))
    place = try #require(state.groups[group])
    #expect(place.cursor == Offset(6) && place.doneRanges == [range(8, 12), range(20, 30)])
    // Repeated acknowledgements change nothing.
    try state.apply(log.command([.acknowledgeGroup(group, [range(1, 4), range(9, 10)])]))
    #expect(state.groups[group]?.cursor == Offset(6) && state.groups[group]?.doneRanges == place.doneRanges)
    try state.apply(log.command([.acknowledgeGroup(group, [range(7, 7), range(13, 19)])]))
    #expect(state.groups[group]?.cursor == Offset(30) && state.groups[group]?.doneRanges == [])
  }

  @Test(
    "Messages can be acknowledged in any order, and exactly these are done",
    arguments: seedsToRun(1...50 as ClosedRange<UInt64>))
  func anyOrder(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var (state, log) = try stateWithGroup()
    var done: Set<UInt64> = [0, 1]
    for _ in 0..<60 {
      var ranges: [OffsetRange] = []
      var at = UInt64(1 + random.below(40))
      for _ in 0..<1 + random.below(3) {
        let last = at + UInt64(random.below(4))
        ranges.append(range(at, last))
        done.formUnion(at...last)
        at = last + 1 + UInt64(random.below(12))
      }
      try state.apply(log.command([.acknowledgeGroup(group, ranges)]))
      let place = try #require(state.groups[group])
      for offset in 0...120 as ClosedRange<UInt64> {
        #expect(place.isDone(Offset(offset)) == done.contains(offset), "seed \(seed), offset \(offset)")
      }
      #expect(!place.isDone(place.cursor.next))
    }
  }

  @Test("Groups and ranges beyond the limits are refused, and existing groups do not change")
  func bounds() throws {
    var (state, log) = try stateWithGroup()
    var ranges: [OffsetRange] = []
    for number in 1...UInt64(GroupLimits.doneRanges) { ranges.append(range(number * 2 + 1, number * 2 + 1)) }
    for start in stride(from: 0, to: ranges.count, by: GroupLimits.rangesPerCommand) {
      let part = Array(ranges[start..<start + GroupLimits.rangesPerCommand])
      #expect(try state.apply(log.command([.acknowledgeGroup(group, part)])) == [.done])
    }
    let more = Offset(ranges.last!.last.value + 10)
    #expect(
      try state.apply(log.command([.acknowledgeGroup(group, [OffsetRange(first: more, last: more)])])) == [
        .refused(.overloaded)
      ])
    #expect(state.groups[group]?.doneRanges == ranges)
    for number in 1..<GroupLimits.perShard {
      try state.apply(log.command([.openGroup(GroupName(name: Bytes("\(number)"), filter: group.filter))]))
    }
    let last = GroupName(name: Bytes("last"), filter: group.filter)
    #expect(try state.apply(log.command([.openGroup(last), .openGroup(group)])) == [.refused(.quotaExceeded), .done])
    #expect(try state.apply(log.command([.acknowledgeGroup(last, [range(1, 2)])])) == [.done])
  }

  @Test("The commands of release 0.6.0 keep their limit of 4,096 ranges, so that a replay has the same outcome")
  func oldLimit() {
    var table = GroupTable()
    func refusal(_ command: GroupCommand) -> ShardError? { table.apply(command, at: .zero, time: .blank).refusal }
    let ranges = (1...4096 as ClosedRange<UInt64>).map { range($0 * 4, $0 * 4 + 2) }
    #expect(refusal(.open(group)) == nil && refusal(.acknowledge(group, ranges)) == nil)
    #expect(refusal(.acknowledge(group, [range(20_000, 20_000)])) == .overloaded)
    #expect(refusal(.reopen(group, Offset(5))) == .overloaded)
    #expect(refusal(.markDone(group, [range(20_000, 20_000)])) == nil && refusal(.markUndone(group, Offset(5))) == nil)
    #expect(table[group]?.doneRanges.count == 4098)
  }

  @Test("A snapshot contains the groups in a fixed order and restores them")
  func snapshot() throws {
    var (state, log) = try stateWithGroup()
    for name in ["b", "a", "größe", ""] {
      try state.apply(log.command([.openGroup(GroupName(name: Bytes(name), filter: try Filter("+/x")))]))
    }
    try state.apply(
      log.command([
        .acknowledgeGroup(group, [range(4, 5), range(9, 9)]), .claimGroup(group, session: 7, [Offset(9), Offset(4)]),
      ]))
    #expect(state.groups[group]?.claims.map(\.offset) == [Offset(4), Offset(9)])
    let snapshot = state.snapshot()
    let restored = try ShardState(snapshot: snapshot, tables: .ofFeatures)
    #expect(restored.groups.all == state.groups.all && restored.groups.count == 5)
    #expect(restored.snapshot() == snapshot)
    let bytes = snapshot.array
    for index in bytes.indices {
      var wrong = bytes
      wrong[index] ^= 1 << UInt8(index % 8)
      _ = try? ShardState(snapshot: Bytes(wrong), tables: .ofFeatures)
    }
    for length in bytes.indices {
      #expect(throws: ShardStateError.self) {
        _ = try ShardState(snapshot: snapshot.slice(0..<length), tables: .ofFeatures)
      }
    }
  }

  @Test("Invalid progress is refused: ranges that touch the cursor, or a duplicate group")
  func invalid() {
    var table = GroupTable()
    let time = WallTime(milliseconds: 1)
    func place(_ cursor: UInt64, _ done: [OffsetRange]) -> GroupProgress {
      GroupProgress(group: group, cursor: Offset(cursor), doneRanges: done, created: time, updated: time)
    }
    let places = [
      place(4, [range(5, 6)]), place(4, [range(6, 7), range(8, 9)]), place(4, [range(6, 7), range(9, 9)]), place(4, []),
    ]
    let isTaken = places.map { table.restore($0) }
    #expect(isTaken == [false, false, true, false])
  }

  @Test("A message that one session has received is refused to every other session, also after a snapshot")
  func claims() throws {
    var table = GroupTable()
    _ = table.apply(.open(group), at: .zero, time: WallTime(milliseconds: 1))
    let offsets = (1...GroupLimits.claims).map { Offset(UInt64($0)) }
    #expect(Outcome(table.claim(group, by: 7, offsets)) == .done)
    #expect(Outcome(table.claim(group, by: 7, [Offset(5)])) == .done)
    #expect(Outcome(table.claim(group, by: 8, [Offset(9999), Offset(5)])) == .refused(.claimedByOther))
    // A refused claim changes nothing.
    #expect(Outcome(table.claim(group, by: 9, [Offset(9999)])) == .done)
    // The oldest messages are forgotten first.
    #expect(table[group]?.claims.count == GroupLimits.claims * 3 / 4)
    #expect(Outcome(table.claim(group, by: 8, [Offset(5)])) == .done)
    #expect(Outcome(table.claim(group, by: 8, [offsets[4000]])) == .refused(.claimedByOther))
  }

  @Test("Group commands survive encoding; truncated, unordered or too large ones are refused")
  func coding() throws {
    let commands: [ShardCommand] = [
      .openGroup(group), .acknowledgeGroup(group, [range(1, 2), range(9, 9)]), .acknowledgeGroup(group, []),
      .closeGroup(group),
      .extendGroupExpiry(group, seconds: 600), .claimGroup(group, session: 7, [Offset(9), Offset(3)]),
    ]
    let bytes = try encoded(commands)
    let values = try [commands, decoded(bytes)].map { list in
      try list.map {
        if case .feature(_, let message, _, _) = $0 {
          try message.decode(as: GroupCommand.self)
        } else {
          GroupCommand?.none
        }
      }
    }
    #expect(values[0] == values[1])
    for length in bytes.indices { #expect(throws: ShardStateError.self) { try decoded(Array(bytes[..<length])) } }
    for index in bytes.indices {
      var wrong = bytes
      wrong[index] ^= 0x80
      _ = try? decoded(wrong)
    }
    #expect(throws: ShardError.invalid("offset ranges out of order")) {
      try decoded(encoded([.acknowledgeGroup(group, [range(9, 9), range(1, 2)])]))
    }
    #expect(throws: ShardError.invalid("a number is out of range")) {
      try decoded(encoded([.acknowledgeGroup(group, [range(.max, .max)])]))
    }
    let long = GroupName(name: Bytes([UInt8](repeating: 97, count: GroupLimits.nameBytes + 1)), filter: group.filter)
    #expect(throws: ShardError.self) { try encoded([.openGroup(long)]) }
  }

}

extension GroupTable {
  fileprivate mutating func claim(_ group: GroupName, by session: UInt64, _ offsets: [Offset]) -> Result<
    Void, ShardError
  > {
    apply(.claim(group, session: session, offsets), at: .zero, time: WallTime(milliseconds: 0))
  }
}
