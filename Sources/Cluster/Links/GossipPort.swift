public import Clocks
public import Core
public import Gossip
public import Hosting
public import Sealing
internal import Wire

/// The owner of a `GossipPort`.
public protocol GossipHost: AnyObject {
  /// The membership of the cluster has changed.
  func handleGossipEvent(_ fact: GossipEvent)
  /// Resolve the addresses in `--join` again and call `join`. Without any, do nothing.
  func gossipNeedsSeeds()
  /// Reports a problem that users should know about.
  func reportIssue(_ fact: LinkIssue)
}

/// Connects the gossip protocol to the network: encrypted datagrams go through the cluster port, and TCP requests
/// through the `LinkPort`.
///
/// The node's event loop calls `ready` and `expired`. Nothing is delayed until the end of a turn.
public final class GossipPort {
  /// The kind of this port's poll tokens and timers.
  public static let kind: UInt8 = 14

  /// Counters for datagrams. `GossipNode` has the counters of the protocol itself.
  public struct Counters: Sendable {
    /// Not an encrypted packet.
    public var malformed = 0
    /// Encrypted with a key that this node does not have.
    public var unknownKey = 0
    /// Changed in transit, or created without the key.
    public var forged = 0
    /// Rejected by the kernel.
    public var unsent = 0
    public var bytesReceived = 0
    public var bytesSent = 0
  }

  public internal(set) var node: GossipNode
  public private(set) var portCounters = Counters()
  private let socket: any DatagramSocket
  private let links: LinkPort
  private let loop: any LoopControl
  private unowned let host: any GossipHost
  private let random: () -> [UInt8]
  private var sealer: PacketSealer
  private var nonces: NonceSequence
  private var throttle: IssueThrottle
  private var output = GossipOutput()
  private var sealed = ByteBuffer(capacity: GossipLimits.packet)
  private var opened = ByteBuffer(capacity: GossipLimits.packet)
  /// Larger than any packet, so that a packet that is too long is detected.
  private let datagram = UnsafeMutableRawBufferPointer.allocate(byteCount: 2048, alignment: 16)
  private var timer = TimerID.none
  private var timerAt: RunningInstant?
  private var onLeft: (() -> Void)?
  private var isClosed = false
  private var nextMeetingAt = RunningInstant.zero
  /// A node can send from another address than the one that it advertises, and then looks unknown with every packet.
  private static let meetingInterval = TimeSpan.seconds(2)
  /// The first half of each request's ticket. The node recognizes its own requests by it if they reach the node itself.
  private let ticketPrefix: UInt32
  /// Requests without an answer yet.
  private var pendingRequests: [UInt32: (address: SocketAddress, isJoin: Bool)] = [:]

  /// The seeds of the last `join`, and why the last answer of each was refused.
  private var seeds: [(address: GossipAddress, refusal: GossipError?)] = []

  /// Creates the port. `random` must return 32 new random bytes from the operating system on each call.
  public init(
    node: GossipNode, secret: ClusterSecret, socket: any DatagramSocket, links: LinkPort, loop: any LoopControl,
    host: any GossipHost, random: @escaping () -> [UInt8]
  ) {
    self.node = node
    self.socket = socket
    self.links = links
    self.loop = loop
    self.host = host
    self.random = random
    sealer = PacketSealer(secret)
    let chance = random()
    nonces = NonceSequence(salt: chance.withUnsafeBytes { $0.bytes.word(at: 0) })
    ticketPrefix = chance.withUnsafeBytes { $0.bytes.littleEndian(UInt32.self, at: 8) }
    throttle = IssueThrottle(period: links.settings.issuePeriod)
    links.gossip = self
  }

  deinit { datagram.deallocate() }

  /// Starts to receive and to probe.
  public func start() throws(SystemError) {
    // Level-triggered: datagrams that are left in one turn are reported again in the next.
    try loop.watch(socket.descriptor, PollToken(kind: Self.kind), .listener)
    setTimer()
  }

  /// All other known members.
  public var members: [Member] { node.members }

  /// Whether every address in `--join` belongs to a cluster that was restored from this node's cluster.
  public var areAllSeedsRestored: Bool {
    !seeds.isEmpty && seeds.allSatisfy { if case .restoredCluster? = $0.refusal { true } else { false } }
  }

  /// A cluster at an address in `--join` that does not descend from this node's cluster.
  public var unrelatedCluster: ClusterID? {
    for case .foreignCluster(let cluster, _)? in seeds.map(\.refusal) { return cluster }
    return nil
  }

  // MARK: Commands

  /// Exchanges states with these addresses, except those of live members.
  public func join(_ seeds: [SocketAddress]) {
    let addresses = seeds.map { GossipAddress($0) }
    let earlier = self.seeds
    self.seeds = addresses.prefix(GossipLimits.seeds).filter { $0 != node.address }.map { address in
      (address, earlier.first { $0.address == address }?.refusal)
    }
    withNode(isJoin: true) { node, now, output in node.join(addresses, at: now, into: &output) }
  }

