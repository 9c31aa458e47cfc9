import Core
import Links
import Hosting
import Linux
import Testing
import Wire

@Suite("Refused links", .timeLimit(.minutes(1)))
struct RefusalTests {
  /// Checks that the text describes the solution, not only the problem.
  private func expectAdvice(_ fact: LinkIssue?, _ words: String) {
    #expect(fact != nil)
    #expect(fact?.text.contains(words) == true, "\(fact?.text ?? "")")
  }

  @Test("A node with another secret is refused, gets no information, and both sides report this once a minute")
  func anotherSecret() throws {
    let one = try TestNode(1)
    let two = try TestNode(2, secret: otherSecret)
    let cluster = TestCluster(one, two)
    two.connect(to: one)
    #expect(cluster.turn { one.hasReported(.handshakeFailed) && two.hasReported(.handshakeFailed) })
    cluster.turn(for: .seconds(55))
    #expect(one.issues.count == 1 && two.issues.count == 1)
    expectAdvice(one.issues[0], "--cluster-secret-file")
    expectAdvice(two.issues[0], "--cluster-secret-file")
    #expect(one.port.counters.handshakesRefused > 5, "every attempt is counted")
    #expect(one.port.counters.handshakesRefused < 30, "permanent problems are not retried often")
    #expect(one.events.isEmpty && two.events.isEmpty && two.hellos.isEmpty)
    cluster.turn(for: .seconds(15))
    #expect(one.issues.count == 2 && two.issues.count == 2)
  }

  @Test("A node of another cluster is refused with a reason")
  func otherCluster() throws {
    let one = try TestNode(1)
    let two = try TestNode(2, cluster: 8)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.hasReported(.disconnectedByPeer(.wrongCluster)) })
    expectAdvice(two.issue(.disconnectedByThisNode(.wrongCluster)), "check the join addresses")
    #expect(one.events.isEmpty && two.events.isEmpty)
    #expect(two.port.counters.wire[.wrongCluster] == 1)
    #expect(one.port.status[0].problem?.contains("cluster") == true)
    #expect(one.port.status[0].state == .waiting)
  }

  @Test("A node that connects to itself reports this")
  func ownAddress() throws {
    let one = try TestNode(1)
    let cluster = TestCluster(one)
    one.port.connect(to: NodeID(2), at: one.address)
    #expect(cluster.turn { one.hasReported(.disconnectedByPeer(.ownAddress)) })
    expectAdvice(one.issue(.disconnectedByThisNode(.ownAddress)), "join addresses")
    #expect(one.events.isEmpty)
  }

  @Test("If another node answers at the address, the link is refused")
  func otherNode() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.port.connect(to: NodeID(3), at: two.address)
    #expect(cluster.turn { two.hasReported(.disconnectedByPeer(.otherNode)) })
    expectAdvice(one.issue(.disconnectedByThisNode(.otherNode)), "the address now belongs to another node")
    #expect(!one.port.isLinked(to: NodeID(3)) && one.events.isEmpty)
    #expect(two.events == [.linked(one.id, dialled: false), .unlinked(one.id, dialled: false)])
  }

  @Test("A second process with the same identity is refused while the first one is linked")
  func sameIdentity() throws {
    let one = try TestNode(1)
    let two = try TestNode(2, incarnation: 5)
    let copy = try TestNode(2, incarnation: 6)
    let cluster = TestCluster(one, two, copy)
    two.connect(to: one)
    #expect(cluster.turn { two.isLinked(to: one) })
    copy.connect(to: one)
    #expect(cluster.turn { copy.hasReported(.disconnectedByPeer(.sameIdentity)) })
    expectAdvice(one.issue(.disconnectedByThisNode(.sameIdentity)), "data directory was copied")
    #expect(two.isLinked(to: one) && !copy.isLinked(to: one))
    // It is accepted when the first one is gone.
    two.stop()
    #expect(cluster.turn { copy.isLinked(to: one) })
  }

  @Test("A copy of a node that connects to the original is told that its identity is in use")
  func copyOfItself() throws {
    let one = try TestNode(1, incarnation: 5)
    let copy = try TestNode(1, incarnation: 6)
    let cluster = TestCluster(one, copy)
    copy.port.connect(to: NodeID(2), at: one.address)
    #expect(cluster.turn { copy.hasReported(.disconnectedByPeer(.sameIdentity)) })
    #expect(one.hasReported(.disconnectedByThisNode(.sameIdentity)) && one.events.isEmpty)
  }

  @Test("If a node reconnects before the end of its old connection was detected, the new link replaces the old one")
  func superseded() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let relay = try Relay(to: one.address)
    let cluster = TestCluster(one, two)
    cluster.extraWork = { relay.turn() }
    two.port.connect(to: one.id, at: relay.address)
    #expect(cluster.turn { two.isLinked(to: one) })
    relay.isHeld = true
    two.port.connect(to: one.id, at: one.address)
    #expect(cluster.turn(until: { two.isLinked(to: one) && one.events.count == 3 }, within: .milliseconds(100)))
    #expect(one.events[1] == .unlinked(two.id, dialled: false) && one.events[2] == .linked(two.id, dialled: false))
    #expect(one.hasReported(.replaced))
    relay.cut()
    cluster.turn(for: .seconds(5))
    #expect(one.events.count == 3 && two.isLinked(to: one), "the end of the old connection has no other effect")
  }

  @Test("Removed nodes are refused, and all nodes while this one drains")
  func removedAndDraining() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.port.setRemoved([two.id])
    one.port.isDraining = true
    two.connect(to: one)
    #expect(cluster.turn { two.hasReported(.disconnectedByPeer(.removed)) })
    one.port.setRemoved([])
    #expect(cluster.turn { two.hasReported(.disconnectedByPeer(.draining)) })
    one.port.isDraining = false
    #expect(cluster.turn { two.isLinked(to: one) })
  }
}
