import Core
import Journal
import TestSupport
import Testing

@testable import WAL

@Suite("Write-ahead logs") struct WALTests {
  /// Runs a seed with a power cut at operation `cutAt`, then a second time. Returns the first problem and the number of
  /// operations.
  private func firstProblem(
    seed: UInt64, cutAt: Int?, mistake: PowerLossDisk.Mistake? = nil, work: WALSimulation.OperationMix = .init()
  ) -> (
    String?, Int
  ) {
    let simulation = WALSimulation(seed: seed)
    simulation.mix = work
    simulation.virtualDisk.mistake = mistake
    simulation.virtualDisk.cutPower()
    simulation.virtualDisk.powerCutAt = cutAt
    simulation.write(rounds: 14, endsOrderly: seed.isMultiple(of: 2))
    let operations = simulation.virtualDisk.operations
    if let found = simulation.recover() { return (found, operations) }
    simulation.virtualDisk.powerCutAt = cutAt
    simulation.write(rounds: 5)
    return (simulation.recover(), operations)
  }

  @Test(
    "Confirmed writes survive a power cut at any operation, and further power cuts during the replay",
    arguments: seedsToRun(1...10 as ClosedRange<UInt64>))
  func cutAnywhere(seed: UInt64) {
    let (whole, operations) = firstProblem(seed: seed, cutAt: nil)
    #expect(whole == nil, "seed \(seed)")
    #expect(operations > 100)
    for operation in 1...operations {
      let (found, _) = firstProblem(seed: seed, cutAt: operation)
      #expect(found == nil, "seed \(seed), operation \(operation)")
      if found != nil { return }
    }
  }

  @Test(
    "Confirmed writes survive a failed operation that is followed by more work and a power cut",
    arguments: seedsToRun(1...8 as ClosedRange<UInt64>))
  func failAnywhere(seed: UInt64) {
    let (_, operations) = firstProblem(seed: seed, cutAt: nil)
    for operation in 1...operations {
      let simulation = WALSimulation(seed: seed)
      simulation.virtualDisk.cutPower()
      simulation.virtualDisk.failAt = operation
      simulation.write(rounds: 14, endsOrderly: seed.isMultiple(of: 2))
      let found = simulation.recover()
      #expect(found == nil, "seed \(seed), operation \(operation)")
      if found != nil { return }
    }
  }

  @Test("Each deliberate mistake that loses confirmed writes is detected", arguments: PowerLossDisk.Mistake.allCases)
  func mistakes(mistake: PowerLossDisk.Mistake) {
    // All rounds go to the log, so the syncs of the log and of its checkpoints matter.
    let work = WALSimulation.OperationMix(includesReplacements: false, includesPartialRounds: false)
    for seed in 1...20 as ClosedRange<UInt64> {
      #expect(firstProblem(seed: seed, cutAt: 100, work: work).0 == nil)
    }
    let isNoticed = (1...20 as ClosedRange<UInt64>).contains { seed in
      (20...120).contains { firstProblem(seed: seed, cutAt: $0, mistake: mistake, work: work).0 != nil }
    }
    #expect(isNoticed)
  }

  @Test("A write that bypasses the log is overwritten by the replay, and this is detected")
  func bypassedLog() {
    let isNoticed = (1...20 as ClosedRange<UInt64>).contains { seed in
      let simulation = WALSimulation(seed: seed)
      simulation.mix = .init(includesReplacements: false, includesPartialRounds: false)
      simulation.write(rounds: 3)
      simulation.writeBypassingLog()
      return simulation.recover() != nil
    }
    #expect(isNoticed)
  }
}
