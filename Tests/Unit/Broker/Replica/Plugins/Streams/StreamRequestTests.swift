import Core
import Journal
import Raft
import ShardAPI
import Streams
import Testing

@testable import Replica

@Suite("Requests to durable streams") struct StreamRequestTests {
  /// Sends the records with these numbers of a request that creates a stream with `count` messages. Returns the ticket
  /// of the last one.
  private func send(
    _ numbers: Range<Int>, of count: Int, to member: ReplicaGroupHarness.Member, _ group: ReplicaGroupHarness,
    ticket: UInt64
  ) -> Ticket {
    let batch = PublishBatch()
    for number in numbers {
      let isLast = number == count - 1
      let action: StreamChange.Action = isLast ? .create(StreamProperties(contentType: Bytes("text/plain"))) : .part
      var change = ByteBuffer()
      StreamChange(action, index: UInt16(number), isLast: isLast).encode(into: &change)
      let before = batch.records.count
      // Large enough for the leader to send the request to its followers in several appends.
      let payload = [UInt8](repeating: UInt8(ascii: "x"), count: 150_000)
      RecordDraft().encode(
        topic: "s", contentType: "text/plain", properties: change.freeze().array, payload: payload, into: &batch.records
      )
      batch.entries.append(
        PublishEntry(
          ticket: Ticket(ticket), length: batch.records.count - before, wantsAnswer: number == numbers.last,
          continuesRequest: number > 0))
    }
    group.receive(.publish(batch, from: EdgeLoopID(1)), at: member)
    return Ticket(ticket)
  }

  @Test("The readers of a stream displace no message, and those that come together renew it once")
  func renewals() throws {
    let harness = try Harness { $0.cluster.retention.bytes = 20_000 }
    func send(_ actions: [StreamChange.Action]) {
      let batch = PublishBatch()
      var draft = RecordDraft()
      draft.flags = .noMessage
      for action in actions {
        var change = ByteBuffer()
        StreamChange(action).encode(into: &change)
        let before = batch.records.count
        draft.encode(
          topic: String(repeating: "s", count: 1000), properties: change.freeze().array, payload: [],
          into: &batch.records)
        batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count - before, wantsAnswer: false))
      }
      harness.receive(.publish(batch, from: EdgeLoopID(1)))
      harness.endTurn()
      harness.settle()
    }
    harness.publish([Draft("kept")])
    send([.create(StreamProperties(contentType: Bytes("text/plain"), timeToLive: 1))])
    for _ in 0..<1500 {
      harness.tick(after: 100)
      send([.renew, .renew])
    }
    #expect(harness.replica.status.counters.published == 1502)
    #expect(Seen.all(try harness.page(.after(.zero), ["kept"]).pieces).count == 1)
  }

  @Test(
    "If the next leader has only the first records of a request, nobody reads them, and a retry stores all",
    arguments: 1...3)
  func leaderFails(arrived: Int) throws {
    let group = try ReplicaGroupHarness(3)
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    let old = try group.elect()
    let start = old.lastAppended.value
    group.network = []
    _ = send(0..<4, of: 4, to: old, group, ticket: 1000)
    let follower = try #require(group.members.first { !$0.isServing })
    group.network = Array(group.network.filter { $0.message.to == follower.node }.prefix(arrived))
    group.stop(old)
    group.step()
    try #require(follower.lastAppended.value == start + UInt64(arrived))
    let leader = try group.elect()
    try #require(leader.committed.value == start + UInt64(arrived) + 1)
    #expect(try group.contents(of: leader).count == 1)

    let ticket = send(0..<4, of: 4, to: leader, group, ticket: 1001)
    #expect(group.run { group.outcome(of: ticket, at: leader) != nil })
    #expect(try group.contents(of: leader).count == 5)
  }

  @Test("A request whose records do not arrive together is refused", arguments: [0..<2, 1..<3, 2..<3])
  func divided(numbers: Range<Int>) throws {
    let group = try ReplicaGroupHarness(1)
    let leader = try group.elect()
    let ticket = send(numbers, of: 3, to: leader, group, ticket: 1000)
    #expect(group.run { group.outcome(of: ticket, at: leader) != nil })
    #expect(group.outcome(of: ticket, at: leader) == .refused(.incomplete))
    #expect(try group.contents(of: leader).isEmpty)
  }
}
