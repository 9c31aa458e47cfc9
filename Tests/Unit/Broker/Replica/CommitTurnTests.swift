import Core
import Raft
import ShardAPI
import Testing

@testable import Replica
@testable import Shard

@Suite("Commits that would make a long turn")
struct CommitTurnTests {
  @Test("Those who wait for a long commit are answered in their order, over several turns")
  func publishers() throws {
    let harness = try Harness()
    harness.settle()
    let slice = TimeSlice.unlimited
    harness.replica.limitCommits(to: slice)
    let first = harness.publish([Draft("t", "1")])
    // Duplicates and refusals wait for the entries before them, like these barriers.
    var order: [Int] = []
    for number in 0..<3 { harness.replica.service.writer.afterProposals { _ in order.append(number) } }
    slice.limit = .zero
    harness.settle()
    #expect(harness.takeResults().isEmpty)
    var output = ReplicaOutput()
    for count in 0...3 {
      #expect(harness.replica.hasCommitBacklog)
      harness.replica.continueCommit(at: harness.now, wall: harness.wall, into: &output)
      #expect(order == Array(0..<count))
    }
    harness.replies += output.replies
    #expect(!harness.replica.hasCommitBacklog && harness.takeResults().map(\.ticket) == first)
  }

  @Test("A cursor that a follower may have issued meanwhile is not taken for one from the future")
  func cursorInBacklog() throws {
    let harness = try Harness()
    harness.settle()
    let slice = TimeSlice.unlimited
    harness.replica.limitCommits(to: slice)
    harness.publish([Draft("t", "1")])
    for _ in 0..<8 { harness.replica.service.writer.afterProposals { _ in } }
    slice.limit = .zero
    harness.settle()
    try #require(harness.replica.hasCommitBacklog)
    #expect(throws: ShardError.self) { try harness.page(.after(harness.replica.committed.next), ["#"]) }
  }

  @Test("The copy for a snapshot shares no lookup of topics with the state, and gives the same bytes")
  func snapshotCopy() throws {
    let harness = try Harness()
    harness.publish((0..<300).map { Draft("t/\($0)", "x") })
    harness.settle()
    let (state, copy) = (harness.replica.state, harness.replica.state.copyForSnapshot)
    #expect([state, copy].map { each in Bytes("t/7").withUnsafeBytes { each.topics.index(of: $0) } } == [7, nil])
    #expect(copy.snapshot() == state.snapshot())
  }

  @Test("A follower that catches up applies one command at a time, and ends with the state of its leader")
  func follower() throws {
    let group = try ReplicaGroupHarness(3)
    let leader = try group.elect()
    let late = try #require(group.members.first { $0 !== leader })
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.cut = [late.node]
    for number in 1...8 {
      leader.replica!.service.writer.addCleanup(.limitMemory(ShardMemory(bytes: number << 30, shards: 1)))
      group.step()
    }
    _ = try group.publishUntilAccepted("after")
    late.replica!.limitCommits(to: TimeSlice(.zero) { .zero })
    group.cut = []
    #expect(group.run { late.replica!.hasCommitBacklog })
    var steps = 0
    while late.replica!.hasCommitBacklog {
      let before = late.committed
      late.replica!.continueCommit(at: group.now, wall: group.wall, into: &late.output)
      #expect(late.committed > before)
      steps += 1
    }
    #expect(steps >= 4)
    late.replica!.limitCommits(to: .unlimited)
    #expect(group.run { group.isLevel })
    #expect(late.replica!.state.snapshot() == leader.replica!.state.snapshot())
  }
}
