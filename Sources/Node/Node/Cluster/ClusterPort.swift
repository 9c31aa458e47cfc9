internal import Clocks
internal import Configuration
internal import Core
internal import Gossip
internal import Hosting
internal import Links
internal import Logging
internal import Sealing
internal import Wire

/// The sockets through which a node talks to other nodes: links over TCP, and gossip over UDP.
final class ClusterPort {
  struct Plan: Sendable {
    let secret: ClusterSecret
    let join: [Endpoint]
    /// Already bound.
    let listener: any Listener
    let datagrams: any DatagramSocket
    /// Resolves the names in `join`, which can block.
    let resolver: Worker
    /// The address that other nodes connect to.
    let advertisedAddress: SocketAddress
    /// Where other brokers were in earlier runs.
    let earlierBrokers: [SocketAddress]
    let brokerNames: BrokerNames
    /// Increases with every start.
    let incarnation: UInt64
  }

  private static let listenerKind: UInt8 = 6
  private static let listenerTimer: UInt8 = 7

  let plan: Plan
  let links: LinkPort
  /// nil until the node has started.
  private(set) var gossip: GossipPort?
  /// The links on which other nodes can send requests: all of this node, and those that stay on this event loop.
  let accepted: AcceptedLinks
  let edgeLinks: EdgeLinks
  private let node: NodePlan
  private let loop: EventLoop<NodeLoop>
  private let network: any LinkNetwork
  private var acceptor: ListenerBox?
  /// Nil unless the resolver has work.
  private var resolvingSince: RunningInstant?
  private var hasReportedResolver = false
  private var areAllSeedsResolved = false
  private static let resolverTimeout = TimeSpan.seconds(3)

  init(_ plan: Plan, on nodeLoop: NodeLoop, host: any LinkHost) {
    self.plan = plan
    node = nodeLoop.plan
    loop = nodeLoop.loop
    network = node.connections.linkNetwork(on: loop)
    var hello = NodeHello(
      levels: node.configuration.levels, cluster: node.hasCluster ? node.cluster : nil, node: node.node,
      incarnation: plan.incarnation,
      roles: node.clusterPlan.roles, shards: node.hasCluster ? node.shardMap : nil,
      settings: node.hasCluster ? node.settings.current : nil,
      name: node.configuration.name)
    hello.clusterName = node.configuration.clusterName
    hello.brokers = plan.brokerNames
    hello.accessControl = node.accessControl
    hello.rulesFrom = node.sharedState.rulesFrom
    links = node.makeLinkPort(network, own: hello, loop: loop, host: host)
    accepted = AcceptedLinks(of: links, on: nodeLoop)
    edgeLinks = EdgeLinks(links, on: nodeLoop)
  }

  // MARK: Start and stop

  func start(as profile: MemberProfile, host: any GossipHost) throws(SystemError) {
    let member = GossipNode(
      id: node.node, address: GossipAddress(plan.advertisedAddress), profile: profile, seed: node.seed ^ 0x60551,
      at: loop.runningTime)
    gossip = GossipPort(
      node: member, secret: plan.secret, socket: plan.datagrams, links: links, loop: loop, host: host,
      random: { [machine = node.machine] in machine.randomBytes(32) })
    let box = ListenerBox(plan.listener, rejectionResponse: [])
    try loop.startAccepting(box.acceptor, PollToken(kind: Self.listenerKind))
    acceptor = box
    try gossip?.start()
  }

  func close() {
    if let acceptor = acceptor.take() {
      loop.unwatch(acceptor.acceptor.source.descriptor)
      acceptor.close()
    }
    links.close(sending: nil)
    gossip?.close()
  }

  // MARK: Events of the event loop

  static func ownsTimer(_ kind: UInt8) -> Bool {
    LinkPort.kinds.contains(kind) || kind == GossipPort.kind || kind == listenerTimer
  }

  func ready(_ token: PollToken, _ readiness: Readiness) {
    switch token.kind {
    case Self.listenerKind: accept()
    case GossipPort.kind: gossip?.ready(token, readiness)
    case let kind: if LinkPort.kinds.contains(kind) { links.ready(token, readiness) }
    }
  }

  func expired(_ timer: TimerKey) {
    switch PollToken(rawValue: timer.rawValue).kind {
    case Self.listenerTimer:
      guard let acceptor else { return }
      do throws(SystemError) {
        try loop.resumeAccepting(&acceptor.acceptor, PollToken(kind: Self.listenerKind))
      } catch {
        node.log.error(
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
    _ = loop.accept(&acceptor.acceptor, resumeKey: key) { descriptor, address in
      links.accepted(network.accept(descriptor), from: address)
    }
  }

  // MARK: Other nodes

  var leadsOnlyToRestoredCluster: Bool { areAllSeedsResolved && gossip?.areAllSeedsRestored == true }

  /// Each attempt resolves all names in `--join` again, and uses all addresses of a name. They arrive as a message.
  func resolveJoinAddresses() {
    guard !plan.join.isEmpty, resolvingSince == nil else { return }
    resolvingSince = loop.runningTime
    plan.resolver.perform { [mailbox = loop.mailbox, machine = node.machine, endpoints = plan.join] in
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

  /// The resolver cannot be interrupted. If it hangs, a broker still finds the others where they were before.
  func tick() {
    guard let since = resolvingSince, loop.runningTime - since >= Self.resolverTimeout else { return }
    resolvingSince = loop.runningTime
    areAllSeedsResolved = false
    if !exchange(&hasReportedResolver, with: true) {
      node.log.warning(
        "join",
        "DNS does not answer for the names in --join. This node tries the addresses that it knows already. Check the resolver."
      )
    }
    gossip?.join(plan.earlierBrokers + plan.join.compactMap { SocketAddress($0) })
  }

  func joinGossip(_ addresses: [SocketAddress], _ problems: [String]) {
    resolvingSince = nil
    if problems.isEmpty { hasReportedResolver = false }
    for problem in problems { node.log.debug("join", "Cannot resolve an address in --join: \(problem)") }
    areAllSeedsResolved = problems.isEmpty
    gossip?.join(addresses.isEmpty ? plan.earlierBrokers : addresses)
  }
}

extension NodePlan {
  func makeLinkPort(_ network: any LinkNetwork, own: NodeHello, loop: any LoopControl, host: any LinkHost) -> LinkPort {
    var settings = configuration.links
    settings.liveBytes = configuration.memory.link(atMost: settings.liveBytes)
    settings.budgetBytes = configuration.memory.links(atMost: settings.budgetBytes)
    return LinkPort(
      settings: settings, network: network, own: own, loop: loop, host: host, seed: seed ^ 0x11235,
      queued: queuedLinkBytes)
  }
}

extension SocketAddress {
  /// Nil if the host is a name.
  init?(_ endpoint: Endpoint) {
    self.init(numericHost: endpoint.host)
    port = endpoint.port
  }

  /// The reverse of `description`.
  init?(text: String) {
    do throws(TextParseError) { self.init(try Endpoint(reading: text)) } catch { return nil }
  }
}
