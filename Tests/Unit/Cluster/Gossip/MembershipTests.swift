import Core
import Testing

@testable import Gossip

@Suite("Joining, leaving and wrong suspicions")
struct MembershipTests {
  private func cluster(_ count: Int, seed: UInt64 = 21, settings: GossipSettings = GossipSettings()) -> SimulatedGossip
  {
    let sim = SimulatedGossip(seed: seed)
    sim.start(count: count, settings: settings)
    #expect(sim.run(for: .seconds(15)) { $0.hasConverged }, "seed \(seed)")
    return sim
  }

  private func facts(_ sim: SimulatedGossip, at host: Int, about index: Int) -> [String] {
    sim.hosts[host].events.compactMap { entry in
      switch entry.fact {
      case .joined(let member): member.id == SimulatedGossip.id(index) ? "joined" : nil
      case .updated(let member): member.id == SimulatedGossip.id(index) ? "updated" : nil
      case .suspected(let id, _): id == SimulatedGossip.id(index) ? "suspected" : nil
      case .recovered(let id): id == SimulatedGossip.id(index) ? "cleared" : nil
      case .died(let id): id == SimulatedGossip.id(index) ? "died" : nil
      case .left(let id): id == SimulatedGossip.id(index) ? "left" : nil
      case .removed(let id): id == SimulatedGossip.id(index) ? "forgotten" : nil
      case .selfSuspected: nil
      }
    }
  }

  @Test("A member that was suspected in the highest incarnation can still change its profile and leave")
  func highestIncarnation() {
    cluster(2).withNode(0) { node, now, output in
      node.apply(Claim(status: .suspect, subject: node.id, incarnation: .max), profile: Bytes(), at: now, into: &output)
      node.update(profile: MemberProfile(role: .edge, boot: 1, name: "changed"))
      node.leave(at: now, into: &output)
      let incarnation = node.incarnation
      #expect(incarnation == .max)
    }
  }

  @Test("A member that leaves is reported as left within 5 periods, never as suspected or dead")
  func leaving() {
    let sim = cluster(20)
    sim.withNode(4) { node, now, output in node.leave(at: now, into: &output) }
    let isGone = sim.run(for: .seconds(5)) { sim in
      sim.hosts[4].node.hasLeft
        && sim.hosts.indices.allSatisfy { $0 == 4 || sim.hosts[$0].node.member(SimulatedGossip.id(4))?.status == .left }
    }
    #expect(isGone)
    sim.stop(4)
    sim.run(for: .seconds(40))
    for index in sim.hosts.indices where index != 4 {
      #expect(facts(sim, at: index, about: 4) == ["joined", "left"])
    }
  }

  @Test("Edges that know each other but no broker ask the seeds every 2 s")
  func edgesWithoutBrokers() {
    let sim = cluster(5)
    for broker in 0..<3 { sim.stop(broker) }
    #expect(sim.run(for: .seconds(120)) { sim in (3...4).allSatisfy { sim.hosts[$0].node.liveCount == 1 } })
    let before = sim.hosts[3].node.nextSeedsAt
    sim.run(for: .seconds(5))
    let after = sim.hosts[3].node.nextSeedsAt
    #expect(after > before && after > sim.time(of: 3))
  }

  @Test("A member that restarts after it was declared dead joins again, although it did not store its incarnation")
  func rejoin() {
    let sim = cluster(8)
    // It raised its incarnation several times, so the incarnation after the restart looks old.
    for _ in 0..<5 { sim.withNode(6) { node, _, _ in node.update(profile: node.profile) } }
    sim.run(for: .seconds(10))
    sim.stop(6)
    #expect(sim.run(for: .seconds(60)) { sim in sim.hosts[0].node.member(SimulatedGossip.id(6))?.status == .dead })
    sim.run(for: .seconds(5))
    sim.start(6, boot: 2)
    let returned = sim.now
    #expect(sim.run(for: .seconds(6)) { $0.hasConverged })
    print("rejoined after \((sim.now - returned).milliseconds) ms")
    #expect(sim.hosts[6].node.incarnation > 6)
    #expect(sim.hosts[0].node.member(SimulatedGossip.id(6))?.profile.boot == 2)
    #expect(facts(sim, at: 0, about: 6).suffix(2) == ["died", "joined"])
  }

