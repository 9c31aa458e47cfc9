internal import Broker
internal import Clocks
internal import Core
internal import FeatureKit
internal import Gossip
internal import Hosting
internal import Links
internal import Logging
internal import Placement
internal import Raft
internal import Replica
internal import ShardAPI
internal import Wire

/// The part of a node that connects it to its cluster. It keeps links to the brokers that gossip finds, and passes what
/// arrives to the event loops and to the services for joining, membership, placement and time.
///
/// ```
///   gossip ─▶ live brokers ─▶ links ─▶ routers of all event loops
///   links: replica messages ─▶ shards    requests ─▶ shards ─▶ answers    replies ─▶ routers
/// ```
///
/// It runs on the first event loop. The others reach it through mailbox messages. On a standalone node, it has no port and
/// finds no other members.
final class ClusterService: LinkHost, GossipHost {
  let peers: Peers
  let membership: MembershipService
  let timekeeper: Timekeeper
  let healthService: HealthService
  let settings: SettingsService
  let saver: KnowledgeSaver
  private let plan: NodePlan
  private let joining: JoinService
  private let accessGuard: AccessGuard
  private let placement: PlacementService
  private var memories = BrokerMemories()
  private var leaderLog = LeaderLog()
  /// Members without a cluster. They begin a new run when they get one, which is no restart of their process.
  private var newcomers: Set<NodeID> = []

  init(on nodeLoop: NodeLoop) {
    plan = nodeLoop.plan
    peers = Peers(plan: plan, loop: nodeLoop.loop) { [unowned nodeLoop] in nodeLoop.post($0, to: $1) }
    membership = MembershipService(peers) { [unowned nodeLoop] shard, request in nodeLoop.send(request, to: shard) }
    timekeeper = Timekeeper(peers, membership)
    joining = JoinService(peers)
    accessGuard = AccessGuard(peers)
    healthService = HealthService(peers)
    settings = SettingsService(peers)
    saver = KnowledgeSaver(plan)
    placement = PlacementService(peers, membership)
    peers.port = plan.clusterPlan.port.map { ClusterPort($0, on: nodeLoop, host: self) }
  }

  var port: ClusterPort? { peers.port }
  var clocks: PeerClocks { plan.clocks }
  var uptime: Instant { plan.uptime }
  private var members: [Member] { peers.members }

  // MARK: Start and stop

  func start() throws(SystemError) {
    try port?.start(as: peers.profile, host: self)
    timekeeper.compare()
  }

  /// Refuses new links and announces that this node is draining. Existing links stay open.
  func drain() {
    port?.links.isDraining = true
    peers.announceProfile()
  }

  /// Runs every 50 ms.
  func tick() {
    joining.tick()
    membership.tick()
    peers.tick()
    healthService.tick()
    port?.tick()
    let hasNewSettings = saver.saved.map { settings.announced.isNewer(than: $0.settings.settings) } ?? false
    if hasNewSettings || saver.saved?.shardMap != peers.shardMap { saveKnowledge() }
  }

  private func saveKnowledge() {
    guard var knowledge = saver.saved else { return }
    knowledge.settings = plan.settings.file
    // Leaders use a level once it is saved, and their followers must hear of it before they get such entries.
    guard knowledge.settings.settings.level == settings.announced.level else { return }
    knowledge.shardMap = peers.shardMap
    if port != nil, case let count = timekeeper.brokerCount, count > 0 { knowledge.brokerCount = count }
    knowledge.remember(brokers: peers.brokers.filter(\.status.isLive).map { SocketAddress($0.address).description })
    knowledge.brokerNames = peers.brokerNames?.encodedWithinLimits()
    saver.saveIfDue(knowledge, at: peers.now)
  }

  /// Runs once a second.
  func shareReport(_ report: NodeReport) {
    peers.share(report)
    timekeeper.compare()
    saveKnowledge()
    placement.update(from: report)
    plan.sharedState.setPeers(peers.view(removed: membership.state.removed))
    guard plan.hasCluster else { return }
    joining.watchBrokerLinks()
    let status = StatusPage(plan: plan, own: report, peers: plan.sharedState.peers)
    let health = status.health
    healthService.update(status, health)
    if plan.store != nil { peers.postToAll(.broker(.memory(bytes: memories.smallest(after: status)))) }
    leaderLog.update(from: report, health, of: plan, at: peers.now)
  }

  /// Tells the edges of all nodes that this node leads the shard.
  func announceLeadership(of shard: ShardID) {
    let notice = ShardReply.newLeader(plan.node, of: shard)
    peers.postToAll(.brokerReplies([notice], from: plan.node))
    for link in port?.accepted.all ?? [] {
      port?.accepted.answer(.reply(edge: EdgeLoopID(0), notice), on: link.peer.connection)
    }
  }

