import Core
import Testing

@testable import Gossip

@Suite("Components of the gossip protocol")
struct ComponentTests {
  @Test("Logarithms match known values")
  func logarithms() {
    #expect(Logarithm.natural(1) == 0)
    #expect(abs(Logarithm.natural(2.718281828459045) - 1) < 1e-15)
    #expect(abs(Logarithm.base10(100) - 2) < 1e-14)
    #expect(abs(Logarithm.base10(4096) - 3.612359947967774) < 1e-14)
    #expect(abs(Logarithm.natural(0.5) + 0.6931471805599453) < 1e-15)
  }

  @Test("The time of a suspicion shrinks from the maximum to the minimum with each independent confirmation")
  func suspicionShrinks() {
    let settings = GossipSettings()
    var suspicion = Suspicion(since: .zero, reporter: NodeID(1), members: 100, settings: settings)
    // 4 · log10(100) · 1 s is the minimum, six times that the maximum, with steps of log(c + 1) / log(4) between them.
    #expect(suspicion.deadline == RunningInstant.zero + .seconds(48))
    let isNew = [1, 2].map { suspicion.confirm(by: NodeID($0)) }
    #expect(isNew == [false, true], "the first reporter does not count as a confirmation")
    #expect(suspicion.deadline.nanoseconds / 1_000_000 == 28_000)
    let isAlsoNew = [3, 4, 5].map { suspicion.confirm(by: NodeID($0)) }
    #expect(isAlsoNew == [true, true, false], "confirmations beyond the wanted number are not forwarded")
    #expect(suspicion.deadline.nanoseconds / 1_000_000 == 8000)
  }

