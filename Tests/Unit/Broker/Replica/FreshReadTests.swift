import Core
import ShardAPI
import Testing

@testable import Replica

@Suite("Whether a read is current") struct FreshReadTests {
  private func isBehind(_ member: ReplicaGroupHarness.Member, in group: ReplicaGroupHarness) throws -> Bool {
    member.replies = []
    let read = ReadRequest(filters: [try Filter("t")], start: .current, maximumBytes: 1 << 20)
    group.receive(ShardRequest(edge: EdgeLoopID(9), ticket: Ticket(1 << 40), .read(read)), at: member)
    let replies = member.replies.compactMap { if case .read(let reply) = $0.reply { reply } else { nil } }
    return try #require(replies.first).result.get().isBehind
  }

  @Test("A leader that was paused does not trust the replies that have waited in its sockets")
  func repliesFromBeforePause() throws {
    let group = try ReplicaGroupHarness(3)
    _ = try group.publishUntilAccepted("first")
    let leader = try group.elect()
    group.run(milliseconds: 300)
    #expect(try !isBehind(leader, in: group))

    try #require(group.run { group.network.contains { $0.message.to == leader.node } })
    group.now = group.now + .seconds(2)
    for (from, addressed) in group.network where addressed.to == leader.node {
      leader.replica!.receive(addressed.message, from: from, at: group.now, into: &leader.output)
    }
    #expect(try isBehind(leader, in: group))
  }

  @Test("A leader that is paused within a turn does not answer by the time at which the turn began")
  func pauseWithinTurn() throws {
    let group = try ReplicaGroupHarness(3)
    _ = try group.publishUntilAccepted("first")
    let leader = try group.elect()
    group.run(milliseconds: 300)
    let later = group.now + .seconds(2)
    leader.replica!.checkLease { later }
    #expect(try isBehind(leader, in: group))
  }
}
