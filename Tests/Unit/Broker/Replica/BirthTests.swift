import Core
import Journal
import Raft
import ShardAPI
import Testing

@testable import Replica
@testable import Shard

@Suite struct BirthTests {
  private typealias Member = ReplicaGroupHarness.Member

  /// A shard with two messages in the topic `t`, whose leader has just been told to give that topic to a child.
  private func splitting(_ count: Int, _ change: @escaping (inout ReplicaSettings) -> Void = { _ in }) throws
    -> ReplicaGroupHarness
  {
    let parent = try ReplicaGroupHarness(count, change)
    for payload in ["a", "b"] { _ = try parent.publishUntilAccepted(payload) }
    let leader = try #require(parent.leader?.replica)
    var settings = leader.store.cluster
    settings.version += 1
    settings.plannedMap = try leader.store.map.adding(ShardMap.Split(Harness.shard, by: .filter(Filter("t"))))
    leader.learn(settings)
    return parent
  }

  private func beginBirth(at member: Member, of parent: ReplicaGroupHarness) throws -> Birth {
    var birth: Birth?
    parent.run {
      birth = member.replica!.splits.beginBirth(at: parent.now)
      return birth != nil
    }
    return try #require(birth)
  }

  /// The child, born on the first `count` members. The others have empty replicas.
  private func child(of parent: ReplicaGroupHarness, bornOn count: Int) throws -> ReplicaGroupHarness {
    let births = try parent.members.prefix(count).map { try beginBirth(at: $0, of: parent) }
    let child = try ReplicaGroupHarness(parent.members.count) { settings in
      settings.shard = births[0].child
      settings.shardMap = births[0].map
      settings.members = Membership(voters: [])
    }
    for (index, birth) in births.enumerated() {
      let member = child.members[index]
      let shared = birth.log.segments + birth.log.indexes
      child.stop(member)
      member.disk.files = parent.members[index].disk.files.filter { shared.contains($0.key) }
      try birth.log.complete(in: &member.disk, state: birth.makeState().encoded(), term: birth.term)
      try child.start(member)
      member.replica!.splits.beginAfterBirth(campaigns: birth.campaigns, at: child.now)
    }
    return child
  }

  private func hasTopic(_ member: Member) -> Bool { member.replica!.status.topics == 1 }

  @Test("A newborn child starts with the state in memory, and does not decode its snapshot")
  func notDecoded() throws {
    let parent = try splitting(1)
    let birth = try beginBirth(at: parent.members[0], of: parent)
    var disk = parent.members[0].disk
    disk.files = disk.files.filter { birth.log.segments.contains($0.key) }
    try birth.log.complete(in: &disk, state: Bytes("not a state"), term: birth.term)
    var settings = ReplicaSettings(shard: birth.child, node: parent.members[0].node)
    (settings.shardMap, settings.features, settings.isClustered) = (birth.map, Harness.features, true)
    var output = ReplicaOutput()
    let child = try ReplicaOpener.open(
      settings, journal: Harness.smallJournal, disk: &disk, seed: 1, newborn: birth.makeState(), at: parent.now,
      into: &output)
    #expect(child.status.topics == 1)
  }

  @Test(
    "A child has its topic and a leader long before an election timeout, and completes the split", arguments: [1, 3])
  func born(replicas: Int) throws {
    let parent = try splitting(replicas)
    let child = try child(of: parent, bornOn: replicas)
    child.run(milliseconds: 200)
    let leader = try #require(child.leader)
    #expect(leader.node == parent.leader?.node)
    #expect(leader.replica!.store.map.isComplete)
    #expect(child.members.map(hasTopic) == child.members.map { _ in true })
    #expect(parent.members.map(hasTopic) == parent.members.map { _ in false })
  }

  @Test("One born replica and an empty one elect a leader, which sends its snapshot")
  func missedBirth() throws {
    let child = try child(of: splitting(3), bornOn: 1)
    child.stop(child.members[2])
    #expect(child.run { child.isLevel })
    #expect(child.leader === child.members[0])
    #expect(child.members[1].facts.contains(.snapshotInstalled(child.members[1].replica!.settings.inherited)))
  }

  @Test("Until the birth has ended, the parent takes no snapshot, and finds the split again after a power cut")
  func repeated() throws {
    let parent = try splitting(1)
    let member = parent.members[0]
    let first = try beginBirth(at: member, of: parent)
    member.replica!.store.snapshots.isWanted = true
    parent.run(milliseconds: 2000)
    parent.stop(member, powerOff: true)
    try parent.start(member)
    #expect(try beginBirth(at: member, of: parent).map == first.map)
    member.replica!.splits.endBirth(hasFailed: false, at: parent.now)
    #expect(parent.run { member.facts.contains(.snapshotWritten(first.map.inherited(by: first.child))) })
  }

