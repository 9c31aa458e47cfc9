import Consumers
import Core
import Feeds
import Presence
import Testing

@testable import Replica

@Suite("Presence in replicas") struct PresenceTests {
  private let room = Topic(trusting: Bytes("room"))
  private var query: PresenceOperation { .query(PresenceListRequest(filters: [try! Filter("room")], limit: 10)) }

  private func whole(_ source: UInt64, _ ids: [String], watch: Bool = false) -> PresenceOperation {
    let entries = ids.map { id in
      PresenceEntry(
        topic: room,
        member: PresenceMember(id: Bytes(id), data: Bytes(), since: WallTime(milliseconds: 1), connections: 1))
    }
    return .announce(
      PresenceAnnouncement(
        source: source, sequence: 1, begins: true, completes: true, entries: entries, watch: watch ? [room] : []))
  }

  private func list(_ answer: Result<PresenceReply.Answer, ShardError>?) throws -> PresenceList {
    guard case .list(let list) = try #require(answer).get() else { throw ShardError.noSuchConsumer }
    return list
  }

  private func pushes(_ member: ReplicaGroupHarness.Member, to edge: EdgeReactorID) -> [PresenceChange] {
    member.replies.filter { $0.edge == edge }.flatMap { addressed -> [PresenceChange] in
      if let push = PresencePush(addressed.reply) { return push.changes }
      return []
    }
  }

  @Test("Only the leader handles presence requests, and other replicas name the leader")
  func leads() throws {
    let harness = try ReplicaGroupHarness(3)
    let leader = try harness.elect()
    harness.run(milliseconds: 500)
    _ = harness.ask(whole(1, ["ann", "bob"]), at: leader)
    let list = try self.list(harness.ask(query, at: leader))
    #expect(list.count == 2 && list.isPartial)
    #expect(leader.present == 2)
    for other in harness.members where other !== leader {
      #expect(throws: ShardError.notLeader(leader.node)) { try harness.ask(query, at: other)?.get() }
      #expect(throws: ShardError.notLeader(leader.node)) { try harness.ask(whole(1, ["ann"]), at: other)?.get() }
    }
    harness.run(milliseconds: 10_000)
    #expect(try self.list(harness.ask(query, at: leader)).isPartial == false)
  }

  @Test("A new leader knows no members, and neither does an old one that has lost its role")
  func changes() throws {
    let harness = try ReplicaGroupHarness(3)
    let first = try harness.elect()
    _ = harness.ask(whole(1, ["ann"]), at: first)
    harness.cut = [first.node]
    harness.run { harness.leader != nil && !first.isServing }
    let second = try #require(harness.leader)
    #expect(second !== first)
    #expect(try list(harness.ask(query, at: second)).count == 0)
    #expect(first.present == 0)
    let delta = PresenceAnnouncement(source: 1, sequence: 2)
    guard case .receipt(let receipt)? = try harness.ask(.announce(delta), at: second)?.get() else {
      Issue.record("no receipt")
      return
    }
    #expect(receipt.wantsWhole)
  }

  @Test(
    "The members of a lost edge are removed after the grace period, and edges that watch receive the change with a tick"
  )
  func forgotten() throws {
    let harness = try ReplicaGroupHarness(1) { $0.settlingTime = .zero }
    let leader = try harness.elect()
    _ = harness.ask(whole(1, ["ann"]), from: EdgeReactorID(1), at: leader)
    _ = harness.ask(whole(2, ["bob"], watch: true), from: EdgeReactorID(2), at: leader)
    #expect(pushes(leader, to: EdgeReactorID(2)).map { $0.joined.map(\.id.text) } == [["ann", "bob"]])
    leader.replies = []
    leader.replica!.removeEdge(EdgeReactorID(1))
    harness.run(milliseconds: 9500)
    #expect(pushes(leader, to: EdgeReactorID(2)).isEmpty)
    _ = harness.ask(.announce(PresenceAnnouncement(source: 2, sequence: 2)), from: EdgeReactorID(2), at: leader)
    harness.run(milliseconds: 800)
    #expect(pushes(leader, to: EdgeReactorID(2)).map { $0.left.map(\.text) } == [["ann"]])
    #expect(pushes(leader, to: EdgeReactorID(1)).isEmpty)
    #expect(try list(harness.ask(query, at: leader)).topics[0].members.map(\.id.text) == ["bob"])
  }
}
