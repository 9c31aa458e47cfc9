internal import Broker
internal import Clocks
internal import Core
internal import Feeds
internal import Gossip
internal import Hosting
internal import Links
internal import Placement
internal import Replica
internal import Sealing
internal import Wire

/// The part of a node that connects it to its cluster: membership, links to brokers, the formation of the cluster, and
/// messages between the reactors of this node and other nodes.
///
/// ```
///   gossip ─▶ live brokers ─▶ links ─▶ routers of all reactors
///   links: replica messages ─▶ shards    requests ─▶ shards ─▶ answers    replies ─▶ routers
/// ```
///
/// It runs on the first reactor. The others reach it through mailbox messages.
final class ClusterService: LinkHost, GossipHost {
  static let listenerKind: UInt8 = 6
  static let listenerTimer: UInt8 = 7

  let plan: NodePlan
  let cluster: ClusterPlan
  let loop: EventLoop<NodeReactor>
  /// Sends a message to a reactor of this node.
  let post: (ReactorMessage, Int) -> Void
  private var acceptor: ListenerBox?
  private let network: any LinkNetwork
  private(set) var links: LinkPort!
  private(set) var gossip: GossipPort!
  private var remoteEdges = RemoteEdges()
  /// The links on which other nodes can send requests.
  private var acceptedLinks: [ConnectionID] = []
  var formation: ClusterFormation?
  var reports = PeerReports()
  /// How often this edge has requested the reports.
  var statusRequests = 0
  /// An existing cluster, as one of its brokers described it.
  var existingCluster: ClusterDescription?
  var placementController: PlacementController
  var timekeeper: Timekeeper
  /// The clocks of linked nodes at the time when each link opened.
  var initialClocks: [NodeID: NodeClock.Peer] = [:]
  /// The brokers that store the same shards as this one; nil until its shards have reported them.
  var voters: Set<NodeID>?
  /// Since when this node controls placement; nil while another one does.
  var controlsPlacementSince: Instant?
  var membership = MembershipStore()
  var adminCommands = PendingAdminCommands()
  /// Checks whether this broker, which has an empty data directory, can replace an earlier one.
  var replacementCheck = ReplacementCheck()
  var leaderless = LeaderlessWatch()
  /// Shards whose leader other nodes can reach, but this broker cannot.
  var unreachableLeaders = LeaderlessWatch()
  /// Whether an operator has requested this node to drain or to leave the cluster.
  var isDrainRequested = false
  var isLeaving = false
  /// Sends a request to a shard, through the router of this reactor.
  let ask: (ShardID, ShardRequest) -> Void
  private var isResolving = false

  init(
    plan: NodePlan, cluster: ClusterPlan, loop: EventLoop<NodeReactor>, ask: @escaping (ShardID, ShardRequest) -> Void,
    post: @escaping (ReactorMessage, Int) -> Void
  ) {
    self.ask = ask
    self.plan = plan
    self.cluster = cluster
    self.loop = loop
    self.post = post
    network = plan.connections.linkNetwork(on: loop)
    timekeeper = Timekeeper(plan.machine)
    placementController = PlacementController(policy: ClusterService.placementPolicy(of: plan))
    let hello = NodeHello(
      cluster: plan.hasCluster ? plan.cluster : nil, node: plan.node, incarnation: cluster.incarnation, roles: cluster.roles,
      shards: plan.hasCluster ? UInt16(plan.shardCount) : 0, replicas: plan.hasCluster ? UInt8(plan.replicas) : 0,
      name: plan.configuration.name)
    links = LinkPort(settings: LinkSettings(), network: network, own: hello, loop: loop, host: self, seed: plan.seed ^ 0x11235)
    if cluster.isBroker {
      formation = ClusterFormation(id: plan.node, settings: cluster.formationSettings, record: cluster.formationRecord, seed: plan.seed, at: loop.now)
    }
  }

  var now: Instant { loop.now }

  // MARK: Start and stop

