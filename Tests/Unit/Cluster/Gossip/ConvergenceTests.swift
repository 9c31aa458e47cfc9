import Core
import TestSupport
import Testing

@testable import Gossip

/// One period is a second. The limits are about half above what these seeds need; the README has the measured values.
@Suite(
  "A cluster of 100 nodes with 20 % packet loss",
  .enabled(if: isStartedByTestsRun, "It needs the optimiser. Run: Tests/run all unit"))
struct ConvergenceTests {
  static let loss = 0.2
  static let seeds: [UInt64] = [1, 2]

  private func started(_ seed: UInt64, count: Int = 100) -> SimulatedGossip {
    let sim = SimulatedGossip(seed: seed)
    sim.network.loss = Self.loss
    sim.start(count: count)
    return sim
  }

  private func all(_ sim: SimulatedGossip, except: Int, believe status: MemberStatus) -> Bool {
    sim.hosts.indices.allSatisfy {
      $0 == except || sim.hosts[$0].node.member(SimulatedGossip.id(except))?.status == status
    }
  }

  @Test(
    "Members converge, detect a death, and find each other again after a partition, within a bounded number of periods",
    arguments: seeds)
  func convergenceDeathAndPartition(_ seed: UInt64) {
    let sim = started(seed)
    #expect(sim.run(for: .seconds(15)) { $0.hasConverged }, "seed \(seed): not converged in 15 periods")
    print("seed \(seed): 100 converged after \(sim.now.nanoseconds / 1_000_000) ms")

    let killed = sim.now
    sim.stop(42)
    #expect(
      sim.run(for: .seconds(17)) { all($0, except: 42, believe: .dead) }, "seed \(seed): a death was not detected")
    print("seed \(seed): all members knew of a death after \((sim.now - killed).milliseconds) ms")

    for index in 0..<50 { sim.hosts[index].side = 1 }
    #expect(
      sim.run(for: .seconds(120)) { sim in sim.hosts.allSatisfy { !$0.isUp || $0.node.liveCount <= 49 } },
      "seed \(seed): the halves still consider each other alive")
    sim.run(for: .seconds(60))
    let healed = sim.now
    for index in 0..<50 { sim.hosts[index].side = 0 }
    #expect(sim.run(for: .seconds(45)) { $0.hasConverged }, "seed \(seed): the halves do not merge")
    print("seed \(seed): healed after \((sim.now - healed).milliseconds) ms")

    #expect(sim.largestPacket <= GossipLimits.plainPacket)
    #expect(sim.hosts.allSatisfy { $0.node.queue.count <= 100 && $0.node.relays.count <= GossipLimits.relays })
    #expect(sim.hosts.allSatisfy { $0.node.counters.refused == 0 })
  }

  @Test("Two clusters that formed around different seeds merge, because unknown seeds are contacted again")
  func separateClustersMerge() {
    let sim = SimulatedGossip(seed: 7)
    sim.seeds = [SimulatedGossip.address(0), SimulatedGossip.address(1)]
    for index in 0..<12 { sim.hosts[sim.start()].side = index % 2 }
    #expect(sim.run(for: .seconds(10)) { sim in sim.hosts.allSatisfy { $0.node.liveCount == 5 } })
    for index in 0..<12 { sim.hosts[index].side = 0 }
    #expect(sim.run(for: .seconds(40)) { $0.hasConverged })
  }

  @Test("A changed profile reaches all members within 10 periods")
  func metadata() {
    let sim = started(3, count: 60)
    // The first test limits this time. With so much loss, a moment without any suspect is a matter of chance.
    #expect(sim.run(for: .seconds(45)) { $0.hasConverged })
    var profile = SimulatedGossip.profile(5)
    profile.isDraining = true
    sim.withNode(5) { node, _, _ in node.update(profile: profile) }
    let isKnown = sim.run(for: .seconds(10)) { sim in
      sim.hosts.indices.allSatisfy { $0 == 5 || sim.hosts[$0].node.member(SimulatedGossip.id(5))?.profile == profile }
    }
    #expect(isKnown)
    let reports = sim.hosts[9].events.filter { fact in
      if case .updated(let member) = fact.fact { member.id == SimulatedGossip.id(5) } else { false }
    }
    #expect(reports.count == 1)
  }

  @Test("The same seed gives the same run in every process, and another seed gives another run")
  func deterministic() {
    func trace(_ seed: UInt64) -> UInt64 {
      let sim = started(seed, count: 30)
      sim.run(for: .seconds(10))
      sim.stop(3)
      sim.pause(4)
      sim.run(for: .seconds(8))
      sim.resume(4)
      sim.run(for: .seconds(20))
      return sim.trace
    }
    let first = trace(11)
    #expect(trace(11) == first)
    #expect(trace(12) != first)
    // The value is the same in every process, although dictionaries and sets have another order in each.
    #expect(
      first == 12_838_380_058_939_634_010, "update this value only after an intended change of behaviour: \(first)")
  }
}
