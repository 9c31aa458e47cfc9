import Configuration
import Core
import EdgeKit
import Placement
import Testing

@testable import Node

@Suite("Planning splits")
struct SplitPlanningTests {
  @Test("Halving in steps gives the shards of a new cluster, and keeps the same levels together")
  func halving() throws {
    let users = [try Filter("users/+")]
    var planner = SplitPlanner(after: ShardMap(1))
    try planner.halve(until: 3, together: users)
    for count in [8, 8] { try planner.halve(until: count, together: nil) }
    try planner.halve(until: 8, together: users)
    #expect(throws: TopicError.self) { try planner.halve(until: 4, together: nil) }
    #expect(throws: TopicError.self) { try planner.halve(until: 8, together: [Filter("rooms/+")]) }
    #expect(try planner.map() == ShardMap(8, together: users))
    try planner.halve(ShardID(5), until: 11, together: [])
    #expect(try planner.map().splits.suffix(3).map(\.parent.index) == [5, 5, 8])
    #expect(
      try SplitPlan(from: ShardMap(8, together: users), to: planner.map()).lostOrder
        == ["Different topics of shard 5 no longer have a common order."])
  }

  @Test("A shard with a single key is not halved", arguments: ["@redis/#", "one/topic"])
  func singleKey(filter: String) throws {
    var planner = SplitPlanner(after: ShardMap(1))
    try planner.separate(Filter(filter))
    #expect(throws: TopicError.self) { try planner.halve(ShardID(1), until: 3, together: nil) }
    try planner.halve(until: 5, together: nil)
    #expect(try planner.map().children(of: ShardID(1)).isEmpty)
  }

  @Test("A cancellation keeps the one split that a leader may have begun")
  func cancelling() throws {
    var settings = ClusterSettings()
    try settings.planSplits(after: ShardMap(1)) { planner throws(TopicError) in
      try planner.halve(until: 8, together: nil)
    }
    #expect(settings.nextSplit(after: ShardMap(1)) != nil && settings.nextSplit(after: ShardMap(2)) == nil)
    try settings.cancelSplits(after: ShardMap(1))
    #expect(settings.plannedMap == ShardMap(2))
  }

  @Test("An application that needs one order is not divided")
  func applications() throws {
    var planner = SplitPlanner(after: ShardMap(1))
    try planner.separate(Filter("@news/#"))
    try planner.separate(Filter("@shop/audit/#"))
    let splits = try SplitPlan(from: ShardMap(1), to: planner.map())
    try splits.keepWhole(["news"])
    #expect(throws: TopicError.self) { try splits.keepWhole(["shop"]) }
  }

  /// Why three brokers, the first of which leads, cannot split their shard after this change of their reports.
  private func refusal(releases: Set<String> = ["1"], _ change: (inout [NodeReport]) -> Void) -> Problem.Kind? {
    let voters = [NodeID(1), NodeID(2), NodeID(3)]
    let replica = NodeReport.Shard(
      id: ShardID(0), isLeader: false, term: 1, committed: 1, topics: 1, json: Bytes(), bytesForSplit: 100)
    let disk = NodeReport.Disk(freeBytes: 130, emptyLogBytes: 10)
    var reports = voters.map { NodeReport(node: $0, json: Bytes(), shards: [replica], memory: 16 << 20, disk: disk) }
    reports[0].shards[0].isLeader = true
    reports[0].shards[0].leaderStatus = ShardStatus(shard: ShardID(0), voters: voters)
    change(&reports)
    do throws(Problem) {
      try SplitCheck(reports: reports, releases: releases).check(SplitPlan(from: ShardMap(1), to: ShardMap(4)))
    } catch { return error.kind }
    return nil
  }

  @Test("A split needs a majority, disk space, memory, open files, settled members and one release")
  func refusals() {
    #expect(refusal { $0.removeLast(1) } == nil)
    #expect(refusal { $0.removeLast(2) } == .unavailable)
    #expect(refusal { $0.removeFirst(1) } == .unavailable)
    #expect(refusal { $0[2].disk?.freeBytes = 129 } == .insufficientStorage)
    #expect(refusal { $0[2].shards[0].bytesForSplit = .max } == .insufficientStorage)
    #expect(refusal { $0[0].shards[0].leaderStatus?.isChanging = true } == .conflict)
    #expect(refusal { $0[2].memory -= 1 } == .conflict)
    #expect(refusal { $0[2].disk?.mostShards = 3 } == .conflict)
    #expect(refusal(releases: ["1", "2"]) { _ in } == .conflict)
  }
}