  func start() throws(SystemError) {
    let node = GossipNode(
      id: plan.node, address: GossipAddress(cluster.advertisedAddress), profile: profile, seed: plan.seed ^ 0x60551, at: loop.now)
    gossip = GossipPort(
      node: node, secret: cluster.secret, socket: cluster.datagrams, links: links, loop: loop, host: self,
      random: { [machine = plan.machine] in machine.randomBytes(32) })
    let box = ListenerBox(cluster.listener, rejectionResponse: [])
    try loop.startAccepting(box.acceptor, PollToken(kind: Self.listenerKind))
    acceptor = box
    try gossip.start()
  }

  var profile: MemberProfile {
    var profile = MemberProfile(role: cluster.gossipRole, boot: cluster.incarnation, name: String(plan.configuration.name.prefix(64)))
    profile.version = TidingsNode.version
    profile.httpAddress = plan.httpAddress
    profile.rack = plan.configuration.rack
    profile.cluster = plan.hasCluster ? plan.cluster : nil
    profile.bootstrapExpect = UInt8(clamping: cluster.formationSettings.expectedBrokers)
    profile.isDraining = plan.sharedState.isDraining
    return profile
  }

  /// Refuses new links and announces that this node is draining. Existing links stay open.
  func drain() {
    links.isDraining = true
    gossip?.update(profile: profile)
  }

  /// Announces that this node stops.
  func leave() {
    gossip?.leave {}
  }

  func close() {
    if let acceptor {
      loop.unwatch(acceptor.acceptor.source.descriptor)
      acceptor.close()
    }
    acceptor = nil
    links.close(sending: nil)
    gossip?.close()
  }

  // MARK: Events of the event loop

  func owns(_ kind: UInt8) -> Bool { LinkPort.kinds.contains(kind) || kind == GossipPort.kind || kind == Self.listenerKind }
  func ownsTimer(_ kind: UInt8) -> Bool { owns(kind) || kind == Self.listenerTimer }

  func ready(_ token: PollToken, _ readiness: Readiness) {
    switch token.kind {
    case Self.listenerKind: accept()
    case GossipPort.kind: gossip?.ready(token, readiness)
    default: links.ready(token, readiness)
    }
  }

  func expired(_ timer: TimerKey) {
    switch PollToken(rawValue: timer.rawValue).kind {
    case Self.listenerTimer:
      guard let acceptor else { return }
      do throws(SystemError) {
        try loop.resumeAccepting(&acceptor.acceptor, PollToken(kind: Self.listenerKind))
      } catch {
        plan.log.error(
          "cluster-port", "The cluster port has failed, so other nodes cannot connect to this one. Restart the node.",
          ["error": LogValue(error)])
      }
    case GossipPort.kind: gossip?.expired(timer)
    default: links.expired(timer)
    }
  }

  private func accept() {
    guard let acceptor else { return }
    let key = TimerKey(PollToken(kind: Self.listenerTimer).rawValue)
    _ = loop.accept(&acceptor.acceptor, resumeKey: key) { descriptor, address in links.accepted(network.accept(descriptor), from: address) }
  }

  /// Runs every 50 ms.
  func tick() {
    tickFormation()
    tickMembership()
  }

  func flush() { links.flush() }

  // MARK: Messages from reactors of this node

  func send(_ message: NodeMessage, to node: NodeID) { _ = links.send(message, to: node) }

  func answer(_ replies: [ShardReply], to edge: EdgeReactorID) {
    guard let address = remoteEdges.address(of: edge) else { return }
    for reply in replies {
      guard case .push(let push) = reply else {
        links.answer(.reply(edge: address.edge, reply), on: address.connection)
        continue
      }
      for part in push.parts() { links.answer(.reply(edge: address.edge, .push(part)), on: address.connection) }
    }
  }

  /// Tells the edges of all nodes that this node leads the shard.
  func announceLeadership(of shard: ShardID) {
    let notice = ShardReply.newLeader(plan.node, of: shard)
    for reactor in 0..<plan.reactors { post(.brokerReplies([notice], from: plan.node), reactor) }
    for link in acceptedLinks { links.answer(.reply(edge: EdgeReactorID(0), notice), on: link) }
  }

