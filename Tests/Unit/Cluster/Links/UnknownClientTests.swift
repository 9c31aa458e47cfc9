import Core
import Links
import Hosting
import Linux
import Testing
import Wire

@Suite("Unknown clients at the cluster port", .timeLimit(.minutes(1)))
struct UnknownClientTests {
  private static func dial(_ node: TestNode) throws -> FileDescriptor {
    switch TCPConnector.connect(to: node.address) {
    case .pending(let descriptor), .connected(let descriptor): return descriptor
    case .failed(let error): throw error
    }
  }

  private static func send(_ bytes: [UInt8], to descriptor: FileDescriptor) -> IOResult {
    bytes.withUnsafeBytes { descriptor.send($0.baseAddress!, count: $0.count) }
  }

  /// Reads all available data. Returns its size and whether the end was reached.
  private static func readAll(_ descriptor: FileDescriptor) -> (count: Int, isOver: Bool) {
    var bytes = [UInt8](repeating: 0, count: 4096)
    var total = 0
    while true {
      switch descriptor.receive(into: &bytes, count: bytes.count) {
      case .bytes(let count): total += count
      case .wouldBlock: return (total, false)
      case .closed, .failed: return (total, true)
      }
    }
  }

  @Test("A client that sends nothing is disconnected after five seconds")
  func silent() throws {
    let node = try TestNode(1)
    let cluster = TestCluster(node)
    let stranger = try Self.dial(node)
    defer { stranger.close() }
    #expect(cluster.turn { node.port.connectionCount == 1 })
    cluster.turn(for: .milliseconds(4900))
    #expect(node.port.connectionCount == 1)
    #expect(cluster.turn(until: { node.port.connectionCount == 0 }, within: .milliseconds(200)))
    #expect(Self.readAll(stranger) == (0, true))
    #expect(node.issue(.handshakeTimeout)?.address?.host == "127.0.0.1" && node.port.counters.unidentifiedDropped == 1)
    #expect(node.events.isEmpty)
  }

  @Test("If a node accepts the connection but sends nothing, this node gives up and retries")
  func silentPeer() throws {
    let node = try TestNode(1)
    let mute = try TCPListener.listen(newLoopback(), loops: 1)[0]
    defer { mute.close() }
    let cluster = TestCluster(node)
    node.port.connect(to: NodeID(9), at: mute.boundAddress)
    #expect(cluster.turn { node.hasReported(.handshakeTimeout) })
    #expect(cluster.turn { node.port.counters.dials >= 2 })
    #expect(node.events.isEmpty)
  }

  @Test("Random data is answered by closing the connection, without a reply", arguments: [1, 2, 7])
  func garbage(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    let node = try TestNode(1)
    let cluster = TestCluster(node)
    let stranger = try Self.dial(node)
    defer { stranger.close() }
    #expect(cluster.turn { node.port.connectionCount == 1 })
    let noise = (0..<3000).map { _ in UInt8(truncatingIfNeeded: random.next() >> 11) }
    #expect(Self.send(noise, to: stranger) == .bytes(3000))
    #expect(cluster.turn { node.port.connectionCount == 0 })
    #expect(Self.readAll(stranger) == (0, true))
    #expect(node.issue(.handshakeFailed)?.text.contains("not a Tidings node") == true && node.events.isEmpty)
  }

  @Test("A request from a browser is reported as a wrong protocol")
  func browser() throws {
    let node = try TestNode(1)
    let cluster = TestCluster(node)
    let stranger = try Self.dial(node)
    defer { stranger.close() }
    #expect(cluster.turn { node.port.connectionCount == 1 })
    _ = Self.send(Array("GET / HTTP/1.1\r\n\r\n".utf8), to: stranger)
    #expect(cluster.turn { node.hasReported(.handshakeFailed) })
  }

  @Test("A flood of connections occupies at most 128 of them, and a node can still link")
  func flood() throws {
    let node = try TestNode(1)
    let other = try TestNode(2)
    let cluster = TestCluster(node, other)
    var strangers: [FileDescriptor] = []
    defer { for stranger in strangers { stranger.close() } }
    for _ in 0..<300 { strangers.append(try Self.dial(node)) }
    #expect(cluster.turn { node.port.counters.accepted == 300 })
    #expect(node.port.connectionCount == 128 && node.port.counters.unidentifiedDropped == 172)
    #expect(node.issues.filter { $0.kind == .tooManyUnidentified }.count == 1)
    other.connect(to: node)
    #expect(cluster.turn(until: { other.isLinked(to: node) }, within: .milliseconds(200)))
    // A linked node no longer counts and is not closed for newer connections.
    for _ in 0..<200 { strangers.append(try Self.dial(node)) }
    #expect(cluster.turn { node.port.counters.accepted == 501 })
    #expect(other.isLinked(to: node) && node.port.connectionCount == 129)
  }

  @Test(
    "A byte that is changed in transit ends the link before the data is used", arguments: [10, 60, 90, 130, 300, 700])
  func changed(place: Int) throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let relay = try Relay(to: two.address)
    relay.changedByte = place
    let cluster = TestCluster(one, two)
    cluster.extraWork = { relay.turn() }
    one.port.connect(to: two.id, at: relay.address)
    #expect(
      cluster.turn {
        if one.isLinked(to: two) { _ = one.port.send(bulk(5, bytes: 300), to: two.id) }
        return two.hasReported(.invalidFrame) || two.hasReported(.handshakeFailed)
      })
    #expect(two.received.allSatisfy { $0.message.number == 5 })
    // Only one byte was changed, so the next attempt succeeds.
    #expect(cluster.turn { one.isLinked(to: two) })
  }
}
