import Core
import Raft
import ShardAPI
import Testing

@testable import Replica

/// A shard without a leader still answers reads, from whatever state a replica has. That state must know of every
/// message that is missing in the replica's log.
@Suite struct ErasedWithoutLeaderTests {
  private let group: ReplicaGroupHarness
  private let leader: ReplicaGroupHarness.Member
  private let follower: ReplicaGroupHarness.Member

  init() throws {
    let flood = ClusterSettings.Rule(try Filter("flood"), .init(age: .seconds(1)))
    group = try ReplicaGroupHarness(3) {
      $0.cluster.rules = [flood]
      ($0.smallestErasure, $0.garbageBytes) = (1 << 10, 1 << 10)
      $0.trimEvery = .milliseconds(100)
      $0.recentTailBytes = 0
      $0.raft.entryCacheBytes = 1 << 10
      $0.raft.maximumAppendBytes = 1 << 10
    }
    // This message never expires, so the log cannot simply drop its first segments.
    _ = try group.publishUntilAccepted("kept")
    leader = try group.elect()
    follower = try #require(group.members.first { !$0.isServing })
  }

  @Test(
    "A replica that loses power just after it has erased expired messages still tells their readers of the gap",
    arguments: 1...8)
  func restart(afterErasures count: Int) throws {
    let offsets = try flood(until: follower, hasErased: count)
    group.stop(follower, powerOff: true)
    group.cut = [follower.node]
    try group.start(follower)
    #expect(try readEach(offsets) == offsets.count)
  }

  @Test(
    "A replica that loses its leader while it copies a log with erased messages skips none of them without a gap",
    arguments: 1...8)
  func copy(afterErasures count: Int) throws {
    group.stop(follower)
    let offsets = try flood(until: leader, hasErased: count)
    try group.start(follower)
    try #require(
      group.run {
        follower.facts.contains { if case .snapshotInstalled = $0 { true } else { false } }
          && follower.replica?.store.isBackfilling == false
      })
    group.cut = [follower.node]
    try #require(group.run { follower.replica?.role.group.leader == nil })
    _ = try readEach(offsets)

    // Once it has caught up, it answers without a leader again.
    group.cut = []
    try #require(group.run { group.isLevel })
    group.cut = [follower.node]
    try #require(group.run { follower.replica?.role.group.leader == nil })
    #expect(try readEach(offsets) == offsets.count)
  }

  /// Publishes a message that soon expires every 10 ms. Returns the offsets of those that were acknowledged.
  private func flood(until member: ReplicaGroupHarness.Member, hasErased count: Int) throws -> [Offset] {
    var tickets: [Ticket] = []
    try #require(
      group.run {
        tickets.append(group.publish(String(repeating: "y", count: 200), topic: "flood", at: leader))
        return member.facts.count { if case .erased = $0 { true } else { false } } >= count
      })
    return tickets.compactMap {
      guard case .accepted(let offset, _)? = group.outcome(of: $0, at: leader) else { return nil }
      return offset
    }
  }

  /// Resumes just before each message that the follower has, and expects that message or a gap. Returns how many of
  /// the messages the follower has not refused to read.
  private func readEach(_ offsets: [Offset]) throws -> Int {
    var refused = 0
    var skipped: [Offset] = []
    for offset in offsets where offset <= follower.committed {
      let read = ReadRequest(filters: [try Filter("flood")], start: .after(Offset(offset.value - 1)), maximumBytes: 1)
      guard case .success(let page) = try group.answer(to: read, at: follower) else {
        refused += 1
        continue
      }
      if page.gap == nil, Seen.all(page.pieces).first?.offset != offset.value { skipped.append(offset) }
    }
    #expect(skipped == [])
    return offsets.count - refused
  }
}
