internal import Broker
internal import Clocks
internal import Configuration
internal import Core
internal import Disks
internal import Gossip
internal import Hosting
internal import Links
internal import Placement
internal import ShardAPI
internal import Wire

/// The other nodes as this one sees them, by gossip and by their reports, and the way to reach them. All services of
/// the cluster use it.
final class Peers {
  let plan: NodePlan
  /// Sends a message to an event loop of this node.
  let post: (LoopMessage, Int) -> Void
  /// nil on a standalone node.
  var port: ClusterPort?
  var reports = PeerReports()
  /// The newest map that this node has sent to the others.
  var shardMap: ShardMap
  private let loop: EventLoop<NodeLoop>
  /// How often this edge has requested the reports.
  private var statusRequests = 0
  private var paths: [(broker: NodeID, watch: PathWatch)] = []
  /// By the monotonic clock, like the reports that they are compared with. Gossip has only the running time.
  private var statusChanges: [NodeID: Instant] = [:]

  init(plan: NodePlan, loop: EventLoop<NodeLoop>, post: @escaping (LoopMessage, Int) -> Void) {
    self.plan = plan
    self.loop = loop
    self.post = post
    shardMap = plan.broker.shardMap
  }

  var now: Instant { loop.now }
  var runningTime: RunningInstant { loop.runningTime }
  var pausedTime: TimeSpan { loop.pausedTime }
  /// All known members except this node.
  var members: [Member] { port?.gossip?.members ?? [] }
  private var cluster: ClusterPlan { plan.clusterPlan }

  var profile: MemberProfile {
    var profile = MemberProfile(
      role: cluster.gossipRole, boot: port?.plan.incarnation ?? 0, name: String(plan.configuration.name.prefix(64)))
    profile.version = TidingsNode.version
    profile.clientAddress = plan.httpAddress
    profile.rack = plan.configuration.rack
    profile.cluster = plan.hasCluster ? plan.cluster : nil
    profile.clusterName = plan.configuration.clusterName
    profile.accessControl = plan.accessControl
    profile.ancestors = plan.settings.current.predecessors
    profile.bootstrapExpect = UInt8(clamping: cluster.formationSettings.expectedBrokers)
    if cluster.isBroker, !plan.hasCluster {
      profile.bootstrap = plan.sharedState.hasInit ? .hasInit : plan.configuration.needsInit ? .awaitsInit : nil
    }
    profile.isDraining = plan.sharedState.isDraining
    return profile
  }

  func announceProfile() {
    port?.links.own.accessControl = plan.accessControl
    port?.links.own.rulesFrom = plan.sharedState.rulesFrom
    port?.gossip?.update(profile: profile)
  }

  var brokerNames: BrokerNames? { port?.links.own.brokers }

  private var voters: Set<NodeID> { Set(reports.fresh(at: now).flatMap { $0.shards.flatMap(\.voters) }) }

  /// The other brokers of this cluster, also the dead ones. A broker that is killed within seconds of joining has no
  /// cluster in its profile, but the shards list it.
  var brokers: [Member] {
    members.filter { member in
      member.profile.role.ownsShards && member.profile.cluster.map { $0 == plan.cluster } ?? voters.contains(member.id)
    }
  }

  var isLinkedToBroker: Bool { brokers.contains { isLinked(to: $0.id) } }

  /// Keeps what must be known about a member even when gossip has forgotten it.
  func remember(_ member: Member) {
    guard plan.hasCluster, member.profile.cluster == plan.cluster, member.profile.role.ownsShards else { return }
    let voters = voters
    port?.links.own.brokers?.record(member.profile.name, of: member.id, voters: voters)
  }

  /// The voters that have not run since this node started. One has no name if that is unknown, or if it would also
  /// mean another node.
  var absentVoters: [(id: NodeID, name: String?)] {
    let members = members
    let reports = reports.fresh(at: now)
    let absent = voters.subtracting(members.map(\.id) + reports.map(\.node) + [plan.node]).sorted()
    guard !absent.isEmpty else { return [] }
    let stored = absent.map { brokerNames?[$0] }
    let others = Set(
      members.map(\.profile.name) + reports.compactMap { $0.description?.name } + [plan.configuration.name])
    return zip(absent, stored).map { id, name in
      guard let name, !others.contains(name), stored.count(where: { $0 == name }) == 1 else { return (id, nil) }
      return (id, name)
    }
  }

