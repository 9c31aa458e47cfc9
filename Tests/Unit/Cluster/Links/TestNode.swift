import Clocks
import Core
import Gossip
import Hosting
import Links
import Linux
import Placement
import Sealing
import SecureLinks
import ShardAPI
import Synchronization
import TLS
import Testing
import Wire

let clusterSecret = "the secret of this cluster"
let otherSecret = "the secret of another one"
private let usedAddresses = Atomic(0)

/// An IP address that no other test uses. On a shared one, a port that is free for TCP can be in use for UDP, and
/// another test can take the port of a node that has stopped.
func newLoopback() -> SocketAddress {
  let number = usedAddresses.add(1, ordering: .relaxed).newValue
  return .v4(127, 1, UInt8(truncatingIfNeeded: number >> 8), UInt8(truncatingIfNeeded: number), port: 0)
}

func secret(_ text: String) throws -> ClusterSecret { try ClusterSecret(parsing: Array(text.utf8).span.bytes) }

/// The cluster port of a node on its own event loop. Records everything that the port reports.
final class TestNode: LinkHost, GossipHost {
  enum Event: Equatable {
    case linked(NodeID, dialled: Bool)
    case unlinked(NodeID, dialled: Bool)
  }

  let id: NodeID
  let loop: TestLoop
  var clocks: PeerClocks { PeerClocks(system: WallTime(milliseconds: Int64(id.value)), agreed: loop.wallTime) }
  var uptime: Instant { Instant(nanoseconds: loop.runningTime.nanoseconds) + pausedTime }
  var pausedTime = TimeSpan.zero
  var readings: [(clocks: PeerClocks, roundTrip: TimeSpan)] = []
  private(set) var port: LinkPort!
  private(set) var gossip: GossipPort?
  var listener: TCPListener?
  private let settings: LinkSettings
  private let key: ClusterSecret
  private let network: TLSLinkNetwork
  private var generator: SeededGenerator

  var events: [Event] = []
  var hellos: [NodeHello] = []
  /// All received messages and their senders.
  var received: [(message: NodeMessage, peer: LinkPeer)] = []
  var issues: [LinkIssue] = []
  var gossipEvents: [GossipEvent] = []
  var seeds: [SocketAddress] = []
  var onMessage: (NodeMessage, LinkPeer) -> Void = { _, _ in }
  /// Simulates a stopped process. Its kernel continues to accept data.
  var isStopped = false

  init(
    _ number: UInt64, cluster: UInt64? = 7, secret text: String = clusterSecret, incarnation: UInt64 = 1,
    settings: LinkSettings = LinkSettings(), at address: SocketAddress = newLoopback(),
    certificates: TLSLinkContext? = nil
  ) throws {
    id = NodeID(number)
    loop = try TestLoop()
    self.settings = settings
    key = try secret(text)
    network = TLSLinkNetwork(secret: key, loop: loop) { certificates }
    generator = SeededGenerator(seed: number &* 31 &+ incarnation)
    listener = try TCPListener.listen(address, loops: 1)[0]
    let hello = NodeHello(
      cluster: cluster.map { ClusterID($0) }, node: id, incarnation: incarnation, roles: .broker, shards: ShardMap(16),
      settings: ClusterSettings(), name: "b\(number)")
    port = LinkPort(settings: settings, network: network, own: hello, loop: loop, host: self, seed: generator.next())
  }

  func randomBytes() -> [UInt8] { (0..<32).map { _ in UInt8(truncatingIfNeeded: generator.next() >> 9) } }

  var address: SocketAddress { listener!.boundAddress }

  /// Starts gossip on the UDP port with the same number.
  func startGossip(_ settings: GossipSettings, cluster: UInt64? = 7) throws {
    let socket = try UDPSocket.bind(address)
    var profile = MemberProfile(role: .broker, boot: id.value, name: "b\(id.value)")
    profile.cluster = cluster.map { ClusterID($0) }
    let node = GossipNode(
      id: id, address: GossipAddress(address), profile: profile, settings: settings, seed: id.value,
      at: loop.runningTime)
    let port = GossipPort(
      node: node, secret: key, socket: socket, links: port, loop: loop, host: self,
      random: { [unowned self] in randomBytes() })
    gossip = port
    try port.start()
  }

  func connect(to other: TestNode) { port.connect(to: other.id, at: other.address) }

