import Core
import Journal
import Placement
import Raft
import ShardAPI
import TestSupport
import Testing

@testable import Replica

@Suite struct ReplicaGroupTests {
  @Test("Three replicas elect one leader, and all of them have the messages that it acknowledges")
  func agreement() throws {
    let group = try ReplicaGroupHarness(3)
    for number in 0..<20 { _ = try group.publishUntilAccepted("m\(number)") }
    #expect(group.run { group.isLevel })
    #expect(group.members.filter(\.isServing).count == 1)
    #expect(try group.contents(of: try group.elect()).map(\.payload) == (0..<20).map { "m\($0)" })
  }

  @Test("Replicas elect no leader while their time may be wrong, and that time does not reach the messages")
  func timeOfStart() throws {
    let group = try ReplicaGroupHarness(3)
    group.isTimeUsable = false
    group.wall.milliseconds += 3_600_000
    group.run(milliseconds: 30_000)
    try #require(group.leader == nil)
    group.wall.milliseconds -= 3_600_000
    group.isTimeUsable = true
    let leader = try group.elect()
    let ticket = group.publish("x", at: leader)
    group.run(milliseconds: 300)
    let outcome = try #require(group.outcome(of: ticket, at: leader))
    guard case .accepted(_, let time) = outcome else { preconditionFailure("the message was not stored: \(outcome)") }
    #expect(abs(time.milliseconds - group.wall.milliseconds) < 1000)
  }

  @Test("A follower refuses publishes and names the leader")
  func redirection() throws {
    let group = try ReplicaGroupHarness(3)
    let leader = try group.elect()
    group.run(milliseconds: 300)
    let follower = try #require(group.members.first { !$0.isServing })
    let ticket = group.publish("x", at: follower)
    #expect(group.outcome(of: ticket, at: follower) == .refused(.notLeader(leader.node)))
  }

  @Test("A message that arrives just after an election does not overtake one that was refused just before")
  func orderAcrossElection() throws {
    let group = try ReplicaGroupHarness(3)
    for member in group.members { group.publish("first", at: member) }
    let leader = try group.elect()
    group.publish("second", as: BatchAttempt(number: 2, predecessor: 1), at: leader)
    group.publish("first", as: BatchAttempt(number: 3), at: leader)
    group.publish("second", as: BatchAttempt(number: 4, predecessor: 3), at: leader)
    group.run(milliseconds: 300)
    #expect(try group.contents(of: leader).map(\.payload) == ["first", "second"])
  }

  @Test("Nor does a message overtake one that a leader has refused while its disk was full and it could not hand over")
  func orderAcrossFullDisk() throws {
    let group = try ReplicaGroupHarness(3)
    let leader = try group.elect()
    // No transfer begins while the members change.
    for member in group.members { member.isStalled = true }
    let rest = group.members.filter { $0 !== leader }
    _ = leader.replica?.changeMembership(to: Membership(voters: rest.map(\.node)), at: group.now, into: &leader.output)
    group.run(milliseconds: 200)
    leader.replica?.diskSpace.level = .low
    group.run(milliseconds: 200)
    let first = group.publish("first", at: leader)
    leader.replica?.diskSpace.level = .ample
    group.publish("second", as: BatchAttempt(number: 2, predecessor: 1), at: leader)
    #expect(group.outcome(of: first, at: leader) == .refused(.electing))
    #expect(returned(by: leader) == [ReturnedBatch(attempt: 2, missingAfter: 0)])
  }

  @Test("A leader returns the batches behind one that was lost on its way, and says which one it had last")
  func lostBatch() throws {
    let group = try ReplicaGroupHarness(3)
    let leader = try group.elect()
    group.publish("first", as: BatchAttempt(number: 7), at: leader)
    group.publish("third", as: BatchAttempt(number: 9, predecessor: 8), at: leader)
    group.publish("fourth", as: BatchAttempt(number: 10, predecessor: 9), at: leader)
    #expect(returned(by: leader) == [9, 10].map { ReturnedBatch(attempt: $0, missingAfter: 7) })
    group.publish("second", as: BatchAttempt(number: 11, predecessor: 7), at: leader)
    group.publish("third", as: BatchAttempt(number: 12, predecessor: 11), at: leader)
    group.run(milliseconds: 300)
    #expect(try group.contents(of: leader).map(\.payload) == ["first", "second", "third"])
  }

