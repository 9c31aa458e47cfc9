import Core
import TestSupport
import Testing

@testable import Gossip

@Suite(
  "A member that reaches only some of the others",
  .enabled(if: isStartedByTestsRun, "It needs the optimiser. Run: Tests/run all unit"))
struct PartialPartitionTests {
  enum Direction: CaseIterable { case outgoing, incoming, both }

  @Test(
    "It suspects healthy members, but nobody else takes them for dead",
    arguments: [(members: 7, reached: 2), (10, 3), (20, 3)], Direction.allCases)
  func healthyMembersLive(cluster: (members: Int, reached: Int), cut: Direction) {
    #expect(falseDeaths(among: cluster.members, reached: cluster.reached, cut: cut) == 0)
  }

  @Test("The same holds if it reaches one member of nine", arguments: Direction.allCases)
  func onePath(cut: Direction) {
    let deaths = falseDeaths(among: 10, reached: 1, cut: cut)
    withKnownIssue("With a single path out, a suspicion can expire before the suspect has heard of it") {
      #expect(deaths == 0)
    } when: {
      cut == .outgoing
    }
  }

  /// Cuts member 0 off from all but the next `reached`, for five minutes in each of ten seeds.
  private func falseDeaths(among members: Int, reached: Int, cut: Direction) -> Int {
    var suspicions = 0
    var deaths = 0
    for seed: UInt64 in 1...10 {
      let sim = SimulatedGossip(seed: seed)
      sim.startConverged(count: members, settings: GossipSettings())
      sim.isCut = { from, to in
        (cut != .incoming && from == 0 && to > reached) || (cut != .outgoing && to == 0 && from > reached)
      }
      sim.run(for: .seconds(300))
      for (index, host) in sim.hosts.enumerated() {
        for (_, fact) in host.events {
          if case .suspected = fact, index == 0 { suspicions += 1 }
          if case .died(let id) = fact, index != 0, id != SimulatedGossip.id(0) { deaths += 1 }
        }
      }
    }
    #expect(suspicions > 0, "the cut had no effect")
    return deaths
  }
}
