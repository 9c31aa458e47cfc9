import Core
import TestSupport
import Testing

@testable import Gossip

/// The experiment of the Lifeguard paper. Some members are paused repeatedly and run only briefly in between. The test
/// counts how often members that were never paused are declared dead.
@Suite(
  "False positives when members are paused",
  .enabled(if: isStartedByTestsRun, "It needs the optimiser. Run: Tests/run all unit"))
struct FalsePositiveTests {
  struct Variant {
    let name: String
    let lifeguard: Bool
    let forgiving: Bool

    static let plain = Variant(name: "plain SWIM", lifeguard: false, forgiving: false)
    static let lifeguard = Variant(name: "Lifeguard", lifeguard: true, forgiving: false)
    static let forgiving = Variant(name: "Lifeguard with running time", lifeguard: true, forgiving: true)
  }

  struct Count: Equatable {
    var healthyDeclaredDead = 0
    var healthySuspected = 0
    var pausedDeclaredDead = 0
  }

  static let nodes = 40
  static let pausedNodes = 10
  static let seeds: ClosedRange<UInt64> = 1...3
  /// Six seconds paused and ten milliseconds running, each varied by half.
  static let pauseLength = TimeSpan.seconds(6)
  static let runLength = TimeSpan.milliseconds(10)

  @Test("Lifeguard declares at most 1/50 as many healthy members dead as plain SWIM, and none with running time")
  func ratio() {
    var counts: [Count] = []
    for variant in [Variant.plain, .lifeguard, .forgiving] {
      var count = Count()
      for seed in Self.seeds { run(variant, seed: seed, into: &count) }
      print("seeds \(Self.seeds), \(variant.name): \(count)")
      counts.append(count)
    }
    #expect(counts[0].healthyDeclaredDead >= 200, "plain SWIM no longer produces enough false positives to compare")
    #expect(counts[1].healthyDeclaredDead * 50 <= counts[0].healthyDeclaredDead)
    #expect(counts[2].healthyDeclaredDead == 0)
    #expect(counts[2].healthySuspected * 100 <= counts[0].healthySuspected)
  }

  private func run(_ variant: Variant, seed: UInt64, into count: inout Count) {
    var settings = GossipSettings()
    settings.usesLifeguard = variant.lifeguard
    let sim = SimulatedGossip(seed: seed)
    sim.stopsClocksInPauses = variant.forgiving
    sim.startConverged(count: Self.nodes, settings: settings)
    sim.run(for: .seconds(5))
    pauseRepeatedly(sim, seed: seed, for: .seconds(90))
    sim.run(for: .seconds(30))
    for host in sim.hosts {
      for (_, fact) in host.events {
        switch fact {
        case .died(let id) where id >= SimulatedGossip.id(Self.pausedNodes): count.healthyDeclaredDead += 1
        case .suspected(let id, _) where id >= SimulatedGossip.id(Self.pausedNodes): count.healthySuspected += 1
        case .died: count.pausedDeclaredDead += 1
        default: break
        }
      }
    }
  }

  private func pauseRepeatedly(_ sim: SimulatedGossip, seed: UInt64, for span: TimeSpan) {
    var script = SeededGenerator(seed: seed)
    func about(_ length: TimeSpan) -> TimeSpan {
      TimeSpan(nanoseconds: length.nanoseconds / 2 + script.span(below: length).nanoseconds)
    }
    let end = sim.now + span
    var next = (0..<Self.pausedNodes).map { _ in sim.now + script.span(below: Self.pauseLength) }
    while let soonest = next.min(), soonest < end, let index = next.firstIndex(of: soonest) {
      sim.run(for: soonest - sim.now)
      if sim.hosts[index].isPaused {
        sim.resume(index)
        next[index] = sim.now + about(Self.runLength)
      } else {
        sim.pause(index)
        next[index] = sim.now + about(Self.pauseLength)
      }
    }
    for index in 0..<Self.pausedNodes where sim.hosts[index].isPaused { sim.resume(index) }
  }

  @Test("A paused member is declared dead, refutes this when it runs again, and rejoins")
  func pausedMemberRejoins() {
    let sim = SimulatedGossip(seed: 5)
    sim.start(count: 10)
    #expect(sim.run(for: .seconds(10)) { $0.hasConverged })
    sim.pause(7)
    let isDead = sim.run(for: .seconds(60)) { sim in
      sim.hosts.indices.allSatisfy { $0 == 7 || sim.hosts[$0].node.member(SimulatedGossip.id(7))?.status == .dead }
    }
    #expect(isDead)
    sim.resume(7)
    let returned = sim.now
    #expect(sim.run(for: .seconds(6)) { $0.hasConverged })
    print("back after \((sim.now - returned).milliseconds) ms")
    #expect(sim.hosts[7].node.counters.refutations >= 1)
    for (index, host) in sim.hosts.enumerated() where index != 7 {
      for (_, fact) in host.events {
        if case .died(let id) = fact { #expect(id == SimulatedGossip.id(7)) }
      }
    }
  }
}