  /// Returns false if the message was dropped, because there is no link or the link is full.
  @discardableResult func send(_ message: NodeMessage, to node: NodeID) -> Bool {
    port?.links.send(message, to: node) ?? false
  }

  func owner(of shard: ShardID) -> Int { plan.owner(of: shard, in: shardMap) }

  func postToAll(_ message: LoopMessage) { for loopIndex in 0..<plan.loopCount { post(message, loopIndex) } }

  /// Once a second, every node sends its report to the brokers that it is linked to. Edges also request the reports of
  /// the others from one broker after the other, because no node connects to an edge.
  func share(_ report: NodeReport) {
    reports.store(report, at: now)
    var buffer = ByteBuffer()
    report.encode(age: .zero, into: &buffer)
    let own = buffer.freeze()
    let members = members
    let brokers = members.filter { $0.profile.role.ownsShards && isLinked(to: $0.id) }
    for broker in brokers { send(.statusReply(ticket: Self.ownReportTicket, own), to: broker.id) }
    if !cluster.isBroker, !brokers.isEmpty {
      // A broker that is cut off from the others knows of no leader, so an edge must not depend on a single one.
      statusRequests += 1
      reports.otherEdges = Set(members.lazy.filter { !$0.profile.role.ownsShards && $0.status.isLive }.map(\.id))
      // The two halves of the ticket are the number of turns, and the one that is wanted.
      let ticket = UInt64(reports.turns) << 32 | UInt64(statusRequests % reports.turns)
      send(.statusRequest(ticket: ticket, Bytes()), to: brokers[statusRequests % brokers.count].id)
    }
  }

  /// The ticket of a report that its own node sends. All other tickets are larger.
  private static let ownReportTicket: UInt64 = 0

  /// Stores reports that have arrived. A node's own report is passed on to the brokers that it cannot reach: otherwise
  /// they would not learn that they must hand over their shards.
  func receive(reports bytes: Bytes, ticket: UInt64, from node: NodeID) {
    if reports.store(bytes, at: now) { plan.sharedState.statusChanged() }
    guard ticket == Self.ownReportTicket else { return }
    for broker in reports.hardToReach(from: node) where isLinked(to: broker) {
      send(.statusReply(ticket: ticket + 1, bytes), to: broker)
    }
  }

  func record(_ event: GossipEvent) {
    switch event {
    case .joined(let member): statusChanges[member.id] = now
    case .suspected(let node, _), .recovered(let node), .died(let node), .left(let node): statusChanges[node] = now
    case .removed(let node): statusChanges[node] = nil
    case .updated, .selfSuspected: break
    }
  }

  private func statusChange(of member: Member) -> Instant { statusChanges[member.id] ?? now }

  /// A broker has started or returned. Its absence says nothing about the path to it.
  func watchPath(to broker: NodeID) {
    forgetPath(to: broker)
    paths.append((broker, PathWatch(at: runningTime)))
  }

  func forgetPath(to broker: NodeID) { paths.removeAll { $0.broker == broker } }

  /// Runs every 50 ms.
  func tick() {
    for index in paths.indices {
      let wasUnsteady = paths[index].watch.isUnsteady
      let answeredAt = port?.links.lastPong(from: paths[index].broker)
      paths[index].watch.tick(at: runningTime, answeredAt: answeredAt)
      if paths[index].watch.isUnsteady != wasUnsteady { plan.sharedState.statusChanged() }
    }
  }

  /// A link has opened, so the network may work again. The node does not wait for the delays of its other links.
  func reconnectToUnreachable() { for broker in unreachable { port?.links.reconnectNow(to: broker) } }

  /// The answer to the request of an edge: the reports of all brokers, and of the edges whose turn it is.
  func pages(for ticket: UInt64) -> [Bytes] {
    let turns = max(1, ticket >> 32)
    let turn = ticket & 0xffff_ffff
    return reports.pages(at: now) {
      $0.value % turns == turn || port?.gossip?.node.member($0)?.profile.role.ownsShards != false
    }
  }

  /// What the status shows. An operator has removed the nodes in `removed`.
  func view(removed: some Collection<NodeID>) -> PeerView {
    let absent = absentVoters.compactMap { id, name in
      name.map {
        PeerView.Member(
          node: id, name: $0, role: "broker", status: removed.contains(id) ? .left : .dead, httpAddress: "",
          clusterAddress: "", version: "", wasSeen: false)
      }
    }
    return PeerView(
      reports: reports.fresh(at: now),
      members: members.filter(isListed).map { view($0, isRemoved: removed.contains($0.id)) } + absent)
  }

