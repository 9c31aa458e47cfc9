import Core
import EdgeKit
import Feeds
import Testing

@testable import SharedSubscriptions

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

  init() throws { name = GroupName(name: Bytes("g"), filter: try Filter("a")) }

  private func makeGroup() -> SharedGroup {
    let group = SharedGroup(name, shards: [ShardID(0)])
    group.memberships[0].opening = 1
    return group
  }

  private func push(_ offset: UInt64) -> GroupPush {
    var draft = ByteBuffer()
    RecordDraft().encode(topic: "a", payload: [1], into: &draft)
    draft.withUnsafeMutableBytes {
      RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 1), term: 1).stamp(
        $0.baseAddress!)
    }
    return GroupPush(group: name, opening: 1, pieces: [draft.freeze()])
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
    for offset in [5, 6, 5] as [UInt64] { group.receive(push(offset), from: ShardID(0)) }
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
    group.receive(push(5), from: ShardID(0))
    var given: [SharedGroup.Message] = []
    group.distribute {
      given.append($0)
      return true
    }
    group.memberships[0].held.insert(Offset(5))
    if wasContactLost {
      // Meanwhile, the leader may have given the message to another edge.
      group.handleLeaderChange(0, opening: 2)
      confirm()
    }
    group.requeue(try #require(given.first))
    #expect(group.queue.map(\.offset) == (wasContactLost ? [] : [Offset(5)]))
    let released = group.nextOperations(for: 0, credit: 9).contains {
      if case .release(2, [Offset(5)]) = $0 { true } else { false }
    }
    #expect(released == wasContactLost)
  }

  @Test("After all members have refused messages for a while, other edges get them, until another member joins here")
  func stalledGroup() {
    let group = makeGroup()
    group.join(1)
    #expect(reportedCredit(group, 9) == 9)
    group.receive(push(5), from: ShardID(0))
    group.distribute { _ in false }
    for _ in 0..<3 { _ = group.runMaintenance() }
    #expect(group.isStalled && group.queue.isEmpty)
    #expect(reportedCredit(group, 9) == 0)
    group.join(2)
    #expect(reportedCredit(group, 9) == 9)
  }

  @Test(
    "A message is released after the request to join that names it was answered, also by a later leader",
    arguments: [false, true])
  func releaseAfterJoin(hasLeaderChanged: Bool) throws {
    let group = makeGroup()
    func releases() -> Bool {
      group.nextOperations(for: 0, credit: 9).contains { if case .release(1, [Offset(5)]) = $0 { true } else { false } }
    }
    group.join(1)
    group.receive(push(5), from: ShardID(0))
    let message = group.queue.removeFirst()
    group.memberships[0].held.insert(message.offset)
    let join = try #require(group.nextOperations(for: 0, credit: 9).first)
    group.leave(SlotKey(index: 1, generation: 0), isPermanent: false)
    group.requeue(message)
    #expect(!releases())
    if hasLeaderChanged { group.handleLeaderChange(0, opening: 2) }
    _ = group.handleReply(join, 0, nil)
    #expect(releases())
  }

  @Test(
    "The edge joins again only when no earlier request to join can reach the leader later",
    arguments: [nil, ShardError.noQuorum])
  func joinsInOrder(refusal: ShardError?) throws {
    let group = makeGroup()
    group.join(1)
    let old = try #require(group.nextOperations(for: 0, credit: 9).first)
    group.handleLeaderChange(0, opening: 2)
    group.receive(push(5), from: ShardID(0))
    #expect(group.nextOperations(for: 0, credit: 9).isEmpty)
    _ = group.handleReply(old, 0, refusal)
    #expect(!group.isLive && group.runMaintenance())
    let new = try #require(group.nextOperations(for: 0, credit: 9).first)
    #expect(group.handleReply(new, 0, nil) == .live)
  }

  @Test("The members learn of expired messages, also if the notice arrives while the edge joins again")
  func gapOfEarlierOpening() {
    let group = makeGroup()
    group.join(1)
    group.handleLeaderChange(0, opening: 2)
    var late = push(50)
    late.gap = ReadGap(reason: .expired, from: Offset(3), to: Offset(9), skipped: 6)
    group.receive(late, from: ShardID(0))
    #expect(group.gaps.count == 1 && group.queue.isEmpty)
  }

  @Test("An edge that does not join again returns its messages under the opening that the leader knows")
  func releaseWithoutMembers() throws {
    let group = makeGroup()
    group.join(1)
    _ = group.handleReply(try #require(group.nextOperations(for: 0, credit: 9).first), 0, nil)
    for offset in [5, 6] as [UInt64] { group.receive(push(offset), from: ShardID(0)) }
    let message = group.queue.removeFirst()
    // The notice is for all groups of the edge, also if the leader has removed only another one.
    group.handleLeaderChange(0, opening: 2)
    group.leave(SlotKey(index: 1, generation: 0), isPermanent: true)
    group.release(message)
    let expected: [GroupOperation] = [
      .release(opening: 1, [Offset(6), Offset(5)]), .leave(opening: 1, isPermanent: true),
    ]
    #expect("\(group.nextOperations(for: 0, credit: 0))" == "\(expected)")
  }
}
