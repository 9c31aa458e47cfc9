internal import Core
internal import ShardAPI

/// The edge's side of an `Attachment` to one shard's leader. It is created by the first request that needs it.
struct RouteAttachment {
  let address: EdgeLoopID
  /// The broker that the edge is attached to, or nil between two attachments.
  var broker: NodeID?
  /// Whether the leader has confirmed it. Requests wait until then.
  var isOpen = false
  var nextRequest: Attachment.Stamp
  var nextPush: Attachment.Stamp
  var unconfirmedBytes = 0
  var isHeartbeatDue = false

  init(_ first: Attachment.Stamp, address: EdgeLoopID) {
    self.address = address
    nextRequest = first
    nextPush = first
  }

  var hasSignal: Bool { broker == nil || isHeartbeatDue }

  func contains(_ stamp: Attachment.Stamp?) -> Bool { stamp?.generation == nextPush.generation }

  mutating func takeSignal(for leader: NodeID) -> ShardRequest? {
    assert(broker == nil || broker == leader, "an attachment ends before another broker gets its signals")
    guard hasSignal else { return nil }
    let signal: Attachment.Signal =
      broker == nil ? .attach : .heartbeat(receivedBytes: UInt32(clamping: unconfirmedBytes))
    broker = leader
    isHeartbeatDue = false
    unconfirmedBytes = 0
    return ShardRequest(signal, nextRequest.advance(), from: address)
  }
}

extension ShardRouter {
  mutating func receivePush(_ push: FeatureReply, into output: inout RouterOutput) {
    let index = push.shard.index
    guard var attachment = routes[index].attachment, attachment.contains(push.stamp) else { return }
    guard push.stamp == attachment.nextPush.advance() else { return detach(index, into: &output) }
    let signal = ShardReply.feature(push).pushed(as: Attachment.Signal.self)?.value
    if case .heartbeat(let bytes) = signal, bytes > 0 {
      attachment.unconfirmedBytes += Int(bytes)
      attachment.isHeartbeatDue = true
      schedule(index)
    }
    if signal == .attach {
      attachment.isOpen = true
      routes[index].clearLeaderless()
      schedule(index)
    }
    routes[index].attachment = attachment
    if signal == nil || signal == .attach { output.replies.append(.feature(push)) }
  }

  /// Ends the attachment, unless it is at `leader`. The next flush begins another one.
  mutating func detach(_ index: Int, unlessAt leader: NodeID? = nil, into output: inout RouterOutput) {
    guard let ended = routes[index].attachment, ended.broker != nil, ended.broker != leader else { return }
    let next = Attachment.Stamp(edge: identity, generation: ended.nextPush.generation + 1)
    routes[index].attachment = RouteAttachment(next, address: ended.address)
    routes[index].requests.removeAll { $0.isSignal }
    routes[index].requests.requeue { $0.isAttached }
    if ended.isOpen { output.replies.append(.detached(ended.nextPush, .notLeader(leader), from: ShardID(index))) }
    schedule(index)
  }
}