  @Test("All members learn at once that a broker has returned, because it may lead a shard before the next probe")
  func returningBroker() {
    let sim = cluster(20)
    sim.withNode(6) { node, now, output in node.leave(at: now, into: &output) }
    sim.run(for: .seconds(5))
    sim.stop(6)
    sim.start(6, boot: 2)
    #expect(!sim.hasConverged)
    #expect(sim.run(for: .milliseconds(100)) { $0.hasConverged })
  }

  @Test("A member that restarts too fast to be missed is reported as died, then as joined")
  func quickRestart() {
    let sim = cluster(8)
    sim.stop(6)
    sim.start(6, boot: 2)
    let isNoticed = sim.run(for: .seconds(6)) { sim in
      sim.hosts.indices.allSatisfy { $0 == 6 || sim.hosts[$0].node.member(SimulatedGossip.id(6))?.profile.boot == 2 }
    }
    #expect(isNoticed)
    for index in sim.hosts.indices where index != 6 {
      #expect(facts(sim, at: index, about: 6).filter { $0 != "updated" }.suffix(2) == ["died", "joined"])
    }
  }

  @Test("A wrongly suspected member announces a later incarnation, and all others clear the suspicion")
  func refutation() {
    let sim = cluster(12)
    let before = sim.hosts[2].node.incarnation
    let falseClaim = Claim(
      status: .suspect, subject: SimulatedGossip.id(2), incarnation: before, reporter: SimulatedGossip.id(9))
    sim.withNode(9) { node, now, output in node.apply(falseClaim, profile: Bytes(), at: now, into: &output) }
    #expect(!sim.hasConverged)
    #expect(sim.run(for: .seconds(8)) { $0.hasConverged })
    #expect(sim.hosts[2].node.incarnation == before + 1)
    #expect(facts(sim, at: 9, about: 2) == ["joined", "suspected", "cleared"])
    #expect(
      sim.hosts[2].events.contains {
        if case .selfSuspected(let accuser) = $0.fact { accuser == SimulatedGossip.id(9) } else { false }
      })
  }

  @Test("Members stay alive over TCP alone if all UDP packets are lost, and the counters show it")
  func streamsOnly() {
    let sim = cluster(5)
    sim.network.loss = 1
    sim.run(for: .seconds(60))
    #expect(sim.hasConverged)
    #expect(sim.hosts.allSatisfy { $0.node.counters.streamAcks > 10 })
    for host in sim.hosts { #expect(!host.events.contains { if case .died = $0.fact { true } else { false } }) }
  }

  @Test("Dead members are removed after the configured time")
  func forgetting() {
    var settings = GossipSettings()
    settings.deadMemberRetention = .seconds(120)
    let sim = cluster(6, settings: settings)
    sim.stop(5)
    #expect(sim.run(for: .seconds(60)) { sim in sim.hosts[0].node.member(SimulatedGossip.id(5))?.status == .dead })
    sim.run(for: .seconds(100))
    #expect(sim.hosts[0].node.member(SimulatedGossip.id(5)) != nil)
    sim.run(for: .seconds(80))
    for index in 0..<5 { #expect(sim.hosts[index].node.member(SimulatedGossip.id(5)) == nil) }
    #expect(facts(sim, at: 0, about: 5).last == "forgotten")
    #expect(sim.hosts[0].node.queue.isEmpty)
  }

  @Test("The number of members is limited, and new members replace dead ones")
  func memberLimit() {
    var node = GossipNode(
      id: SimulatedGossip.id(0), address: SimulatedGossip.address(0), profile: SimulatedGossip.profile(0), seed: 1,
      at: .zero)
    var output = GossipOutput()
    let profile = SimulatedGossip.profile(1).encodedWithinLimits()
    func join(_ index: Int) {
      let claim = Claim(
        status: .alive, subject: SimulatedGossip.id(index), incarnation: 1, address: SimulatedGossip.address(index))
      node.apply(claim, profile: profile, at: .zero, into: &output)
      // The queued updates do not matter here, and keeping them would make the test slow.
      node.queue = GossipQueue()
    }
    for index in 1...GossipLimits.members + 3 { join(index) }
    #expect(node.members.count == GossipLimits.members)
    #expect(node.counters.membersRefused == 3)
    let death = Claim(status: .dead, subject: SimulatedGossip.id(9), incarnation: 1, reporter: SimulatedGossip.id(8))
    node.apply(death, profile: Bytes(), at: .zero, into: &output)
    join(GossipLimits.members + 1)
    #expect(node.members.count == GossipLimits.members)
    #expect(node.member(SimulatedGossip.id(9)) == nil)
    #expect(node.member(SimulatedGossip.id(GossipLimits.members + 1)) != nil)
  }
}
