import Core
import Testing

@testable import Raft

/// A deliberate mistake, and the mix of faults that reveals it soonest.
struct PlantedFault: CustomTestStringConvertible {
  let name: String
  let fault: RaftFaults
  var mix: FaultMix?
  /// Whether only the consequences of a promise that was sent too early count as a violation.
  var waitsForConsequences = true

  var testDescription: String { name }

  static let all: [PlantedFault] = [
    PlantedFault(name: "a vote is not saved", fault: .voteNotSaved),
    PlantedFault(name: "an entry of an old term is committed because a majority has it", fault: .oldTermCommittedByCounting, mix: .unstableLeaders),
    PlantedFault(name: "the log is not truncated on conflict", fault: .conflictNotTruncated),
    PlantedFault(name: "an unsynced log counts in elections", fault: .unsyncedLogVotedWith),
    PlantedFault(name: "a follower acknowledges before it is durable", fault: .acknowledgedBeforeDurable),
    PlantedFault(name: "a leader counts itself before it is durable", fault: .ownWriteCountedEarly),
    PlantedFault(name: "a stale log is elected", fault: .staleLogElected),
    PlantedFault(name: "one half of a joint membership decides alone", fault: .jointMajorityForgotten),
    PlantedFault(name: "members change without a joint membership", fault: .membershipNotJoint),
    PlantedFault(name: "members change without replies from the future voters", fault: .membersNotAsked),
    PlantedFault(name: "learners count for a majority", fault: .learnersCounted),
    PlantedFault(name: "a snapshot is applied without its position", fault: .snapshotPositionForgotten, mix: .frequentSnapshots),
    PlantedFault(
      name: "a late report of a truncated write counts", fault: .lateReportBelieved, mix: .stallingDisks,
      waitsForConsequences: false),
    PlantedFault(name: "a replica votes although it has just heard from a leader", fault: .leaderForgotten),
    PlantedFault(name: "a lease stays valid during a leadership transfer", fault: .leaseKeptInTransfer, mix: .frequentTransfers),
  ]
}

@Suite("Deliberate faults")
struct FaultTests {
  static let mostSeeds: UInt64 = 200
  static let stepsPerSeed = 5000

  @Test("The random tests detect every deliberate fault", arguments: PlantedFault.all)
  func isNoticed(planted: PlantedFault) throws {
    for seed in 0..<Self.mostSeeds {
      let exploration = RandomizedCluster(seed: seed, faults: planted.fault, mix: planted.mix)
      exploration.watchesPromises = !planted.waitsForConsequences
      exploration.run(steps: Self.stepsPerSeed)
      if let violation = exploration.ledger.violations.first {
        return print("\(planted.name): seed \(seed), step \(exploration.steps): \(violation)")
      }
    }
    Issue.record("\(planted.name): not detected in \(Self.mostSeeds) seeds")
  }

  @Test("Without a deliberate fault, the same random tests find no violation", arguments: PlantedFault.all.filter { $0.mix != nil })
  func isSilent(planted: PlantedFault) {
    for seed in 0..<UInt64(10) {
      let exploration = RandomizedCluster(seed: seed, mix: planted.mix)
      exploration.run(steps: Self.stepsPerSeed)
      #expect(exploration.ledger.violations.isEmpty, "seed \(seed)")
    }
  }

  @Test("Every fault in RaftFaults is tested")
  func isComplete() {
    let planted = PlantedFault.all.reduce(into: RaftFaults()) { $0.formUnion($1.fault) }
    #expect(planted == .all && PlantedFault.all.count == planted.rawValue.nonzeroBitCount)
  }
}
