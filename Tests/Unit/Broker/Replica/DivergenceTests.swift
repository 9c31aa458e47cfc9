import Core
import Journal
import Raft
import ShardAPI
import TestSupport
import Testing

@testable import Replica

/// At least half of a shard's replicas have lost what they acknowledged, and continue without the one that has it.
@Suite struct DivergenceTests {
  /// Only member 2 has `lost 0…`. It starts again after the others have continued without it.
  private func diverged(
    seed: UInt64 = 1, after: Int = 3, _ change: @escaping (inout ReplicaSettings) -> Void = { _ in }
  ) throws -> ReplicaGroupHarness {
    let group = try ReplicaGroupHarness(3, seed: seed, change)
    let first = group.members[0]
    let second = group.members[1]
    let third = group.members[2]
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.stop(third)
    group.run(milliseconds: 200)
    let old = first.disk
    for number in 0..<10 { _ = try group.publishUntilAccepted("lost \(number)") }
    group.run(milliseconds: 1000)
    // The disk does not record that these are committed.
    for number in 10..<12 { _ = try group.publishUntilAccepted("lost \(number)") }
    group.stop(first)
    group.stop(second)
    first.disk = old
    try group.start(first)
    try group.start(third)
    for number in 0..<after { _ = try group.publishUntilAccepted("after \(number)") }
    second.facts = []
    try group.start(second)
    return group
  }

  private func divergence(of member: ReplicaGroupHarness.Member) -> Divergence? {
    for fact in member.facts { if case .diverged(let divergence) = fact { return divergence } }
    return nil
  }

  @Test(
    "A replica whose leader lacks committed entries stops, names the difference, and keeps its log",
    arguments: seedsToRun(1...12 as ClosedRange<UInt64>))
  func stops(seed: UInt64) throws {
    // More entries than were lost, fewer entries, and appends of single entries.
    let group = try diverged(seed: seed, after: seed.isMultiple(of: 3) ? 30 : 3) {
      if seed.isMultiple(of: 2) { $0.raft.maximumAppendBytes = 1 }
    }
    let second = group.members[1]
    #expect(group.run { divergence(of: second) != nil }, "seed \(seed)")
    let found = try #require(divergence(of: second))
    // After "before", this disk has the first of the lost entries. The others have an entry of their leader there.
    let first = try #require(second.disk.entries.first { $0.payload == "lost 0" }?.offset)
    #expect(found.offset <= first && found.offset.value + 2 >= first.value, "seed \(seed): \(found)")
    #expect(found.leader != second.node)
    let logs = second.disk.files.filter { if case .segment = $0.key { true } else { false } }.mapValues(\.content)
    _ = try group.publishUntilAccepted("others go on")
    group.run(milliseconds: 3000)
    #expect(second.disk.files.filter { if case .segment = $0.key { true } else { false } }.mapValues(\.content) == logs)
    #expect(!second.facts.contains(.rebuilding))
    let ticket = group.publish("x", at: second)
    guard case .refused(.notLeader)? = group.outcome(of: ticket, at: second) else {
      return #expect(Bool(false), "it accepted a publish")
    }
  }

  @Test(
    "A second leader of the same term is recognised by its entries, even if its log is shorter", arguments: [1, 3, 30])
  func sameTerm(after: Int) throws {
    let group = try ReplicaGroupHarness(3)
    let first = group.members[0]
    let second = group.members[1]
    let third = group.members[2]
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.stop(third)
    group.run(milliseconds: 200)
    let old = first.disk
    group.stop(try group.elect())
    for member in [first, second] where !member.isUp { try group.start(member) }
    for number in 0..<12 { _ = try group.publishUntilAccepted("lost \(number)") }
    group.run(milliseconds: 1000)
    group.stop(first)
    group.stop(second)
    first.disk = old
    try group.start(first)
    try group.start(third)
    for number in 0..<after { _ = try group.publishUntilAccepted("after \(number)") }
    second.facts = []
    try group.start(second)
    #expect(group.run { divergence(of: second) != nil })
    let lost = try #require(second.disk.entries.first { $0.payload == "lost 0" }?.offset)
    #expect(try #require(divergence(of: second)).offset <= lost)
  }

  @Test("A diverged replica remains so after a restart, even with damage, and neither votes nor deletes its log")
  func survivesRestart() throws {
    let group = try diverged()
    let second = group.members[1]
    #expect(group.run { divergence(of: second) != nil })
    group.run(milliseconds: 100)
    for hurts in [false, true] {
      group.stop(second, powerOff: true)
      if hurts { second.disk.files[.hardState] = nil }
      second.facts = []
      try group.start(second)
      #expect(divergence(of: second) != nil)
      group.run(milliseconds: 5000)
      #expect(!second.facts.contains(.rebuilding))
    }
    #expect(second.disk.entries.contains { $0.payload == "lost 11" })
    // If one of the others stops, there is no leader: the diverged replica helps neither to elect nor to commit.
    group.stop(group.members[0])
    group.run(milliseconds: 5000)
    #expect(group.leader == nil)
  }

