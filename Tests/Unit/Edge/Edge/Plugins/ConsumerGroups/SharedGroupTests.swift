import Core
import EdgeKit
import ShardAPI
import Testing

@testable import ConsumerGroups

private final class IdleMember: GroupMember {
  func credit(in group: SharedGroup) -> Int { 0 }
  func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup, to client: Client)
    -> GroupDelivery
  { .refused }
  func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client) {}
}

extension SharedGroup {
  fileprivate func join(_ number: UInt32) { join(SlotKey(index: number, generation: 0), as: IdleMember()) }
}

/// How the members of a shared subscription at one edge get their messages.
@Suite struct SharedGroupTests {
  private let name: GroupName

  init() throws { name = GroupName(name: Bytes("g"), filter: try Filter("+")) }

  private func makeGroup() -> SharedGroup { SharedGroup(name, in: ShardMap(1)) }

  private func push(_ offset: UInt64, _ topic: String = "a") -> [Bytes] {
    var draft = ByteBuffer()
    RecordDraft().encode(topic: topic, payload: [1], into: &draft)
    draft.withUnsafeMutableBytes {
      RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 1), term: 1).stamp(
        $0.baseAddress!)
    }
    return [draft.freeze()]
  }

  /// The credit that the group reports to the shard; nil if it reports nothing new.
  private func reportedCredit(_ group: SharedGroup, _ credit: Int) -> Int? {
    for case .join(let membership) in group.nextOperations(for: 0, credit: group.isStalled ? nil : credit) {
      return membership.credit
    }
    return nil
  }

  @Test("A message that the leader assigns again while it waits for a member is delivered once")
  func assignedAgain() {
    let group = makeGroup()
    group.join(1)
    for offset in [5, 6, 5] as [UInt64] { group.receive(push(offset), gap: nil, from: ShardID(0)) }
    #expect(group.queue.map(\.offset) == [Offset(5), Offset(6)])
  }

  @Test(
    "When a client leaves, another one here gets its message, unless the contact to the leader was lost since",
    arguments: [false, true])
  func leavingClient(wasContactLost: Bool) throws {
    let group = makeGroup()
    group.join(1)
    group.join(2)
    func confirm() {
      for case .join(let membership) in group.nextOperations(for: 0, credit: 9) {
        _ = group.handleReply(.join(membership), 0, nil)
      }
    }
    confirm()
    group.receive(push(5), gap: nil, from: ShardID(0))
    var given: [SharedGroup.Message] = []
    group.distribute {
      given.append($0)
      return true
    }
    given.forEach(group.hold)
    if wasContactLost {
      // Meanwhile, the leader may have given the message to another edge.
      group.detach(0)
      group.reportAgain(0)
      confirm()
    }
    group.requeue(try #require(given.first))
    #expect(group.queue.map(\.offset) == (wasContactLost ? [] : [Offset(5)]))
    let released = group.nextOperations(for: 0, credit: 9).contains {
      if case .release([Offset(5)]) = $0 { true } else { false }
    }
    #expect(released == wasContactLost)
  }

  @Test("After all members have refused messages for a while, other edges get them, until another member joins here")
  func stalledGroup() {
    let group = makeGroup()
    group.join(1)
    #expect(reportedCredit(group, 9) == 9)
    group.receive(push(5), gap: nil, from: ShardID(0))
    group.distribute { _ in false }
    for _ in 0..<3 { _ = group.runMaintenance() }
    #expect(group.isStalled && group.queue.isEmpty)
    #expect(reportedCredit(group, 9) == 0)
    group.join(2)
    #expect(reportedCredit(group, 9) == 9)
  }

  @Test("An edge without members tells a new leader which messages its clients still have")
  func reportWithoutMembers() {
    let group = makeGroup()
    group.hold(push(5)[0].withUnsafeBytes { SharedGroup.Message(RecordView(trusting: $0.baseAddress!)) })
    group.reportAgain(0)
    let expected = [GroupOperation.join(GroupMembership(members: 0, credit: 0, holding: [Offset(5)]))]
    #expect("\(group.nextOperations(for: 0, credit: 0))" == "\(expected)")
  }

  @Test("After splits, each shard is told of the held messages of its topics, and these keep their positions")
  func splits() throws {
    let group = makeGroup()
    group.join(1)
    group.receive(push(4) + push(5) + push(6, "b"), gap: nil, from: ShardID(0))
    let given = exchange(&group.queue, with: [])
    given.forEach(group.hold)
    group.acknowledge(given[0])
    var map = ShardMap(1)
    // The second split leaves the parent nothing that the group reads.
    for (filter, added) in [("b", 1), ("+", nil)] {
      map = try map.adding(.init(ShardID(0), by: .filter(Filter(filter)), at: Offset(UInt64(10 * map.count))))
      #expect(group.split(ShardID(0), ShardID(map.count - 1), in: map) == added)
    }
    #expect(given.map { group.shard(of: $0).index } == [2, 2, 1])
    #expect(given.allSatisfy { group.position(of: $0) == Position(ShardID(0), $0.offset) })
    for (index, message) in given.dropFirst().enumerated() {
      let join = GroupOperation.join(GroupMembership(members: 1, credit: 9, holding: [message.offset]))
      #expect("\(group.nextOperations(for: index, credit: 9))" == "\([.acknowledge([Offset(4)]), join])")
    }
    group.acknowledge(given[2])
    #expect(group.memberships.map(\.outbox.acknowledged) == [[], [Offset(6)]])
  }

  @Test("A refused membership asks again only after maintenance, and a lost leader ends a confirmed one")
  func states() {
    var membership = ShardMembership(shard: ShardID(0))
    let offer = ShardMembership.Offer(members: 1, credit: 9)
    let join = GroupOperation.join(GroupMembership(members: 1, credit: 9))
    membership.didSend(offer)
    membership.handleReply(join, .overloaded)
    #expect(membership.state == .refused(offer) && !membership.mustJoin(with: offer, hasWorkers: false))
    membership.endRefusal()
    #expect(membership.mustJoin(with: offer, hasWorkers: false))
    membership.didSend(offer)
    membership.handleReply(join, nil)
    #expect(membership.state == .joined(offer))
    membership.detach()
    #expect(membership.state == .joining(offer))
    _ = membership.leave(isPermanent: false)
    membership.handleReply(join, nil)
    #expect(membership.state == .outside)
  }

  @Test("The edge leaves a group that it may have joined without an answer")
  func leaveAfterTimeout() throws {
    let group = makeGroup()
    group.join(1)
    _ = group.handleReply(try #require(group.nextOperations(for: 0, credit: 9).first), 0, .noQuorum)
    #expect(group.runMaintenance())
    group.leave(SlotKey(index: 1, generation: 0), isPermanent: false)
    #expect("\(group.nextOperations(for: 0, credit: 0))" == "\([GroupOperation.leave(isPermanent: false)])")
  }
}
