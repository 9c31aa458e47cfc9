internal import Core
internal import Routing
internal import ShardAPI

/// Sends the requests of one event loop's edge to the right broker.
final class EdgeRouting {
  private var router: ShardRouter
  private var output = RouterOutput()
  private let send: (RoutedSend) -> Void

  init(_ router: consuming ShardRouter, send: @escaping (RoutedSend) -> Void) {
    self.router = router
    self.send = send
  }

  var hasReachableBroker: Bool { router.hasReachableBroker }

  var needsFlush: Bool { router.needsFlush }

  var heldBytes: Int { router.heldBytes }

  var counters: RouterCounters { router.counters }

  func shards(stalledFor span: TimeSpan, at now: Instant) -> [ShardID] { router.shards(stalledFor: span, at: now) }

  func shards(acceptingWithin span: TimeSpan, at now: Instant) -> [ShardID] {
    router.shards(acceptingWithin: span, at: now)
  }

  func readerWait(at now: Instant) -> TimeSpan { router.readerWait(at: now) }

  func submit(_ shard: ShardID, _ request: ShardRequest, at now: Instant) {
    router.submit(shard, request, at: now, into: &output)
    collectOutput()
  }

  func receive(_ replies: [ShardReply], from broker: NodeID, at now: Instant) {
    for reply in replies { router.receive(reply, from: broker, at: now, into: &output) }
    collectOutput()
  }

  func pausePages(_ isPaused: Bool) { router.pausePages(isPaused) }

  func withdrawReads(abandon: (Ticket) -> Bool) {
    router.withdrawReads(into: &output, abandon: abandon)
    collectOutput()
  }

  func brokerConnected(_ broker: NodeID) { router.brokerConnected(broker) }

  func brokerDisconnected(_ broker: NodeID, at now: Instant) {
    router.brokerDisconnected(broker, at: now, into: &output)
    collectOutput()
  }

  func setLeader(_ leader: NodeID, of shard: ShardID, at now: Instant) {
    router.setLeader(leader, of: shard, at: now, into: &output)
    collectOutput()
  }

  func tick(at now: Instant) {
    router.tick(at: now, into: &output)
    collectOutput()
  }

  func flush(at now: Instant) {
    router.flush(at: now, into: &output)
    collectOutput()
  }

  var isFollowingSplit: Bool { router.isFollowingSplit }

  var newestMap: ShardMap { router.newestMap }

  func learn(_ map: ShardMap, at now: Instant) {
    router.learn(map, at: now, into: &output)
    collectOutput()
  }

  /// Returns the parent of the next split, if that is due. `adoptSplit` must follow in this turn.
  func leaveParent(at now: Instant) -> ShardID? {
    guard let parent = router.dueSplit(at: now) else { return nil }
    router.leave(parent, into: &output)
    return parent
  }

  func adoptSplit(with settings: RouterSettings, at now: Instant) -> ShardMap {
    router.settings = settings
    return router.adoptSplit(at: now, into: &output)
  }

  /// Moves the replies for the edge into an empty array, whose memory is used for the next ones.
  func moveReplies(into replies: inout [ShardReply]) { swap(&replies, &output.replies) }

  func removeTopic(ofRefused ticket: Ticket) -> Bytes? { output.refusedTopics.removeValue(forKey: ticket) }

  var hasReplies: Bool { !output.replies.isEmpty }

  private func collectOutput() {
    guard !output.sends.isEmpty else { return }
    // Sending can produce more output within the same call.
    var sends: [RoutedSend] = []
    swap(&sends, &output.sends)
    for each in sends { send(each) }
    sends.clear()
    if output.sends.isEmpty { output.sends = sends }
  }
}