  func turn() -> Bool {
    guard !isStopped else { return false }
    var didSomething = false
    while let listener, case .connection(let descriptor, let peer) = listener.accept() {
      didSomething = true
      port.accepted(network.accept(descriptor), from: peer)
    }
    let happened = loop.events(
      ready: { token, readiness in
        if token.kind == GossipPort.kind { gossip?.ready(token, readiness) } else { port.ready(token, readiness) }
      },
      expired: { timer in
        if PollToken(rawValue: timer.rawValue).kind == GossipPort.kind {
          gossip?.expired(timer)
        } else {
          port.expired(timer)
        }
      })
    port.flush()
    return happened || didSomething
  }

  /// Simulates the death of the process.
  func stop() {
    listener?.close()
    listener = nil
    gossip?.close()
    port.close(sending: nil)
  }

  // MARK: Callbacks

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    events.append(.linked(hello.node, dialled: dialled))
    hellos.append(hello)
  }

  func received(_ clocks: PeerClocks, from node: NodeID, roundTrip: Range<Instant>) {
    readings.append((clocks, roundTrip.upperBound - roundTrip.lowerBound))
  }

  func unlinked(_ node: NodeID, dialled: Bool, connection: ConnectionID) {
    events.append(.unlinked(node, dialled: dialled))
  }

  func received(_ message: NodeMessage, from peer: LinkPeer) {
    received.append((message, peer))
    onMessage(message, peer)
  }

  func reportIssue(_ fact: LinkIssue) { issues.append(fact) }
  func handleGossipEvent(_ fact: GossipEvent) { gossipEvents.append(fact) }
  func gossipNeedsSeeds() { if !seeds.isEmpty { gossip?.join(seeds) } }

  func isLinked(to other: TestNode) -> Bool { port.isLinked(to: other.id) }
  func hasReported(_ kind: LinkIssue.Kind) -> Bool { issues.contains { $0.kind == kind } }
  func issue(_ kind: LinkIssue.Kind) -> LinkIssue? { issues.first { $0.kind == kind } }
}

/// Runs the event loops of several nodes until a condition is true. Their clocks advance together, and only when no
/// node has work.
final class TestCluster {
  static let step = TimeSpan.milliseconds(5)
  /// The limit in real time. A test that reaches it has failed.
  static let realTimeLimit = TimeSpan.seconds(30)

  var nodes: [TestNode] {
    willSet { stoppedNodes += nodes.filter { node in !newValue.contains { $0 === node } } }
  }
  private var stoppedNodes: [TestNode] = []
  /// Extra work in each turn. Returns whether anything happened.
  var extraWork: () -> Bool = { false }

  init(_ nodes: TestNode...) { self.nodes = nodes }
  init(_ nodes: [TestNode]) { self.nodes = nodes }

  deinit { for node in nodes + stoppedNodes { node.stop() } }

  /// Returns true as soon as the condition is true, or false after `span` on the nodes' clocks.
  @discardableResult
  func turn(until condition: () -> Bool, within span: TimeSpan = .seconds(10)) -> Bool {
    let deadline = SystemClock.monotonic() + TestCluster.realTimeLimit
    var passed = TimeSpan.zero
    while !condition() {
      guard passed < span, SystemClock.monotonic() < deadline else { return false }
      var happened = extraWork()
      for node in nodes where node.turn() { happened = true }
      if !happened {
        passed.nanoseconds += TestCluster.step.nanoseconds
        for node in nodes { node.loop.move(by: TestCluster.step) }
      }
    }
    return true
  }

  /// Runs for `span` on the nodes' clocks.
  func turn(for span: TimeSpan) {
    let end = nodes[0].loop.runningTime + span
    turn(until: { nodes[0].loop.runningTime >= end }, within: span)
  }
}

// MARK: Numbered messages

func urgent(_ number: UInt64) -> NodeMessage { .formation(.confirm(ClusterID(number))) }

func live(_ number: UInt64, results: Int = 1) -> NodeMessage {
  let result = PublishResult(ticket: Ticket(number), outcome: .accepted(Offset(number), WallTime(milliseconds: 1)))
  return .reply(edge: EdgeLoopID(1), .published(ShardID(3), [PublishResult](repeating: result, count: results)))
}

func bulk(_ number: UInt64, bytes: Int = 10) -> NodeMessage {
  .statusRequest(ticket: number, Bytes([UInt8](repeating: UInt8(truncatingIfNeeded: number), count: bytes)))
}

extension NodeMessage {
  /// The number that the message was created with.
  var number: UInt64? {
    switch self {
    case .formation(.confirm(let cluster)): cluster.value
    case .reply(_, .published(_, let results)): results.first?.ticket.value
    case .statusRequest(let ticket, let bytes):
      bytes.array.allSatisfy { $0 == UInt8(truncatingIfNeeded: ticket) } ? ticket : nil
    default: nil
    }
  }
}
