import Core
import Gossip
import Links
import Hosting
import Linux
import Testing
import Wire

@Suite("Gossip through the cluster port", .timeLimit(.minutes(1)))
struct GossipPortTests {
  private static var quick: GossipSettings {
    var settings = GossipSettings()
    settings.period = .milliseconds(100)
    settings.pingTimeout = .milliseconds(50)
    settings.exchangePeriod = .seconds(2)
    settings.exchangeTimeout = .seconds(1)
    settings.seedPeriod = .milliseconds(200)
    settings.leavePeriod = .milliseconds(20)
    return settings
  }

  private static func nodes(_ count: Int, _ links: LinkSettings = LinkSettings()) throws -> [TestNode] {
    try (1...count).map { number in
      let node = try TestNode(UInt64(number), settings: links)
      try node.startGossip(quick)
      return node
    }
  }

  private func alive(_ node: TestNode) -> Set<NodeID> {
    Set((node.gossip?.members ?? []).filter { $0.status == .alive }.map(\.id))
  }

  @Test("Three nodes find each other through one seed, and detect the death of one")
  func threeNodes() throws {
    let nodes = try Self.nodes(3)
    for node in nodes.dropFirst() { node.seeds = [nodes[0].address] }
    let cluster = TestCluster(nodes)
    #expect(cluster.turn { nodes.allSatisfy { alive($0).count == 2 } })
    #expect(
      nodes[1].gossip?.members.first { $0.id == nodes[2].id }.map { SocketAddress($0.address) } == nodes[2].address)
    cluster.turn(for: .seconds(2))
    #expect(
      nodes.allSatisfy { node in !node.gossipEvents.contains { if case .suspected = $0 { true } else { false } } })
    nodes[2].stop()
    cluster.nodes.removeLast()
    #expect(cluster.turn { nodes[..<2].allSatisfy { $0.gossipEvents.contains(.died(nodes[2].id)) } })
    #expect(alive(nodes[0]) == [nodes[1].id] && alive(nodes[1]) == [nodes[0].id])
    #expect(nodes.allSatisfy { $0.port.counters.unlinked == 0 }, "gossip requests do not count as links")
  }

  @Test("Changes of a node reach the others, and a leaving node is reported as left")
  func updateAndLeave() throws {
    let nodes = try Self.nodes(3)
    for node in nodes.dropFirst() { node.seeds = [nodes[0].address] }
    let cluster = TestCluster(nodes)
    #expect(cluster.turn { nodes.allSatisfy { alive($0).count == 2 } })
    var profile = MemberProfile(role: .broker, boot: 1, name: "renamed")
    profile.cluster = ClusterID(7)
    nodes[0].gossip?.update(profile: profile)
    #expect(
      cluster.turn {
        nodes.dropFirst().allSatisfy { $0.gossip?.members.first { $0.id == nodes[0].id }?.profile.name == "renamed" }
      })
    var isDone = false
    nodes[1].gossip?.leave { isDone = true }
    #expect(cluster.turn { isDone })
    #expect(
      cluster.turn {
        nodes[0].gossipEvents.contains(.left(nodes[1].id)) && nodes[2].gossipEvents.contains(.left(nodes[1].id))
      })
  }

  @Test("A node with another secret gets no information over UDP or TCP, and both sides report the problem")
  func nodeWithOtherSecret() throws {
    let one = try TestNode(1)
    let two = try TestNode(2, secret: otherSecret)
    try one.startGossip(Self.quick)
    try two.startGossip(Self.quick)
    two.seeds = [one.address]
    let cluster = TestCluster(one, two)
    #expect(cluster.turn { two.hasReported(.joinFailed) && one.hasReported(.handshakeFailed) })
    #expect(two.issue(.joinFailed)?.text.contains("--cluster-secret-file") == true)
    // No node sends gossip to this one, so the test sends the datagrams itself.
    let socket = try UDPSocket.bind(newLoopback())
    defer { socket.close() }
    var packet = [UInt8](repeating: 9, count: 60)
    packet[0] = 1
    try packet.withUnsafeBytes { try socket.send($0.baseAddress!, count: $0.count, to: one.address) }
    try packet.withUnsafeBytes { try socket.send($0.baseAddress!, count: 3, to: one.address) }
    #expect(cluster.turn { one.gossip?.portCounters.unknownKey == 1 && one.gossip?.portCounters.malformed == 1 })
    #expect(one.issues.filter { $0.kind == .undecryptableGossip }.count == 1)
    #expect(one.issue(.undecryptableGossip)?.text.contains("--cluster-secret-file") == true)
    #expect(alive(one).isEmpty && alive(two).isEmpty && one.gossipEvents.isEmpty && two.gossipEvents.isEmpty)
  }

  @Test("A join address of the node itself, of no node, or of another cluster is reported and does no harm")
  func badSeeds() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let foreign = try TestNode(3, cluster: 8)
    try one.startGossip(Self.quick)
    try two.startGossip(Self.quick)
    try foreign.startGossip(Self.quick, cluster: 8)
    let nobody = try TCPListener.listen(newLoopback(), loops: 1)[0]
    let gone = nobody.boundAddress
    nobody.close()
    // The relay gives the node a second address, which it cannot recognize as its own.
    let relay = try Relay(to: one.address)
    one.seeds = [relay.address, gone, foreign.address, two.address]
    let cluster = TestCluster(one, two, foreign)
    cluster.extraWork = { relay.turn() }
    #expect(
      cluster.turn {
        one.hasReported(.ownJoinAddress) && foreign.hasReported(.foreignBroker) && one.hasReported(.joinRefused)
          && alive(one) == [two.id]
      }
    )
    #expect(one.issue(.ownJoinAddress)?.address == relay.address)
    let failed = one.issues.filter { $0.kind == .joinFailed }.compactMap(\.address)
    #expect(failed.contains(gone) && one.issue(.joinRefused)?.address == foreign.address)
    #expect(alive(foreign).isEmpty)
  }

  @Test("A seed that starts later is joined when it is up")
  func lateSeed() throws {
    let one = try TestNode(1)
    try one.startGossip(Self.quick)
    let late = try TestNode(2)
    let address = late.address
    late.stop()
    one.seeds = [address]
    let cluster = TestCluster(one)
    cluster.turn(for: .seconds(1))
    #expect(one.hasReported(.joinFailed) && alive(one).isEmpty)
    let two = try TestNode(2, at: address)
    try two.startGossip(Self.quick)
    cluster.nodes.append(two)
    #expect(cluster.turn { alive(one) == [two.id] && alive(two) == [one.id] })
  }

  @Test("Twelve nodes that use the same seed at the same time find each other, and no connection stays open")
  func manyStreams() throws {
    // Two simultaneous answers are too few for all nodes, so the others have to retry.
    var settings = LinkSettings()
    settings.gossipAnswers = 2
    let nodes = try Self.nodes(12, settings)
    for node in nodes.dropFirst() { node.seeds = [nodes[0].address] }
    let cluster = TestCluster(nodes)
    #expect(cluster.turn(until: { nodes.allSatisfy { alive($0).count == 11 } }, within: .seconds(20)))
    #expect(cluster.turn { nodes[0].port.connectionCount == 0 })
    #expect(nodes[0].port.counters.gossipAnswered >= 11)
  }

  @Test("A node refuses gossip requests above its limit, and the others retry")
  func tooManyRequests() throws {
    var settings = LinkSettings()
    settings.gossipAnswers = 0
    let one = try TestNode(1, settings: settings)
    let two = try TestNode(2)
    try one.startGossip(Self.quick)
    try two.startGossip(Self.quick)
    two.seeds = [one.address]
    let cluster = TestCluster(one, two)
    cluster.turn(for: .seconds(1))
    #expect(alive(two).isEmpty && two.hasReported(.joinFailed) && two.port.counters.gossipRequests > 2)
    #expect(one.port.counters.gossipAnswered == 0 && one.port.connectionCount == 0)
  }
}