  /// See `GossipNode.hasLostBrokers`. What the seeds have answered before the brokers were lost no longer counts.
  public func setHasLostBrokers(_ isLost: Bool) {
    guard isLost != node.hasLostBrokers else { return }
    seeds.removeAll()
    withNode { node, _, _ in node.hasLostBrokers = isLost }
  }

  /// Announces a new profile or address of this node to all members.
  public func update(profile: MemberProfile, address: SocketAddress? = nil) {
    withNode { node, _, _ in node.update(profile: profile, address: address.map { GossipAddress($0) }) }
  }

  /// Announces that this node leaves, and calls `done` when the announcement was sent often enough.
  public func leave(then done: @escaping () -> Void) {
    onLeft = done
    withNode { node, now, output in node.leave(at: now, into: &output) }
  }

  /// Stops sending and receiving.
  public func close() {
    guard !isClosed else { return }
    isClosed = true
    loop.cancel(timer)
    loop.unwatch(socket.descriptor)
    socket.close()
  }

  // MARK: Events of the event loop

  public func ready(_ token: PollToken, _ readiness: Readiness) {
    for _ in 0..<LinkBounds.packetsPerTurn {
      guard !isClosed else { return }
      switch socket.receive(into: datagram) {
      case .datagram(let count, let sender): received(count, from: sender)
      case .wouldBlock: return
      // The error of an earlier datagram that could not be delivered.
      case .failed: continue
      }
    }
  }

  public func expired(_ timer: TimerKey) {
    timerAt = nil
    withNode { node, now, output in node.tick(at: now, into: &output) }
  }

  private func received(_ count: Int, from sender: SocketAddress) {
    portCounters.bytesReceived += count
    opened.removeAll()
    do throws(SealError) {
      let memory = UnsafeRawBufferPointer(datagram)
      try SealedPacket.open(memory.bytes.extracting(0..<count), keys: sealer.keyIDs, with: &sealer, into: &opened)
    } catch {
      return reportUndecryptable(error, from: sender)
    }
    let packet = Bytes(copying: opened.bytes)
    let refusal = withNode { node, now, output in
      node.receive(packet: packet.bytes, from: GossipAddress(sender), at: now, into: &output)
    }
    if !reportOtherCluster(refusal, from: sender) { meetIfUnknown(GossipAddress(sender)) }
  }

  /// Exchanges states with the sender of a packet if no live member has its address. Otherwise a node that has missed
  /// the few rumours about a new or returning member would learn of it only with its next regular exchange.
  private func meetIfUnknown(_ sender: GossipAddress) {
    guard loop.runningTime >= nextMeetingAt, !members.contains(where: { $0.status.isLive && $0.address == sender })
    else {
      return
    }
    nextMeetingAt = loop.runningTime + Self.meetingInterval
    withNode { node, now, output in node.meet(sender, at: now, into: &output) }
  }

  private func reportUndecryptable(_ failure: SealError, from sender: SocketAddress) {
    let reason: String
    switch failure {
    case .malformed:
      portCounters.malformed += 1
      reason = "They are not encrypted gossip. Another program sends to the cluster port. Block its access."
    case .unknownKey(let key):
      portCounters.unknownKey += 1
      reason =
        "They are encrypted with key \(key.hexadecimal). This node only has \(sealer.keyIDs.map(\.hexadecimal).joined(separator: ", ")). "
        + "If the sender belongs to this cluster, give it the same --cluster-secret-file. Otherwise remove this node from the sender's --join."
    case .forged:
      portCounters.forged += 1
      reason =
        "They could not be authenticated. They were changed in transit, or the sender does not have the cluster secret."
    }
    report(.undecryptableGossip, sender.anyPort, nil, "Dropped datagrams from \(sender). \(reason)")
  }

  /// Returns whether the sender was refused for its cluster.
  @discardableResult private func reportOtherCluster(_ refusal: GossipError?, from sender: SocketAddress) -> Bool {
    guard let (kind, text) = explain(refusal) else { return false }
    report(kind, sender.anyPort, nil, "\(sender) \(text)")
    return true
  }

  private func explain(_ refusal: GossipError?) -> (kind: LinkIssue.Kind, text: String)? {
    switch refusal {
    case .foreignCluster(let other, _), .restoredCluster(let other):
      let advice =
        if node.profile.role.ownsShards {
          "Give each cluster its own secret, and check --join on both nodes."
        } else if refusal == .restoredCluster(other) {
          "That cluster replaces this one, so this edge joins it when all addresses in --join lead there."
        } else {
          "This edge does not join it. Check the brokers' volumes and --join. If the new cluster is intended, restart this edge."
        }
      let own = node.profile.cluster?.description ?? "none"
      let kind: LinkIssue.Kind =
        refusal == .foreignCluster(other, isKnownBroker: true) ? .foreignBroker : .foreignGossip
      return (kind, "belongs to another cluster with the same secret: \(other) instead of \(own). \(advice)")
    case .otherClusterName(let name):
      return (
        .otherClusterName,
        "belongs to \(ClusterName.describe(name)), but this node to \(ClusterName.describe(node.profile.clusterName))."
          + " Nothing was changed. Check --join and --cluster-name on both nodes."
      )
    case .uninvited:
      return (
        .uninvited,
        "calls from a cluster that --join has not led to so far. If this node shall enter it, name one of its brokers there."
      )
    default: return nil
    }
  }

