import Core
import Foundation
import TestSupport
import Testing

@testable import Raft

@Suite("Random events in a cluster of five")
struct RandomizedClusterTests {
  /// Twenty groups with ten seeds and five thousand steps each: a million steps in total.
  static let groups = seedsToRun(0...19)
  static let seedsPerGroup = 10
  static let stepsPerSeed = 5000

  @Test(
    "Whatever messages are lost, delayed or repeated and whatever nodes fail, the invariants hold, and the cluster recovers",
    arguments: groups)
  func invariantsHold(group: Int) {
    var committed = 0
    var leaderships = 0
    for seed in UInt64(group * Self.seedsPerGroup)..<UInt64((group + 1) * Self.seedsPerGroup) {
      let exploration = RandomizedCluster(seed: seed)
      exploration.run(steps: Self.stepsPerSeed)
      let isHealed = exploration.heal()
      #expect(exploration.ledger.violations.isEmpty, "seed \(seed)")
      #expect(isHealed, "seed \(seed): the cluster does not recover after the last fault")
      committed += exploration.committed
      leaderships += exploration.leaderships
    }
    // A run in which nothing happens proves nothing.
    #expect(committed > 100)
    #expect(leaderships >= Self.seedsPerGroup)
  }

  @Test("The invariants hold if one kind of fault is very frequent", arguments: 0..<4)
  func extremeMixes(index: Int) {
    let mixes: [FaultMix] = [.unstableLeaders, .frequentSnapshots, .stallingDisks, .frequentTransfers]
    for seed in seedsToRun(0...UInt64(Self.seedsPerGroup - 1)) {
      let exploration = RandomizedCluster(seed: seed, mix: mixes[index])
      exploration.run(steps: Self.stepsPerSeed)
      #expect(exploration.ledger.violations.isEmpty, "seed \(seed)")
    }
  }

  static func trace(_ seed: UInt64) -> UInt64 {
    let exploration = RandomizedCluster(seed: seed)
    exploration.run(steps: stepsPerSeed)
    return exploration.traceHash
  }

  @Test("The same seed leads to the same steps, and other seeds to others")
  func isDeterministic() {
    for seed in UInt64(0)..<8 { #expect(Self.trace(seed) == Self.trace(seed), "seed \(seed)") }
    #expect(Set((UInt64(0)..<8).map(Self.trace)).count == 8)
  }

  /// Compares with a file from another process, because the order of a hash table differs between processes.
  ///
  /// Every change of the messages changes the file. See `ScenarioFile` for how to write it again.
  @Test("A seed leads to the same steps in every process")
  func isDeterministicAcrossProcesses() throws {
    let url = ScenarioFile.folder.appendingPathComponent("exploration.hashes")
    let found = (UInt64(100)..<104).map { "seed \($0) \(Self.trace($0).hexadecimal)\n" }.joined()
    if ScenarioTests.isRewriting { return try found.write(to: url, atomically: true, encoding: .utf8) }
    #expect(try String(contentsOf: url, encoding: .utf8) == found)
  }
}