  @Test(
    "A message with ifStored is stored only behind the message of its topic that has this key, also at a new leader")
  func predecessor() throws {
    let group = try ReplicaGroupHarness(3)
    let first = try group.elect()
    let early = group.publish("second", key: "b", ifStored: "a", at: first)
    group.publish("first", key: "a", at: first)
    let elsewhere = group.publish("other", topic: "u", ifStored: "a", at: first)
    group.publish("second", key: "b", ifStored: "a", at: first)
    group.run(milliseconds: 300)
    #expect([early, elsewhere].allSatisfy { group.outcome(of: $0, at: first) == .refused(.predecessorMissing) })
    group.stop(first, powerOff: false)
    let second = try group.elect()
    group.publish("third", key: "c", ifStored: "b", at: second)
    group.run(milliseconds: 300)
    #expect(try group.contents(of: second).map(\.payload) == ["first", "second", "third"])
  }

  private func returned(by member: ReplicaGroupHarness.Member) -> [ReturnedBatch] {
    member.replies.compactMap { if case .returned(_, let batch) = $0.reply { batch } else { nil } }
  }

  @Test(
    "A leader that fails is replaced within three seconds, and every acknowledged message remains",
    arguments: seedsToRun(1...10 as ClosedRange<UInt64>))
  func failover(seed: UInt64) throws {
    let group = try ReplicaGroupHarness(3, seed: seed)
    var kept: [String: Offset] = [:]
    for round in 0..<5 {
      for number in 0..<5 { kept["\(round)-\(number)"] = try group.publishUntilAccepted("\(round)-\(number)") }
      let leader = try group.elect()
      let diedAt = group.now
      group.stop(leader, powerOff: seed % 2 == 0)
      #expect(group.run { group.leader != nil }, "seed \(seed)")
      #expect(group.now - diedAt < .seconds(3), "seed \(seed)")
      kept["\(round)-after"] = try group.publishUntilAccepted("\(round)-after")
      try group.start(leader)
    }
    #expect(group.run { group.isLevel }, "seed \(seed)")
    let seen = try group.contents(of: try group.elect())
    #expect(seen.count == kept.count, "seed \(seed)")
    for entry in seen { #expect(kept[entry.payload] == Offset(entry.offset), "seed \(seed)") }
  }

  @Test("A new leader reports at once that its predecessor is missing, even if the log is short")
  func missingPredecessor() throws {
    let group = try ReplicaGroupHarness(3)
    let old = try group.elect()
    group.stop(old)
    let new = try group.elect()
    #expect(new.replica?.status.situation(on: new.node)?.unhealthyVoters.map(\.node) == [old.node])
    try group.start(old)
    #expect(group.run { new.replica?.status.lacksReplica(of: 3, on: new.node) == false })
  }

  @Test("A leader reports a voter as unhealthy while its disk is full, or while it lacks even one entry for long")
  func unhealthyVoters() throws {
    let group = try ReplicaGroupHarness(3)
    let leader = try group.elect()
    let follower = try #require(group.members.first { $0 !== leader })
    func unhealthyAfterTwoSeconds() throws -> [NodeID]? {
      _ = try group.publishUntilAccepted("at \(group.now)")
      group.run(milliseconds: 2000)
      return leader.replica?.status.situation(on: leader.node).map { $0.unhealthyVoters.map(\.node) + $0.slowVoters }
    }
    follower.replica?.diskSpace.level = .low
    #expect(try unhealthyAfterTwoSeconds() == [follower.node])
    follower.replica?.diskSpace.level = .ample
    #expect(try unhealthyAfterTwoSeconds() == [])
    follower.isStalled = true
    #expect(try unhealthyAfterTwoSeconds() == [follower.node])
    follower.isStalled = false
    #expect(try unhealthyAfterTwoSeconds() == [])
  }

  @Test("Without a majority nothing is acknowledged, and the messages of the majority replace what was appended")
  func truncation() throws {
    let group = try ReplicaGroupHarness(3)
    _ = try group.publishUntilAccepted("before")
    let old = try group.elect()
    group.cut = [old.node]
    let lost = (0..<50).map { group.publish("lost \($0) " + String(repeating: "x", count: 300), at: old) }
    for number in 0..<10 { _ = try group.publishUntilAccepted("after \(number)") }
    #expect(lost.allSatisfy { group.outcome(of: $0, at: old) == nil })
    group.cut = []
    #expect(group.run { group.isLevel })
    for ticket in lost { #expect(group.outcome(of: ticket, at: old) == .refused(.unknownOutcome)) }
    group.stop(old, powerOff: true)
    try group.start(old)
    #expect(group.run { group.isLevel })
    let expected = ["before"] + (0..<10).map { "after \($0)" }
    #expect(try group.contents(of: try group.elect()).map(\.payload) == expected)
    group.stop(try group.elect())
    #expect(try group.contents(of: try group.elect()).map(\.payload) == expected)
  }

  @Test("A leader without connections steps down, ends its feeds, and refuses publishes immediately")
  func isolation() throws {
    let group = try ReplicaGroupHarness(3)
    let old = try group.elect()
    let change = ShardRequest(
      edge: EdgeLoopID(4), ticket: Ticket(1), .interest(InterestChange(add: [try Filter("t")], remove: [])))
    old.replica!.receive(change, at: group.now, wall: group.wall, into: &old.output)
    group.cut = [old.node]
    group.run { !old.isServing }
    #expect(old.replies.contains { if case .feedEnded = $0.reply { $0.edge == EdgeLoopID(4) } else { false } })
    let ticket = group.publish("x", at: old)
    #expect(group.outcome(of: ticket, at: old) == .refused(.notLeader(nil)))
  }

  @Test("A replica that was away longer than the retention receives the leader's state and its whole log")
  func snapshotTransfer() throws {
    let group = try ReplicaGroupHarness(3) {
      $0.snapshotEveryEntries = 20
      $0.cluster.retention = .init(age: .seconds(3600), bytes: 4 << 10)
      $0.smallestErasure = 1 << 10
      $0.trimEvery = .milliseconds(100)
      $0.raft.entryCacheBytes = 1 << 10
      $0.raft.snapshotChunkBytes = 500
    }
    _ = try group.publishUntilAccepted("first")
    let away = try #require(group.members.first { !$0.isServing })
    group.stop(away)
    for number in 0..<200 { _ = try group.publishUntilAccepted("m\(number) " + String(repeating: "y", count: 200)) }
    let leader = try group.elect()
    group.run(milliseconds: 2000)
    let reach = leader.first
    #expect(reach > Offset(20))
    try group.start(away)
    #expect(group.run { group.isLevel })
    #expect(group.removeFacts(away).contains { if case .snapshotInstalled = $0 { true } else { false } })
    // It has the leader's whole log, not only the part after the snapshot.
    #expect(away.first <= leader.first)
    let expected = try group.contents(of: leader)
    #expect(expected.count > 5)
    group.stop(away, powerOff: true)
    try group.start(away)
    #expect(group.run { group.isLevel })
    let verdict = try #require(group.removeFacts(away).first)
    if case .opened(.corrupt(let damage), _, _) = verdict { Issue.record("\(damage)") }
    group.stop(leader)
    for other in group.members where other !== away && other.isUp { group.cut = [other.node] }
    group.cut = []
    group.run { group.leader != nil }
    #expect(try group.contents(of: try group.elect()).suffix(5) == expected.suffix(5))
  }

  @Test("A replica without a leader continues a reader of several rules, because no gap is owed to it")
  func severalRulesWithoutLeader() throws {
    let flood = ClusterSettings.Rule(try Filter("flood"), .init(age: .seconds(3600)))
    let group = try ReplicaGroupHarness(3) { $0.cluster.rules = [flood] }
    let first = try group.publishUntilAccepted("first")
    group.publish("second", topic: "flood", at: try group.elect())
    group.run(milliseconds: 1000)
    let alone = try #require(group.members.first { !$0.isServing })
    for other in group.members where other !== alone { group.stop(other) }
    group.run(milliseconds: 10_000)
    #expect(try group.contents(of: alone, from: .after(first)).map(\.payload) == ["second"])
    #expect(try group.contents(of: alone, matching: "flood", from: .after(first)).map(\.payload) == ["second"])
  }

  @Test("The others free space without a replica that is down. It returns with its log and its vote")
  func erasedWhileAway() throws {
    let flood = ClusterSettings.Rule(try Filter("flood"), .init(age: .seconds(1)))
    let group = try ReplicaGroupHarness(3) {
      $0.cluster.rules = [flood]
      ($0.smallestErasure, $0.garbageBytes) = (1 << 10, 1 << 10)
      $0.trimEvery = .milliseconds(100)
      $0.raft.entryCacheBytes = 1 << 10
    }
    _ = try group.publishUntilAccepted("first")
    #expect(group.run { group.isLevel })
    let away = try #require(group.members.first { !$0.isServing })
    group.stop(away)
    let leader = try group.elect()
    for number in 0..<20 {
      for _ in 0..<50 { group.publish(String(repeating: "y", count: 200), topic: "flood", at: leader) }
      _ = try group.publishUntilAccepted("m\(number)")
    }
    #expect(group.run { leader.replica?.status.bytes ?? .max < 30_000 })
    // The shard now depends on the vote of the replica that was away.
    group.stop(try #require(group.members.first { !$0.isServing && $0 !== away }))
    try group.start(away)
    _ = try group.publishUntilAccepted("last")
    let facts = group.removeFacts(away)
    #expect(facts.contains { if case .snapshotInstalled = $0 { true } else { false } } && !facts.contains(.rebuilding))
    #expect(away.replica?.status.bytes ?? .max < 30_000 && away.first == Offset(1))
    group.stop(away, powerOff: true)
    try group.start(away)
    _ = try group.publishUntilAccepted("after")
    #expect(
      try group.contents(of: group.elect()).map(\.payload) == ["first"] + (0..<20).map { "m\($0)" } + ["last", "after"])
  }

  @Test(
    "A damaged replica reports the damage, copies the log of the others, and votes again",
    arguments: ["entry", "missing", "vote", "snapshot"])
  func repair(kind: String) throws {
    let group = try ReplicaGroupHarness(3) { $0.snapshotEveryEntries = 30 }
    for number in 0..<60 { _ = try group.publishUntilAccepted("m\(number)") }
    group.run(milliseconds: 500)
    let damaged = try #require(group.members.first { !$0.isServing })
    group.stop(damaged)
    try damage(&damaged.disk, kind)
    damaged.facts = []
    try group.start(damaged)
    #expect(damaged.facts.contains { if case .damaged = $0 { true } else { false } })
    #expect(group.run { damaged.facts.contains(.repaired) && group.isLevel })
    #expect(damaged.facts.contains(.rebuilding))
    _ = try group.publishUntilAccepted("after")
    // Its vote counts again, so another replica can stop.
    let other = try #require(group.members.first { !$0.isServing && $0 !== damaged })
    group.stop(other)
    _ = try group.publishUntilAccepted("with the repaired one")
    group.stop(damaged)
    try group.start(damaged)
    #expect(group.run { damaged.committed >= (group.leader?.committed ?? .zero) && group.leader != nil })
    let expected = (0..<60).map { "m\($0)" } + ["after", "with the repaired one"]
    #expect(try group.contents(of: try group.elect()).map(\.payload) == expected)
  }

  private func damage(_ disk: inout FaultyDisk, _ kind: String) throws {
    let segments = disk.files.keys.filter { if case .segment = $0 { true } else { false } }.sorted { $0.text < $1.text }
    switch kind {
    case "entry":
      // In the middle of the data in the last segment.
      let name = try #require(segments.last)
      let end = try #require(disk.files[name]!.content.lastIndex { $0 != 0 })
      disk.files[name]!.content[end - 200] ^= 4
      disk.files[name]!.synced = disk.files[name]!.content
    case "missing": disk.files[try #require(segments.last)] = nil
    case "vote": disk.files[.hardState] = nil
    default:
      for name in disk.files.keys { if case .snapshot = name { disk.files[name]!.content[60] ^= 1 } }
      disk.files[try #require(segments.first)]!.content[100] ^= 4
    }
  }

  @Test("A new replica copies the log and then votes, and a removed replica is no longer needed")
  func growth() throws {
    let group = try ReplicaGroupHarness(3, joining: 2)
    for number in 0..<20 { _ = try group.publishUntilAccepted("m\(number)") }
    let all = (1...5).map { NodeID($0) }
    func change(to target: Membership) throws {
      for _ in 0..<100 {
        let leader = try group.elect()
        let verdict = leader.replica!.changeMembership(to: target, at: group.now, into: &leader.output)
        if case .accepted = verdict { break }
        if verdict == .unchanged { break }
        group.run(milliseconds: 100)
      }
    }
    try change(to: Membership(voters: Array(all[0..<3]), learners: Array(all[3...])))
    #expect(group.run { group.members.allSatisfy { $0.voters == all } })
    #expect(group.run { group.isLevel })
    try change(to: Membership(voters: Array(all[2...])))
    #expect(group.run { group.leader?.voters == Array(all[2...]) && group.leader!.node.value > 2 })
    group.stop(group.members[0])
    group.stop(group.members[1])
    _ = try group.publishUntilAccepted("grown")
    #expect(group.run { Set(group.members[2...].map { $0.committed }).count == 1 })
    #expect(try group.contents(of: try group.elect()).count == 21)
  }
}
