import Core
import Journal
import Raft
import ShardAPI
import Testing

@testable import Replica

@Suite struct MembersTests {
  /// The first member was the only one, as on a standalone node. Then two others joined.
  private func grownGroup() throws -> ReplicaGroupHarness {
    let group = try ReplicaGroupHarness(1, joining: 2) { $0.raft.maximumAppendBytes = 200 }
    for number in 0..<10 { _ = try group.publishUntilAccepted("m\(number)") }
    let first = group.members[0]
    let all = group.members.map(\.node)
    _ = first.replica!.changeMembership(
      to: Membership(voters: [all[0]], learners: [all[1], all[2]]), at: group.now, into: &first.output)
    try #require(group.run { group.members.allSatisfy { $0.voters == all } && group.isLevel })
    for number in 10..<20 { _ = try group.publishUntilAccepted("m\(number)") }
    return group
  }

  @Test(
    "A replica whose old log names it as the only voter never leads while it copies that log, whenever it is restarted",
    arguments: [true, false])
  func restartDuringRepair(powerOff: Bool) throws {
    for steps in 0..<40 {
      let group = try grownGroup()
      let first = group.members[0]
      group.stop(first)
      first.disk.files[.hardState] = nil
      try group.start(first)
      try #require(group.run { first.facts.contains(.rebuilding) })
      for _ in 0..<steps { group.step() }
      group.stop(first, powerOff: powerOff)
      group.cut = [first.node]
      try group.start(first)
      group.run(milliseconds: 2000)
      try #require(!first.isServing, "it leads alone after \(steps) steps")
      group.cut = []
      try #require(group.run { group.isLevel && first.voters.count == 3 })
      #expect(try group.contents(of: try group.elect()).map(\.payload) == (0..<20).map { "m\($0)" })
    }
  }

  @Test("The first members are on disk as soon as the shard is open")
  func firstMembers() throws {
    let group = try ReplicaGroupHarness(3)
    for member in group.members { group.stop(member, powerOff: true) }
    for member in group.members { try group.start(member) }
    #expect(try group.elect().voters.count == 3)
  }
}