  @Test("Clusters that are too small for confirmations, and plain SWIM, use the minimum suspicion time")
  func suspicionInSmallClusters() {
    #expect(
      Suspicion(since: .zero, reporter: NodeID(1), members: 2, settings: GossipSettings()).deadline == .zero
        + .seconds(4))
    var plain = GossipSettings()
    plain.usesLifeguard = false
    #expect(Suspicion(since: .zero, reporter: NodeID(1), members: 100, settings: plain).deadline == .zero + .seconds(8))
  }

  @Test("The local health score rises by the number of missing nacks, up to its maximum, and falls with each success")
  func health() {
    var health = LocalHealth(isEnabled: true)
    health.probeSucceeded()
    #expect(health.score == 0)
    health.probeFailed(nacksMissed: 0, nacksExpected: 3)
    #expect(health.score == 0)
    health.probeFailed(nacksMissed: 2, nacksExpected: 3)
    health.refuted()
    #expect(health.score == 3)
    for _ in 0..<20 { health.probeFailed(nacksMissed: 0, nacksExpected: 0) }
    #expect(health.multiplier == LocalHealth.maximumScore + 1)
    health.probeSucceeded()
    #expect(health.score == LocalHealth.maximumScore - 1)
  }

  @Test("Updates are sent newest first, a limited number of times, and at most one per member")
  func updateOrder() {
    var queue = GossipQueue()
    for byte: UInt8 in 1...3 { queue.add(Bytes([UInt8](repeating: byte, count: 20)), about: NodeID(UInt64(byte))) }
    func sentBytes(_ limit: Int, times: Int = 3) -> [UInt8] {
      var buffer = ByteBuffer()
      let count = queue.appendUpdates(into: &buffer, limit: limit, sendLimit: times)
      #expect(buffer.count == count * 20)
      return (0..<count).map { buffer.bytes.byte(at: $0 * 20) }
    }
    #expect(sentBytes(45) == [3, 2])
    // The update that was sent least comes first. Of those sent once, the newer comes first.
    #expect(sentBytes(45) == [1, 3])
    queue.add(Bytes([UInt8](repeating: 9, count: 20)), about: NodeID(2))
    #expect(queue.count == 3)
    #expect(sentBytes(100) == [9, 1, 3])
    #expect(sentBytes(100) == [9, 1])
    #expect(sentBytes(100) == [9])
    #expect(queue.isEmpty)
  }

  @Test("Each member is probed once before any is probed again")
  func roundRobin() {
    var node = GossipNode(
      id: SimulatedGossip.id(0), address: SimulatedGossip.address(0), profile: SimulatedGossip.profile(0), seed: 4,
      at: .zero)
    var output = GossipOutput()
    for index in 1...9 {
      let claim = Claim(
        status: .alive, subject: SimulatedGossip.id(index), incarnation: 1, address: SimulatedGossip.address(index))
      node.apply(claim, profile: SimulatedGossip.profile(index).encodedWithinLimits(), at: .zero, into: &output)
    }
    var rounds: [[GossipAddress]] = []
    for _ in 0..<3 {
      var round: [GossipAddress] = []
      while round.count < 9 {
        output.removeAll()
        let now = node.nextTick
        node.tick(at: now, into: &output)
        guard let probe = node.probe, !probe.isAnswered, let packet = output.packets.first else { continue }
        round.append(packet.to)
        node.receiveAck(probe.sequence, overStream: false, at: now, into: &output)
      }
      #expect(Set(round).count == 9)
      rounds.append(round)
    }
    #expect(rounds[1] != rounds[2], "each round has a new order")
  }

  @Test("A suspect learns of the suspicion from the next ping and refutes it in the answer")
  func suspectIsInformed() throws {
    var output = GossipOutput()
    var nodes = [0, 1].map {
      GossipNode(
        id: SimulatedGossip.id($0), address: SimulatedGossip.address($0), profile: SimulatedGossip.profile($0),
        seed: UInt64($0), at: .zero)
    }
    let claim = Claim(status: .alive, subject: nodes[1].id, incarnation: 1, address: nodes[1].address)
    nodes[0].apply(claim, profile: nodes[1].profileBytes, at: .zero, into: &output)
    nodes[0].apply(
      Claim(status: .suspect, subject: nodes[1].id, incarnation: 1, reporter: nodes[0].id), profile: Bytes(), at: .zero,
      into: &output)
    nodes[0].queue = GossipQueue()
    output.removeAll()
    while output.packets.isEmpty { nodes[0].tick(at: nodes[0].nextTick, into: &output) }
    let ping = try #require(output.packets.first)
    output.removeAll()
    nodes[1].receive(packet: ping.bytes.bytes, from: nodes[0].address, at: nodes[0].nextTick, into: &output)
    let ack = try #require(output.packets.first)
    nodes[0].receive(packet: ack.bytes.bytes, from: nodes[1].address, at: nodes[0].nextTick, into: &output)
    #expect(nodes[0].member(nodes[1].id)?.status == .alive)
    #expect(nodes[0].member(nodes[1].id)?.incarnation == 2)
    #expect(nodes[0].probe?.isAnswered == true)
  }

  @Test(
    "When states are merged, dead members become suspects, left members stay left, and unknown dead members are ignored"
  )
  func mergingStates() {
    var profile = SimulatedGossip.profile(0)
    profile.cluster = ClusterID(77)
    var node = GossipNode(
      id: SimulatedGossip.id(0), address: SimulatedGossip.address(0), profile: profile, seed: 1, at: .zero)
    var output = GossipOutput()
    for index in 1...2 {
      let claim = Claim(
        status: .alive, subject: SimulatedGossip.id(index), incarnation: 1, address: SimulatedGossip.address(index))
      node.apply(claim, profile: SimulatedGossip.profile(index).encodedWithinLimits(), at: .zero, into: &output)
    }
    func statusClaim(_ status: MemberStatus, _ index: Int) -> GossipMessage {
      .claim(Claim(status: status, subject: SimulatedGossip.id(index), incarnation: 1, reporter: NodeID(5)))
    }
    let state = CodecTests.frame([statusClaim(.dead, 1), statusClaim(.left, 2), statusClaim(.dead, 3)], form: .state)
    node.receive(request: state.span.bytes, from: SimulatedGossip.address(5), at: .zero, into: &output)
    #expect(output.streamReply != nil)
    #expect(node.members.map(\.status) == [.suspect, .left])
  }
}