  private func record(_ refusal: GossipError?, ofSeed address: SocketAddress) {
    for index in seeds.indices where seeds[index].address == GossipAddress(address) { seeds[index].refusal = refusal }
  }

  // MARK: Output of the gossip node

  /// Changes the gossip node and then carries out its output. The host may call this again in the meantime.
  @discardableResult
  private func withNode(isJoin: Bool = false, _ body: (inout GossipNode, RunningInstant, inout GossipOutput) -> Void)
    -> GossipError?
  {
    guard !isClosed else { return nil }
    var wanted = GossipOutput()
    swap(&wanted, &output)
    wanted.removeAll()
    body(&node, loop.runningTime, &wanted)
    applyOutput(wanted, isJoin: isJoin)
    swap(&wanted, &output)
    return output.refusal
  }

  private func applyOutput(_ wanted: GossipOutput, isJoin: Bool) {
    for packet in wanted.packets { send(packet) }
    for stream in wanted.streams {
      let address = SocketAddress(stream.to)
      pendingRequests[stream.token] = (address, isJoin)
      links.requestGossip(address, ticket: UInt64(ticketPrefix) << 32 | UInt64(stream.token), stream.bytes)
    }
    for fact in wanted.events { host.handleGossipEvent(fact) }
    if wanted.needsSeeds { host.gossipNeedsSeeds() }
    if node.hasLeft, let done = onLeft.take() { done() }
    setTimer()
  }

  private func send(_ packet: GossipPacket) {
    guard let nonce = nextNonce() else { return }
    sealed.removeAll()
    SealedPacket.seal(packet.bytes.bytes, key: sealer.sendingKeyID, nonce: nonce, with: &sealer, into: &sealed)
    do throws(SystemError) {
      try socket.send(sealed.readPointer, count: sealed.count, to: SocketAddress(packet.to))
      portCounters.bytesSent += sealed.count
    } catch {
      // The same as a lost datagram, which the protocol tolerates.
      portCounters.unsent += 1
    }
  }

  private func nextNonce() -> SealNonce? {
    if let nonce = nonces.next() { return nonce }
    nonces = NonceSequence(salt: random().withUnsafeBytes { $0.bytes.word(at: 0) })
    return nonces.next()
  }

  private func setTimer() {
    guard !isClosed else { return }
    let next = node.nextTick
    if let timerAt, timerAt <= next { return }
    loop.cancel(timer)
    timer = loop.schedule(TimerKey(PollToken(kind: Self.kind).rawValue), at: next)
    timerAt = next
  }

  private func report(
    _ kind: LinkIssue.Kind, _ address: SocketAddress, _ member: NodeID?, _ text: @autoclosure () -> String
  ) {
    guard throttle.shouldReport(kind, address, at: loop.runningTime) else { return }
    host.reportIssue(LinkIssue(kind: kind, address: address, node: member, text: text()))
  }
}

extension GossipPort: GossipRequestHandler {
  func handleRequest(_ request: Bytes, ticket: UInt64, from address: SocketAddress) -> Bytes? {
    let token = UInt32(truncatingIfNeeded: ticket)
    if UInt32(truncatingIfNeeded: ticket >> 32) == ticketPrefix, let pending = pendingRequests[token] {
      report(
        .ownJoinAddress, pending.address, node.id,
        "The --join address \(pending.address) belongs to this node itself. This does no harm if all nodes use the same list. Otherwise remove it."
      )
      return nil
    }
    var reply: Bytes?
    let refusal = withNode { node, now, output in
      node.receive(request: request.bytes, from: GossipAddress(address), at: now, into: &output)
      reply = output.streamReply
    }
    reportOtherCluster(refusal, from: address)
    return reply
  }

  func handleAnswer(_ ticket: UInt64, _ answer: Result<Bytes, GossipRequestError>) {
    let token = UInt32(truncatingIfNeeded: ticket)
    guard let request = pendingRequests.removeValue(forKey: token) else { return }
    switch answer {
    case .success(let reply):
      let refusal = withNode { node, now, output in node.receive(reply: reply.bytes, of: token, at: now, into: &output)
      }
      guard request.isJoin else { return }
      record(refusal, ofSeed: request.address)
      guard let (kind, text) = explain(refusal) else { return }
      // A restored broker must stop now. The other broker may call back only with its next regular exchange, or never.
      if kind == .foreignBroker, node.profile.role.ownsShards { reportOtherCluster(refusal, from: request.address) }
      report(.joinRefused, request.address, nil, "The --join address \(request.address) \(text)")
    case .failure(let problem):
      withNode { node, _, _ in node.streamFailed(token) }
      if request.isJoin {
        record(nil, ofSeed: request.address)
        report(
          .joinFailed, request.address, nil,
          "Cannot join the cluster at \(request.address) (\(problem.text)). This node keeps retrying. "
            + "Remove the address from --join if the node is gone.")
      }
    }
  }
}