  // MARK: Links

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    plan.log.info(
      "linked", dialled ? "Connected to \(hello.name)." : "\(hello.name) has connected to this node.",
      ["node": LogValue(hello.node), "name": LogValue(hello.name)])
    if plan.hasCluster, hello.cluster == plan.cluster { recordClock(of: hello) }
    if !dialled { acceptedLinks.append(connection) }
    guard dialled, hello.roles.contains(.broker) else { return }
    if !plan.hasCluster, let found = hello.cluster, hello.shards > 0 {
      let existing = ClusterDescription(cluster: found, shards: Int(hello.shards), replicas: Int(hello.replicas))
      guard existing.isPossible else {
        return plan.log.warning("join", "\(hello.name) describes a cluster that cannot exist, so this node does not join it. Check its release.")
      }
      // A broker may be about to form this cluster itself. The formation decides when it can join.
      if cluster.isBroker { existingCluster = existing } else { plan.sharedState.setJoinedCluster(existing) }
      return
    }
    guard plan.hasCluster, hello.cluster == plan.cluster else { return }
    for reactor in 0..<plan.reactors { post(.brokerLink(hello.node, isUp: true), reactor) }
  }

  func unlinked(_ node: NodeID, dialled: Bool, connection: ConnectionID) {
    initialClocks[node] = nil
    if dialled {
      for reactor in 0..<plan.reactors { post(.brokerLink(node, isUp: false), reactor) }
    } else {
      acceptedLinks.removeAll { $0 == connection }
      let removed = remoteEdges.remove(connection)
      guard !removed.isEmpty else { return }
      for reactor in 0..<plan.reactors { post(.broker(.edgesRemoved(removed)), reactor) }
    }
  }

  func received(_ message: NodeMessage, from peer: LinkPeer) {
    switch message {
    case .replica(let shard, let message): forward(message, of: shard, from: peer)
    case .heartbeats(let beats): for beat in beats { forward(beat.message, of: beat.shard, from: peer) }
    case .request(let shard, var request):
      guard isValid(shard), !peer.dialled, plan.hasShards else { return }
      request.edge = remoteEdges.number(of: request.edge, on: peer.connection)
      post(.broker(.request(shard, request)), plan.owner(of: shard))
    case .reply(let edge, let reply):
      guard peer.dialled, Int(edge.value) < plan.reactors, isValid(reply.shard) else { return }
      let reactors = reply.isNewLeader(peer.node) ? 0..<plan.reactors : Int(edge.value)..<Int(edge.value) + 1
      for reactor in reactors { post(.brokerReplies([reply], from: peer.node), reactor) }
    case .formation(let message): received(message, from: peer.node)
    case .statusRequest(let ticket, _): for page in reports.pages(at: now) { links.offer(status: page, ticket: ticket, on: peer.connection) }
    case .statusReply(_, let bytes): if reports.store(bytes, at: now) { plan.sharedState.statusChanged() }
    case .order(let shard, let order):
      guard isValid(shard), plan.hasShards, peer.roles.contains(.broker) else { return }
      post(.broker(.order(shard, order)), plan.owner(of: shard))
    case .hello, .disconnect, .ping, .pong, .gossipRequest, .gossipReply: break
    }
  }

  private func forward(_ message: ReplicaMessage, of shard: ShardID, from peer: LinkPeer) {
    guard isValid(shard), plan.hasShards, peer.roles.contains(.broker) else { return }
    post(.broker(.message(shard, from: peer.node, message)), plan.owner(of: shard))
  }

  private func isValid(_ shard: ShardID) -> Bool { plan.hasCluster && shard.index < plan.shardCount }

  func reportIssue(_ fact: LinkIssue) {
    let peer = LogValue(fact.address.map { "\($0)" } ?? "")
    switch fact.kind {
    case .unreachable, .linkTimeout, .replaced, .disconnectedByPeer(.draining), .disconnectedByThisNode(.draining):
      plan.log.info("link", fact.text, ["peer": peer])
    default: plan.log.warning("link", fact.text, ["peer": peer])
    }
  }

  // MARK: Gossip

  func handleGossipEvent(_ fact: GossipEvent) {
    plan.sharedState.statusChanged()
    switch fact {
    case .joined(let member), .updated(let member):
      if case .joined = fact {
        plan.log.info(
          "node-joined", "\(member.profile.name) is up.",
          [
            "node": LogValue(member.id), "name": LogValue(member.profile.name), "role": LogValue("\(member.profile.role)"),
            "address": LogValue("\(member.address)"),
          ])
      }
      if member.profile.role.ownsShards, member.status.isLive { link(to: member) }
      // A restarted broker soon leads shards again. A node that is not linked to it by then cannot use them.
      if case .joined = fact { links.reconnectNow(to: member.id) }
    case .suspected(let node, _): plan.log.debug("node-suspected", nil, ["node": LogValue(node)])
    case .recovered(let node):
      plan.log.debug("node-cleared", nil, ["node": LogValue(node)])
      links.reconnectNow(to: node)
    // If the same identity is alive in a newer run, the node has restarted. Its `joined` fact comes next.
    case .died(let node) where members.contains { $0.id == node && $0.status.isLive }:
      plan.log.info("node-restarted", "\(plan.sharedState.name(of: node)) has restarted.", logFields(of: node))
    case .died(let node):
      plan.log.warning(
        "node-died",
        "\(plan.sharedState.name(of: node)) no longer responds. Its clients reconnect to other nodes."
          + " Start it again, or see 'A broker is lost' in docs/operate/operations.md.", logFields(of: node))
    case .left(let node):
      plan.log.info("node-left", "\(plan.sharedState.name(of: node)) was stopped.", logFields(of: node))
      links.disconnect(from: node)
    case .removed(let node): links.disconnect(from: node)
    case .selfSuspected(let by): plan.log.debug("self-suspected", nil, ["by": LogValue(by)])
    }
  }

  private func logFields(of node: NodeID) -> KeyValuePairs<String, LogValue> {
    let profile = members.first { $0.id == node }?.profile
    return ["node": LogValue(node), "name": LogValue(profile?.name ?? ""), "role": LogValue(profile.map { "\($0.role)" } ?? "")]
  }

  /// If several members have the same address, only the one that started last is still there. A connection attempt for an
  /// older one would replace its link, because that node would see the same peer connect again.
  private func link(to member: Member) {
    let rivals = members.filter { $0.id != member.id && $0.address == member.address }
    guard rivals.allSatisfy({ $0.profile.boot < member.profile.boot }) else { return }
    for rival in rivals { links.disconnect(from: rival.id) }
    links.connect(to: member.id, at: SocketAddress(member.address), name: member.profile.name)
  }

  func gossipNeedsSeeds() {
    guard !cluster.join.isEmpty, !isResolving else { return }
    isResolving = true
    // Each attempt resolves all names again, and uses all addresses of a name.
    cluster.resolver.perform { [mailbox = loop.mailbox, machine = plan.machine, endpoints = cluster.join] in
      var found: [SocketAddress] = []
      var problems: [String] = []
      for endpoint in endpoints {
        do throws(SystemError) {
          for address in try machine.resolve(endpoint.address) where !found.contains(address) { found.append(address) }
        } catch {
          problems.append("\(endpoint): \(error)")
        }
      }
      mailbox.post(.joinAddresses(found, problems))
    }
  }

  func joinGossip(_ addresses: [SocketAddress], _ problems: [String]) {
    isResolving = false
    for problem in problems { plan.log.debug("join", "Cannot resolve an address in --join: \(problem)") }
    gossip?.join(addresses)
  }

  var remoteEdgeCount: Int { remoteEdges.count }

  /// All known members except this node.
  var members: [Member] { gossip?.members ?? [] }
}