  /// Whether the status lists the member. An edge that has ended never returns, because it has a new identity after
  /// each start. It stays only long enough for an operator to notice.
  private func isListed(_ member: Member) -> Bool {
    let isOld =
      now - statusChange(of: member) >= (member.status == .left ? Self.stoppedEdgeListing : Self.deadEdgeListing)
    // Gossip remembers the edges of a whole day, and `isReplaced` searches all members.
    return (member.profile.role.ownsShards || status(of: member).isLive || !isOld) && !isReplaced(member)
      && !isPredecessor(member)
  }

  /// Whether a later broker has the name of this one, which has ended and which no shard needs. Unlike `isReplaced`, this
  /// also holds while the later one is down, when an operator least wants to see the name several times.
  func isPredecessor(_ member: Member) -> Bool {
    guard member.profile.role.ownsShards, !member.status.isLive else { return false }
    let hasSuccessor = members.contains {
      $0.profile.role.ownsShards && $0.profile.name == member.profile.name && $0.profile.boot > member.profile.boot
    }
    return hasSuccessor && !reports.fresh(at: now).contains { $0.shards.contains { $0.voters.contains(member.id) } }
  }

  /// It is longer than a report counts, which would otherwise bring the edge back.
  private static let stoppedEdgeListing = TimeSpan.seconds(PeerReports.maximumAge.milliseconds / 1000 + 2)
  private static let deadEdgeListing = TimeSpan.seconds(300)

  /// The status according to gossip, unless the member has reported since. While the network is cut in one direction,
  /// gossip can fail alone.
  private func status(of member: Member) -> MemberStatus {
    member.status != .left && reports.isRecent(member.id, after: statusChange(of: member), at: now)
      ? .alive : member.status
  }

  /// Whether a newer node has replaced this one. Without a disk, a node has a new identity after a restart, but the
  /// same address or, as in Kubernetes, the same name.
  func isReplaced(_ member: Member) -> Bool {
    guard !member.status.isLive else { return false }
    return SocketAddress(member.address) == cluster.port?.advertisedAddress
      || members.contains { $0.status.isLive && $0.address == member.address } || hasSuccessorByName(member)
  }

  private func hasSuccessorByName(_ member: Member) -> Bool {
    guard member.profile.role.ownsShards, plan.hasCluster else { return false }
    let running = members.filter(\.status.isLive).map { ($0.profile, statusChange(of: $0)) } + [(profile, plan.started)]
    return running.contains { other, since in
      other.role.ownsShards && other.cluster == plan.cluster && other.name == member.profile.name
        && ReplacementCheck.isSuccessor(runningSince: since, ofBrokerLastHeardAt: reports.lastHeard(from: member.id))
    }
  }

  var portReport: ClusterPortReport? {
    guard let port, let gossip = port.gossip else { return nil }
    return ClusterPortReport(
      gossip: gossip.node.counters, packets: gossip.portCounters,
      membersAlive: gossip.node.liveCount, unreachable: unreachable,
      unsteady: PathWatch.unsteady(among: paths.filter { isLinked(to: $0.broker) }))
  }

  private func isLinked(to node: NodeID) -> Bool { port?.links.isLinked(to: node) ?? false }

  /// Live brokers to which this node has no link at the moment. Suspects count, because the status shows them as alive
  /// for up to a second.
  private var unreachable: [NodeID] {
    members.filter { $0.profile.role.ownsShards && status(of: $0).isLive && !isLinked(to: $0.id) && !isReplaced($0) }
      .map(\.id)
  }

  private func view(_ member: Member, isRemoved: Bool) -> PeerView.Member {
    let status: PeerView.Status =
      switch self.status(of: member) {
      // The link closes when the process ends. Gossip needs some seconds more to detect that.
      case .alive:
        member.profile.role.ownsShards && !isLinked(to: member.id) && !reports.isRecent(member.id, at: now)
          ? .suspect : .alive
      case .suspect: .suspect
      // An operator has removed this node, and others store its shards, so its death is no problem.
      case .dead: isRemoved ? .left : .dead
      case .left: isRemoved ? .left : .stopped
      }
    return PeerView.Member(
      node: member.id, name: member.profile.name, role: "\(member.profile.role)", status: status,
      httpAddress: member.profile.clientAddress, clusterAddress: "\(member.address)", version: member.profile.version,
      isDraining: member.profile.isDraining)
  }
}
