import Core
import Testing

@testable import Wire

@Suite("Acceptance of links")
struct AdmissionTests {
  static let ours = ClusterID(0xaaaa)

  static func hello(
    _ node: UInt64 = 2, incarnation: UInt64 = 10, cluster: ClusterID? = ours,
    levels: ClosedRange<FormatLevel> = FormatLevel.supported, isRemoved: Bool = false
  ) -> NodeHello {
    NodeHello(
      levels: levels, cluster: cluster, node: NodeID(node), incarnation: incarnation, roles: .broker,
      knowsItIsRemoved: isRemoved, name: "b\(node)")
  }

  var admission = LinkAdmission(own: hello(1, incarnation: 5))

  private mutating func reason(_ hello: NodeHello) -> NodeDisconnect.Reason? {
    switch admission.decide(hello) {
    case .accept: return nil
    case .reject(let disconnect):
      #expect(disconnect.text.utf8.count > 40 && disconnect.text.utf8.count <= WireLimits.reason)
      return disconnect.reason
    }
  }

  @Test("A node of this cluster, or of no cluster yet, is accepted")
  mutating func welcome() {
    #expect(admission.decide(Self.hello()) == .accept(.newest))
    #expect(reason(Self.hello(3, cluster: nil)) == nil)
    admission.own.cluster = nil
    #expect(reason(Self.hello(4)) == nil)
    #expect(admission.counters.accepted == 3)
  }

  @Test("Two nodes use the newest common level; without one, the refusal names the older node and the release it needs")
  mutating func levels() {
    func level(_ number: UInt32) -> FormatLevel { FormatLevel(number, since: "\(number).0.0") }
    admission.own.levels = level(2)...level(4)
    #expect(admission.decide(Self.hello(levels: level(1)...level(3))) == .accept(level(3)))
    #expect(admission.decide(Self.hello(3, levels: level(4)...level(9))) == .accept(level(4)))
    for (other, remedy) in [(level(1), "b4 to release 2.0.0"), (level(5), "b1 to release 5.0.0")] {
      let refusal = NodeDisconnect(.version, "b4 and b1 have no common format level: update \(remedy) or newer")
      #expect(admission.decide(Self.hello(4, levels: other...other)) == .reject(refusal))
    }
    #expect(admission.counters[.version] == 2)
  }

  @Test("A node of 0.6.0 is refused, and is told which release it needs")
  mutating func olderRelease() {
    let refusal = NodeDisconnect(.version, "b4 and b1 have no common format level: update b4 to release 0.7.0 or newer")
    #expect(admission.decide(Self.hello(4, levels: .oldestReadable ... .oldestReadable)) == .reject(refusal))
  }

  @Test("A node of another cluster is refused")
  mutating func wrongCluster() {
    #expect(reason(Self.hello(cluster: ClusterID(0xbbbb))) == .wrongCluster)
    #expect(admission.counters[.wrongCluster] == 1)
  }

  @Test("A removed node is refused, even if only the node itself knows that it was removed")
  mutating func removed() {
    admission.setRemoved([NodeID(9), NodeID(2)])
    #expect(reason(Self.hello(2)) == .removed)
    #expect(reason(Self.hello(3, isRemoved: true)) == .removed)
    #expect(reason(Self.hello(8)) == nil)
    admission.setRemoved((0..<2000).map { NodeID(100 + UInt64($0)) })
    #expect(reason(Self.hello(100)) == nil)
    #expect(reason(Self.hello(2099)) == .removed)
  }

  @Test("A node that connects to itself is refused with another reason than a copy of the node")
  mutating func ownIdentity() {
    #expect(reason(Self.hello(1, incarnation: 5)) == .ownAddress)
    #expect(reason(Self.hello(1, incarnation: 6)) == .sameIdentity)
    #expect(reason(Self.hello(1, incarnation: 4)) == .sameIdentity)
  }

  @Test(
    "Two processes with one identity are never linked together; a restarted one is accepted when the old link has ended"
  )
  mutating func duplicateIdentity() {
    let old = Self.hello(incarnation: 10)
    let new = Self.hello(incarnation: 11)
    #expect(reason(old) == nil)
    #expect(reason(old) == nil)
    #expect(reason(new) == .sameIdentity)
    admission.linkClosed(old)
    #expect(reason(new) == .sameIdentity)
    admission.linkClosed(old)
    #expect(reason(new) == nil)
    #expect(reason(old) == .oldIncarnation)
    // The late report about the old link does not end the new one.
    admission.linkClosed(old)
    #expect(reason(Self.hello(incarnation: 12)) == .sameIdentity)
  }

  @Test("An original is accepted again when its copy, which has started later, is gone")
  mutating func original() {
    #expect(reason(Self.hello(incarnation: 50)) == nil)
    #expect(reason(Self.hello(incarnation: 49)) == .oldIncarnation)
    admission.linkClosed(Self.hello(incarnation: 50))
    #expect(reason(Self.hello(incarnation: 49)) == nil)
  }

  @Test("A node with another name for its cluster is refused, also before it has joined one")
  mutating func clusterName() {
    admission.own.clusterName = "production"
    var hello = Self.hello(cluster: nil)
    for name in [nil, "staging", "production"] {
      hello.clusterName = name
      #expect(reason(hello) == (name == "production" ? nil : .wrongCluster))
    }
  }

  @Test("A full list of brokers keeps the names of voters, and takes no more from other nodes")
  func brokerNames() {
    var names = BrokerNames()
    let last = UInt64(BrokerNames.maximumCount + 1)
    for number in 1...last { names.record("b\(number)", of: NodeID(number), voters: [NodeID(1)]) }
    var other = BrokerNames()
    other.record("b2", of: NodeID(2), voters: [])
    names.complete(with: other)
    #expect([1, 2, last].map { names[NodeID($0)] } == ["b1", nil, "b\(last)"])
  }

  @Test("A node that is about to shut down accepts no new links")
  mutating func draining() {
    admission.isDraining = true
    #expect(reason(Self.hello()) == .draining)
  }

  @Test("The number of linked nodes is limited")
  mutating func crowded() {
    #expect(reason(Self.hello(2, incarnation: 10)) == nil)
    #expect(reason(Self.hello(2, incarnation: 9)) == .oldIncarnation)
    for node in 1..<WireLimits.nodes {
      #expect(
        admission.decide(Self.hello(UInt64(100_000 + node))) == .accept(.newest)
      )
    }
    #expect(reason(Self.hello(3)) == .crowded)
    admission.linkClosed(Self.hello(100_001))
    #expect(reason(Self.hello(3)) == nil)
  }

  @Test("Invalid data is counted, and the message names the error")
  mutating func unreadable() {
    #expect(admission.unreadable(.unknownKind(40)).text.contains("unknownKind(40)"))
    #expect(admission.counters[.unreadable] == 1)
  }

  @Test("A hello contains the shards and the settings, up to the limits")
  func clusterShape() throws {
    var hello = Self.hello()
    #expect(hello.shards == nil && hello.settings == nil)
    hello.shards = ShardMap(Cursor.maximumPositions)
    hello.settings = ClusterSettings(replicas: ClusterSettings.replicaRange.upperBound)
    var buffer = ByteBuffer()
    try NodeMessage.hello(hello).encode(into: &buffer)
    guard case .hello(let read) = try NodeMessage(decoding: Bytes(copying: buffer.bytes)) else {
      Issue.record("another message")
      return
    }
    #expect(read == hello)
    var tooMany = hello
    tooMany.settings?.replicas += 1
    #expect(throws: WireError.outOfBounds) { try NodeMessage.hello(tooMany).encode(into: &buffer) }
  }
}
