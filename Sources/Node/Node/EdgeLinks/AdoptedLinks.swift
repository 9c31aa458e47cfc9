internal import Core
internal import Hosting
internal import Links
internal import Wire

/// The links of edges on an event loop other than the first. Requests go from here straight to the loops of their
/// shards. Everything else concerns the whole node, and goes to the first loop.
final class AdoptedLinks: LinkHost {
  private(set) var edgeLinks: EdgeLinks!
  private unowned let nodeLoop: NodeLoop
  private let plan: NodePlan

  init(on nodeLoop: NodeLoop) {
    self.nodeLoop = nodeLoop
    plan = nodeLoop.plan
    let network = plan.connections.linkNetwork(on: nodeLoop.loop)
    // This port admits nobody, so nobody sees its hello.
    let hello = NodeHello(cluster: plan.cluster, node: plan.node, incarnation: 0, roles: [], name: "")
    edgeLinks = EdgeLinks(plan.makeLinkPort(network, own: hello, loop: nodeLoop.loop, host: self), on: nodeLoop)
  }

  func execute(_ order: LinkOrder, for link: AcceptedLink) {
    let links = edgeLinks.links
    switch (order, edgeLinks.connection(of: link)) {
    case (.adopt(let moving), _):
      if let connection = links.adopt(moving) { edgeLinks.add(link, as: connection) } else { reportEnd(of: link) }
    case (_, nil): break
    case (.answer(let message), let connection?): links.answer(message, on: connection)
    case (.offer(let message, let bytes), let connection?): links.offer(message, bytes: bytes, on: connection)
    case (.close(let reason), let connection?): links.close(link: connection, because: reason)
    }
  }

  func received(_ message: NodeMessage, from peer: LinkPeer) {
    switch message {
    case .request(let shard, let request): edgeLinks.receive(request, for: shard, on: peer.connection)
    case .shardMap(let map):
      // At once, because the next message of the link can be for the new shard.
      plan.learn(map)
      nodeLoop.useShardMap()
    default:
      if let link = edgeLinks.link(on: peer.connection) { nodeLoop.send(.linkReceived(link, message), to: 0) }
    }
  }

  func unlinked(_ node: NodeID, dialled: Bool, connection: ConnectionID) {
    if let link = edgeLinks.remove(connection) { reportEnd(of: link) }
  }

  private func reportEnd(of link: AcceptedLink) {
    // The first loop cannot mark the link as replaced after it has forgotten it. So its requests must be posted before.
    nodeLoop.flushMailboxes()
    nodeLoop.send(.linkEnded(link), to: 0)
  }

  func reportIssue(_ fact: LinkIssue) { nodeLoop.send(.linkIssue(fact), to: 0) }

  var clocks: PeerClocks { plan.clocks }
  var uptime: Instant { plan.uptime }

  // Only a port that opens or admits links calls these two.

  func received(_ clocks: PeerClocks, from node: NodeID, roundTrip: Range<Instant>) {}
  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {}
}