  @Test(
    "Of two versions, the one of the majority continues, even if the other one has seen a later term",
    arguments: seedsToRun(1...8 as ClosedRange<UInt64>))
  func majorityDecides(seed: UInt64) throws {
    let group = try ReplicaGroupHarness(3, seed: seed)
    let first = group.members[0]
    let second = group.members[1]
    let third = group.members[2]
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.stop(third)
    group.run(milliseconds: 200)
    let old = first.disk
    // These elections give the second replica later terms than the others will have.
    for number in 0..<4 {
      _ = try group.publishUntilAccepted("lost \(number)")
      group.stop(try group.elect())
      for member in [first, second] where !member.isUp { try group.start(member) }
      #expect(group.run { group.leader != nil })
    }
    group.run(milliseconds: 1000)
    group.stop(first)
    group.stop(second)
    first.disk = old
    try group.start(first)
    try group.start(third)
    for number in 0..<3 { _ = try group.publishUntilAccepted("after \(number)") }
    for member in group.members { member.facts = [] }
    try group.start(second)
    #expect(group.run { divergence(of: second) != nil }, "seed \(seed)")
    #expect(divergence(of: first) == nil && divergence(of: third) == nil, "seed \(seed)")
    _ = try group.publishUntilAccepted("goes on")
    #expect(
      try group.contents(of: try group.elect()).map(\.payload) == [
        "before", "after 0", "after 1", "after 2", "goes on",
      ])
  }

  @Test("Entries that only elections have written are discarded without an operator")
  func onlyElections() throws {
    let group = try ReplicaGroupHarness(3)
    let first = group.members[0]
    let second = group.members[1]
    let third = group.members[2]
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.stop(third)
    let old = first.disk
    for _ in 0..<3 {
      group.stop(try group.elect())
      for member in [first, second] where !member.isUp { try group.start(member) }
      #expect(group.run { first.isUp && second.isUp && group.leader != nil })
      group.run(milliseconds: 500)
    }
    group.stop(first)
    group.stop(second)
    first.disk = old
    try group.start(first)
    try group.start(third)
    _ = try group.publishUntilAccepted("after")
    second.facts = []
    try group.start(second)
    #expect(group.run { second.facts.contains(.repaired) && group.isLevel })
    #expect(divergence(of: second) == nil)
  }

  @Test("After its version was discarded, a replica copies the log of the others and votes again")
  func givenUp() throws {
    let group = try diverged()
    let second = group.members[1]
    #expect(group.run { divergence(of: second) != nil })
    group.run(milliseconds: 100)
    group.stop(second)
    #expect(try Divergence.acceptClusterVersion(in: &second.disk))
    second.facts = []
    try group.start(second)
    #expect(group.run { second.facts.contains(.repaired) && group.isLevel })
    #expect(try !Divergence.acceptClusterVersion(in: &second.disk), "there is nothing left to discard")
    group.stop(group.members[0])
    _ = try group.publishUntilAccepted("with its vote")
    #expect(
      try group.contents(of: try group.elect()).map(\.payload) == [
        "before", "after 0", "after 1", "after 2", "with its vote",
      ])
  }

  @Test("A damaged replica keeps its log if no other replica has some of the acknowledged messages")
  func damagedAndAlone() throws {
    let group = try ReplicaGroupHarness(3)
    let first = group.members[0]
    let second = group.members[1]
    let third = group.members[2]
    _ = try group.publishUntilAccepted("before")
    #expect(group.run { group.isLevel })
    group.stop(third)
    let old = first.disk
    for number in 0..<30 { _ = try group.publishUntilAccepted("lost \(number)") }
    group.run(milliseconds: 1000)
    group.stop(first)
    group.stop(second)
    first.disk = old
    second.disk.files[.hardState] = nil
    try group.start(first)
    try group.start(third)
    _ = try group.publishUntilAccepted("after")
    second.facts = []
    try group.start(second)
    #expect(group.run { divergence(of: second) != nil })
    #expect(!second.facts.contains(.rebuilding) && second.disk.entries.count > 30)
  }
}

extension FaultyDisk {
  /// The messages on the disk, up to the first damage.
  var entries: [(offset: Offset, payload: String)] {
    var disk = self
    var found: [(offset: Offset, payload: String)] = []
    var settings = Harness.smallJournal
    settings.allowsNewLog = false
    guard var opening = try? JournalLog.open(disk: &disk, settings: settings) else { return [] }
    while let bytes = try? opening.replay.next(disk: &disk) {
      bytes.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) where entry.kind == .record {
          found.append((entry.offset, String(decoding: entry.payload, as: UTF8.self)))
        }
      }
    }
    return found
  }
}