  // MARK: Links

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    plan.log.info(
      "linked", dialled ? "Connected to \(hello.name)." : "\(hello.name) has connected to this node.",
      ["node": LogValue(hello.node), "name": LogValue(hello.name)])
    accessGuard.linked(hello, connection: connection)
    // The link must be listed first. Handling its hello can announce a map that another event loop has learned, and
    // each map is announced only once.
    if !dialled { port?.accepted.add(hello, connection: connection) }
    settings.linked(hello, dialled: dialled, connection: connection)
    guard dialled, hello.roles.contains(.broker) else { return }
    guard plan.hasCluster else { return joining.linked(to: hello) }
    guard hello.cluster == plan.cluster else { return }
    if let names = hello.brokers { port?.links.own.brokers?.complete(with: names) }
    timekeeper.linked(to: hello)
    peers.postToAll(.brokerLink(hello.node, isUp: true))
    peers.reconnectToUnreachable()
    plan.sharedState.statusChanged()
  }

  func unlinked(_ node: NodeID, dialled: Bool, connection: ConnectionID) {
    settings.unlinked(connection)
    accessGuard.unlinked(connection)
    if dialled {
      timekeeper.unlinked(from: node)
      peers.postToAll(.brokerLink(node, isUp: false))
      plan.sharedState.statusChanged()
    } else {
      port?.accepted.remove(connection)
    }
  }

  func received(_ clocks: PeerClocks, from node: NodeID, roundTrip: Range<Instant>) {
    timekeeper.received(clocks, from: node, roundTrip: roundTrip)
  }

  func received(_ message: NodeMessage, from peer: LinkPeer) {
    switch message {
    case .replica(let shard, let content):
      // If entries or snapshots of a new level reached the disk before the level itself, the old program would accept the
      // directory after a crash. The leader sends them again. Votes and heartbeats pass, so there is no election.
      guard settings.levelOfPeers.number <= saver.level.number || message.lane == .urgent else { return }
      forward(content, of: shard, from: peer)
    case .heartbeats(let beats): for beat in beats { forward(beat.message, of: beat.shard, from: peer) }
    case .request(let shard, let request): port?.edgeLinks.receive(request, for: shard, on: peer.connection)
    case .reply(let edge, let reply):
      guard peer.dialled, Int(edge.value) < plan.loopCount, isValid(reply.shard) else { return }
      let loops = reply.isNewLeader(peer.node) ? 0..<plan.loopCount : Int(edge.value)..<Int(edge.value) + 1
      for loopIndex in loops {
        peers.post(.brokerReplies([decoded(reply, from: peer.node)], from: peer.node), loopIndex)
      }
    case .sharedPush(let shared):
      guard peer.dialled, isValid(shared.reply.shard) else { return }
      shared.forEach { loop, reply in
        if Int(loop.value) < plan.loopCount { peers.post(.brokerReplies([reply], from: peer.node), Int(loop.value)) }
      }
    case .formation(let message): joining.received(message, from: peer.node)
    case .statusRequest(let ticket, _):
      for page in peers.pages(for: ticket) {
        port?.accepted.offer(.statusReply(ticket: ticket, page), bytes: page.count, on: peer.connection)
      }
    case .statusReply(let ticket, let bytes): peers.receive(reports: bytes, ticket: ticket, from: peer.node)
    case .order(let shard, let order):
      guard isValid(shard), plan.hasShards, peer.roles.contains(.broker) else { return }
      peers.post(.broker(.order(shard, order)), peers.owner(of: shard))
    case .settings(let new): settings.received(new)
    case .shardMap(let new): settings.received(new)
    case .question(let message): peers.route(message)
    case .hello, .disconnect, .ping, .pong, .gossipRequest, .gossipReply, .attachmentHeartbeats: break
    }
  }

  /// Decodes the reply of a feature here, where its sender is known. An answer that stays encoded counts as an unknown
  /// outcome, and a push as lost.
  private func decoded(_ reply: ShardReply, from node: NodeID) -> ShardReply {
    guard case .feature(var part) = reply, let feature = plan.broker.features.first(where: { $0.tag == part.feature })
    else { return reply }
    do throws(CodingError) {
      part.content = try feature.decode(part.content)
    } catch {
      plan.log.warning(
        "link",
        "This node cannot read a reply of \(plan.sharedState.name(of: node)): \(error). Check that both run compatible releases.",
        ["feature": LogValue("\(feature)")])
    }
    return .feature(part)
  }

  private func forward(_ message: ReplicaMessage, of shard: ShardID, from peer: LinkPeer) {
    guard isValid(shard), plan.hasShards, peer.roles.contains(.broker) else { return }
    peers.post(.broker(.message(shard, from: peer.node, message)), peers.owner(of: shard))
  }

  private func isValid(_ shard: ShardID) -> Bool { plan.hasCluster && shard.index < peers.shardMap.count }

  func reportIssue(_ fact: LinkIssue) {
    let peer = LogValue(fact.address.map { "\($0)" } ?? "")
    switch fact.kind {
    case .unreachable, .linkTimeout, .replaced, .uninvited, .disconnectedByPeer(.draining),
      .disconnectedByThisNode(.draining):
      plan.log.info("link", fact.text, ["peer": peer])
    // The edges of the old cluster may keep running. They move here once the brokers have met.
    case .foreignBroker where plan.missingBrokers != nil:
      plan.sharedState.failed(
        "This data directory was restored or standalone, so it begins a new cluster, but a broker of another cluster runs at \(fact.address?.description ?? "")."
          + " Nothing was changed. Stop all brokers of that cluster first. To add this broker to it, start it with an empty directory."
      )
    case .joinRefused:
      plan.log.error("join", fact.text, ["peer": peer])
      if !plan.clusterPlan.isBroker {
        plan.sharedState.setFormationStatus("This node is not in a cluster yet. " + fact.text)
      }
    default: plan.log.warning("link", fact.text, ["peer": peer])
    }
  }

  // MARK: Gossip

  func handleGossipEvent(_ fact: GossipEvent) {
    peers.record(fact)
    plan.sharedState.statusChanged()
    switch fact {
    case .joined(let member), .updated(let member):
      peers.remember(member)
      accessGuard.updated(member)
      if case .joined = fact {
        if member.profile.cluster == nil { newcomers.insert(member.id) } else { newcomers.remove(member.id) }
        if member.profile.role.ownsShards { peers.watchPath(to: member.id) }
        plan.log.info(
          "node-joined", "\(member.profile.name) is up.",
          [
            "node": LogValue(member.id), "name": LogValue(member.profile.name),
            "role": LogValue("\(member.profile.role)"), "address": LogValue("\(member.address)"),
          ])
      }
      if member.profile.role.ownsShards, member.status.isLive { link(to: member) }
      // A restarted broker soon leads shards again. A node that is not linked to it by then cannot use them.
      if case .joined = fact { port?.links.reconnectNow(to: member.id) }
    case .suspected(let node, _): plan.log.debug("node-suspected", nil, ["node": LogValue(node)])
    case .recovered(let node):
      plan.log.debug("node-cleared", nil, ["node": LogValue(node)])
      port?.links.reconnectNow(to: node)
    // If the same identity is alive in a newer run, the node has restarted. Its `joined` fact comes next.
    case .died(let node) where members.contains { $0.id == node && $0.status.isLive }:
      guard !newcomers.contains(node) else { return }
      plan.log.info("node-restarted", "\(plan.sharedState.name(of: node)) has restarted.", logFields(of: node))
    case .died(let node):
      plan.log.warning(
        "node-died",
        "\(plan.sharedState.name(of: node)) no longer responds. Its clients reconnect to other nodes."
          + " Start it again, or see 'A broker is lost' in docs/operate/operations.md.", logFields(of: node))
      accessGuard.forget(node)
      linkToSuccessor(of: node)
    case .left(let node):
      plan.log.info("node-left", "\(plan.sharedState.name(of: node)) was stopped.", logFields(of: node))
      port?.links.disconnect(from: node)
      accessGuard.forget(node)
      linkToSuccessor(of: node)
    case .removed(let node):
      port?.links.disconnect(from: node)
      peers.forgetPath(to: node)
      newcomers.remove(node)
    case .selfSuspected(let by): plan.log.debug("self-suspected", nil, ["by": LogValue(by)])
    }
  }

  private func logFields(of node: NodeID) -> KeyValuePairs<String, LogValue> {
    let profile = members.first { $0.id == node }?.profile
    return [
      "node": LogValue(node), "name": LogValue(profile?.name ?? ""),
      "role": LogValue(profile.map { "\($0.role)" } ?? ""),
    ]
  }

  /// If several members have the same address, only the one that started last is still there. A connection attempt for
  /// an older one would replace its link, because that node would see the same peer connect again.
  private func link(to member: Member) {
    let rivals = members.filter { $0.id != member.id && $0.address == member.address }
    guard rivals.allSatisfy({ !$0.status.isLive || $0.profile.boot < member.profile.boot }) else { return }
    for rival in rivals { port?.links.disconnect(from: rival.id) }
    port?.links.connect(to: member.id, at: SocketAddress(member.address), name: member.profile.name)
  }

  /// If the clock at this address was set back, the successor has seemed to be the older one until now.
  private func linkToSuccessor(of node: NodeID) {
    let address = members.first { $0.id == node }?.address
    for member in members where member.address == address && member.status.isLive && member.profile.role.ownsShards {
      link(to: member)
    }
  }

  func gossipNeedsSeeds() { port?.resolveJoinAddresses() }
}
