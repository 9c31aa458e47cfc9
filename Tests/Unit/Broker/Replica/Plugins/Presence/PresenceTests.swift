import Consumers
import Core
import ShardAPI
import Testing

@testable import Presence
@testable import Replica

@Suite("Presence in replicas") struct PresenceTests {
  private let room = Topic(trusting: Bytes("room"))
  private var query: PresenceOperation {
    .question(.members(PresenceListRequest(filters: [try! Filter("room")], limit: 10)))
  }

  private func whole(_ ids: [String], watch: Bool = false) -> PresenceOperation {
    let rows =
      ids.map { Holding(kind: .member, topic: room, key: Bytes($0)) }
      + (watch ? [Holding(kind: .watch, topic: room)] : [])
    return .report(rows.map { $0.counting(1) })
  }

  private func list(_ answer: Result<PresenceAnswer, ShardError>?) throws -> PresenceList {
    guard case .members(let list) = try #require(answer).get() else { throw ShardError.noSuchConsumer }
    return list
  }

  private func pushes(_ member: ReplicaGroupHarness.Member, to edge: EdgeLoopID) -> [PresenceChange] {
    member.replies.filter { $0.edge == edge }.compactMap {
      if case .change(let change) = $0.reply.pushed(as: PresencePush.self)?.value { change } else { nil }
    }
  }

  @Test("Only the leader handles presence requests, and other replicas name the leader")
  func leads() throws {
    let harness = try ReplicaGroupHarness(3)
    let leader = try harness.elect()
    harness.run(milliseconds: 500)
    _ = harness.ask(whole(["ann", "bob"]), at: leader)
    let list = try self.list(harness.ask(query, at: leader))
    #expect(list.count == 2 && !list.isPartial)
    #expect(leader.present == 2)
    for other in harness.members where other !== leader {
      #expect(throws: ShardError.notLeader(leader.node)) { try harness.ask(query, at: other)?.get() }
      #expect(throws: ShardError.notLeader(leader.node)) { try harness.ask(whole(["ann"]), at: other)?.get() }
    }
  }

  @Test("A new leader knows no members, and neither does an old one that has lost its role")
  func changes() throws {
    let harness = try ReplicaGroupHarness(3)
    let first = try harness.elect()
    _ = harness.ask(whole(["ann"]), at: first)
    harness.run(milliseconds: 200)
    harness.cut = [first.node]
    harness.run { harness.leader != nil && !first.isServing }
    let second = try #require(harness.leader)
    #expect(second !== first)
    #expect(try list(harness.ask(query, at: second)).count == 0)
    #expect(first.present == 0)
    #expect(try list(harness.ask(query, at: second)).isPartial)
    _ = harness.ask(whole(["ann"]), at: second)
    #expect(try !list(harness.ask(query, at: second)).isPartial)
  }

  @Test(
    "The members of a lost edge are removed after the grace period, and edges that watch receive the change with a tick"
  )
  func forgotten() throws {
    let harness = try ReplicaGroupHarness(1)
    let leader = try harness.elect()
    _ = harness.ask(whole(["ann"]), from: EdgeLoopID(1), at: leader)
    _ = harness.ask(whole(["bob"], watch: true), from: EdgeLoopID(2), at: leader)
    #expect(pushes(leader, to: EdgeLoopID(2)).map { $0.joined.map(\.id.text) } == [["ann", "bob"]])
    leader.replies = []
    leader.replica!.removeEdge(EdgeLoopID(1))
    harness.run(milliseconds: 9500)
    #expect(pushes(leader, to: EdgeLoopID(2)).isEmpty)
    harness.run(milliseconds: 800)
    #expect(pushes(leader, to: EdgeLoopID(2)).map { $0.left.map(\.text) } == [["ann"]])
    #expect(pushes(leader, to: EdgeLoopID(1)).isEmpty)
    #expect(try list(harness.ask(query, at: leader)).topics[0].members.map(\.id.text) == ["bob"])
  }
}