  @Test("A failed birth is repeated until the child is complete elsewhere")
  func failing() throws {
    let parent = try splitting(3)
    let replica = parent.members[0].replica!
    for _ in 0..<3 {
      _ = try beginBirth(at: parent.members[0], of: parent)
      replica.splits.endBirth(hasFailed: true, at: parent.now)
      #expect(replica.splits.isLogNeededForBirth)
    }
    replica.learn(replica.store.map.completed())
    #expect(replica.splits.beginBirth(at: parent.now) == nil)
    #expect(!replica.splits.isLogNeededForBirth)
  }

  @Test(
    "A split that was complete at the start causes no birth, because the log may have holes", arguments: [false, true])
  func late(hasSplit: Bool) throws {
    var known: ShardMap?
    let parent = try splitting(3) { $0.shardMap = known ?? $0.shardMap }
    let late = try #require(parent.members.first { !$0.isServing })
    if hasSplit { _ = try beginBirth(at: late, of: parent) }
    parent.stop(late)
    known = try beginBirth(at: parent.elect(), of: parent).map.completed()
    try parent.start(late)
    #expect(parent.run { parent.isLevel })
    #expect(late.replica!.splits.beginBirth(at: parent.now) == nil)
    #expect(!late.replica!.splits.hasUnbornChild)
  }

  @Test("A split waits for the disk, even if messages do not")
  func durable() throws {
    let parent = try splitting(1) { $0.cluster.waitsForDisk = false }
    parent.members[0].isStalled = true
    parent.run(milliseconds: 500)
    #expect(parent.members[0].replica!.store.hasUnappliedSplit)
  }

  @Test("A replica that is still dividing applies nothing and does not serve, even if it is elected")
  func slowDivision() throws {
    let parent = try splitting(3)
    let old = try parent.elect()
    let others = parent.members.filter { $0 !== old }
    for member in others { member.isBusy = true }
    #expect(parent.run { old.replica!.splits.hasUnbornChild })
    parent.stop(old)
    #expect(parent.run { others.contains { $0.replica!.role.group.isReadyToServe } })
    parent.run(milliseconds: 500)
    #expect(parent.leader == nil)
    #expect(others.allSatisfy { hasTopic($0) && $0.replica!.splits.isLogNeededForBirth })
    for member in others { member.isBusy = false }
    parent.step()
    #expect(parent.isLevel && !others.contains(where: hasTopic))
    #expect(others[0].replica!.state.snapshot() == others[1].replica!.state.snapshot())
  }

  @Test("The halves of a large state are computed side by side, and only the child waits for its own")
  func sideBySide() throws {
    let parent = try splitting(1) { $0.largestStateInTurn = 0 }
    let member = parent.members[0]
    member.isBusy = true
    #expect(parent.run { member.replica!.store.isDividing })
    let work = member.replica!.removeBackgroundWork()
    #expect(work.count { $0.isForChild } == 1)
    for isForChild in [false, true] {
      for part in work where part.isForChild == isForChild {
        part.run()
        member.replica!.finish(part, at: parent.now, into: &member.output)
      }
      parent.run(milliseconds: 200)
      #expect(member.replica!.splits.hasUnbornChild)
      let birth = member.replica!.splits.beginBirth(at: parent.now)
      #expect(birth?.makeState().snapshot.state.topics.count == (isForChild ? 1 : nil))
    }
  }

  @Test("A replica that fails while it decodes a received snapshot does not install it")
  func failingWhileDecoding() throws {
    let child = try child(of: splitting(3), bornOn: 2)
    let member = child.members[2]
    member.isBusy = true
    #expect(child.run { member.replica!.transfers.isInstalling })
    member.replica!.service.fail("a test", into: &member.output)
    member.isBusy = false
    child.run(milliseconds: 100)
    #expect(member.committed == .zero && !member.replica!.transfers.isInstalling)
  }

  @Test("A split that only the old leader has is removed from its log")
  func truncated() throws {
    let parent = try splitting(3)
    let old = try parent.elect()
    parent.cut = [old.node]
    #expect(parent.run { old.replica!.store.hasUnappliedSplit })
    _ = try parent.publishUntilAccepted("c")
    parent.cut = []
    #expect(parent.run { parent.isLevel })
    #expect(!old.replica!.store.hasUnappliedSplit && !old.replica!.splits.hasUnbornChild)
  }

  @Test("A child without its snapshot is damaged, and does not replay the entries of its parent")
  func lostSnapshot() throws {
    let child = try child(of: splitting(3), bornOn: 3)
    let member = child.members[0]
    member.disk.files[.snapshot(member.committed)] = nil
    child.stop(member)
    try child.start(member)
    #expect(member.committed == .zero)
    #expect(child.run { member.facts.contains(.repaired) })
  }
}
