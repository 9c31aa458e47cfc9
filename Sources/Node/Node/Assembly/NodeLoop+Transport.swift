internal import Broker
internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Routing
internal import ShardAPI
internal import Wire

/// Carries requests from this event loop to any shard, and the replies back.
///
/// ```
///   send ─▶ EdgeRouting ─┬─ a shard of this event loop: a direct call
///                        ├─ a shard of another event loop: its mailbox
///                        └─ a shard of another node: a link
/// ```
extension NodeLoop: ShardTransport {
  var unansweredBytes: Int { routing.heldBytes }

  func pausePages(_ isPaused: Bool) {
    routing.pausePages(isPaused)
    if !isPaused { edge.requestImmediateTurn() }
  }

  func send(_ request: ShardRequest, to shard: ShardID) { routing.submit(shard, request, at: loop.now) }
  func removeTopic(ofRefused ticket: Ticket) -> Bytes? { routing.removeTopic(ofRefused: ticket) }

  func send(_ routed: RoutedSend) {
    if routed.to == plan.node { return sendLocally(routed.request, to: routed.shard) }
    peerOutbox.add(.request(routed.shard, routed.request), to: routed.to)
  }

  /// Sends a request to a shard of this node.
  private func sendLocally(_ request: ShardRequest, to shard: ShardID) {
    let owner = plan.owner(of: shard, in: edge.shardMap)
    if owner == index {
      broker?.receive(.request(shard, request), at: loop.now, wall: loop.wallTime)
    } else {
      outgoing[owner].append(.broker(.request(shard, request)))
    }
  }

  /// Delivers the replies of all shards to the edge.
  func deliverReplies() {
    guard !localReplies.isEmpty || routing.hasReplies else { return edge.deliverPushes() }
    var replies: [ShardReply] = []
    swap(&replies, &localReplies)
    if !replies.isEmpty { routing.receive(replies, from: plan.node, at: loop.now) }
    replies.clear()
    routing.moveReplies(into: &replies)
    for reply in replies {
      if case .feature = reply, evidence.consume(reply, at: loop.now) {
        checkFirstEvidence()
        continue
      }
      if let rest = clusterService == nil ? reply : clusterService?.membership.consume(reply) { edge.receive(rest) }
    }
    replies.clear()
    if localReplies.isEmpty { localReplies = replies }
    edge.deliverPushes()
  }

  /// Switches the router and the edge to a new shard map together, at a moment when no request or reply is in flight
  /// between them.
  func adoptSplits() {
    while let parent = routing.leaveParent(at: loop.now) {
      deliverReplies()
      plan.learn(routing.newestMap)
      edge.prepareForSplit(of: parent, at: routing.newestMap.inherited(by: ShardID(edge.shardMap.count)))
      edge.adopt(routing.adoptSplit(with: routerSettings(shards: edge.shardMap.count + 1), at: loop.now))
      deliverReplies()
      loop.requestImmediateTurn()
    }
  }

  func routerSettings(shards: Int) -> RouterSettings {
    var settings = plan.configuration.router
    settings.reads.pages = plan.configuration.memory.pages(
      routes: shards * plan.configuration.loopCount, atMost: settings.reads.pages)
    // Publishers are throttled well before they are refused.
    settings.sharedHeldBytes = min(4 * plan.edge.unansweredBytes, 16 * settings.maximumHeldBytes)
    settings.sharedRequests = 4 * settings.maximumRequests
    return settings
  }

  /// Passes on everything that this turn has produced for other event loops and other nodes.
  func flushOutgoing() {
    peerOutbox.removeAll { node, messages in
      if let service = clusterService {
        for message in messages { service.peers.send(message, to: node) }
      } else {
        outgoing[0].append(.toPeer(node, messages))
      }
    }
    flushMailboxes()
  }

  func flushMailboxes() {
    for loopIndex in outgoing.indices where !outgoing[loopIndex].isEmpty {
      let mailbox = plan.mailboxes[loopIndex]
      stallGuards[loopIndex].prepare(&outgoing[loopIndex], receipts: mailbox.receiptCount, at: loop.runningTime)
      mailbox.post(contentsOf: outgoing[loopIndex])
      outgoing[loopIndex].clear()
    }
  }

  func isStalled(loop loopIndex: Int) -> Bool {
    stallGuards[loopIndex].isStalled(receipts: plan.mailboxes[loopIndex].receiptCount, at: loop.runningTime)
  }

  func send(_ message: LoopMessage, to loopIndex: Int) { outgoing[loopIndex].append(message) }
}
