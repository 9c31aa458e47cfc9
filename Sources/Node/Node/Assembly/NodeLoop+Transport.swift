internal import Broker
internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Replica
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
      if index == 0 { sendOnLink(messages, to: node) } else { outgoing[0].append(.toPeer(node, messages)) }
    }
    flushMailboxes()
  }

  /// Only on the first event loop. Raft and the services of the cluster repeat what a link drops, but routers must be told.
  func sendOnLink(_ messages: [NodeMessage], to node: NodeID) {
    for message in messages where clusterService?.peers.send(message, to: node) != true {
      guard case .request(let shard, let request) = message else { continue }
      giveBack(UndeliveredRequest(request: request, shard: shard, broker: node))
    }
  }

  /// Answers a request in place of its shard, so that its router waits a moment and sends it again.
  private func giveBack(_ undelivered: UndeliveredRequest) {
    let request = undelivered.request
    if case .unstored(let records) = request.operation { unstoredDropped += records.recordCount }
    guard let reply = request.undelivered(to: undelivered.shard) else { return }
    if request.edge.isRemote {
      send(.toRemoteEdges([AddressedReply(edge: request.edge, reply: reply)]), to: request.edge.loopOfLink)
    } else {
      send(.brokerReplies([reply], from: undelivered.broker ?? plan.node), to: Int(request.edge.value))
    }
  }

  func flushMailboxes() {
    var undelivered: [UndeliveredRequest] = []
    for loopIndex in outgoing.indices where !outgoing[loopIndex].isEmpty {
      let mailbox = plan.mailboxes[loopIndex]
      stallGuards[loopIndex].prepare(
        &outgoing[loopIndex], receipts: mailbox.receiptCount, at: loop.runningTime, undelivered: &undelivered)
      mailbox.post(contentsOf: outgoing[loopIndex])
      outgoing[loopIndex].clear()
    }
    guard !undelivered.isEmpty else { return }
    for request in undelivered { giveBack(request) }
    flushMailboxes()
  }

  func isStalled(loop loopIndex: Int) -> Bool {
    stallGuards[loopIndex].isStalled(receipts: plan.mailboxes[loopIndex].receiptCount, at: loop.runningTime)
  }

  func send(_ message: LoopMessage, to loopIndex: Int) { outgoing[loopIndex].append(message) }
}
