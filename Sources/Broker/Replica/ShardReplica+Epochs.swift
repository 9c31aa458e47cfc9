internal import Core
internal import FeatureKit
internal import Raft
internal import Shard
internal import ShardAPI

/// What a replica knows about its edges during and after a split.
struct EpochState {
  /// How long requests wait for a split to be applied. It is less than a router waits before it repeats them, so the
  /// limits of the routers also limit what is held.
  static let longestHold = TimeSpan.seconds(2)

  var current = Epoch.first
  /// Requests that wait for the split. A refusal would make a router unsure about its other publishes in transit.
  var held: [ShardRequest] = []
  var holdsSince: Instant?
  /// The edges that have got the map since the last tick. For lookups only.
  var informed: Set<EdgeReactorID> = []
}

/// How a replica takes its edges through a split; see `Epoch`.
extension ShardReplica {
  /// Handles any request, also at a replica that does not serve.
  @inline(never) func receiveAroundSplit(_ request: ShardRequest, wall: WallTime, into output: inout ReplicaOutput) {
    endEpochIfSplit(into: &output)
    if case .unstored = request.operation, request.epoch == epoch.current {
      return execute(request, wall: wall, into: &output)
    }
    epoch.held.append(request)
    releaseHeldRequests(wall: wall, into: &output)
  }

  func releaseHeldRequests(wall: WallTime, into output: inout ReplicaOutput) {
    epoch.holdsSince = hasUnappliedSplit && group.role == .leader ? epoch.holdsSince ?? clock : nil
    if let since = epoch.holdsSince, clock - since < EpochState.longestHold { return }
    for request in exchange(&epoch.held, with: []) {
      if request.epoch == epoch.current, !hasUnappliedSplit {
        execute(request, wall: wall, into: &output)
      } else {
        refuse(request, into: &output)
      }
    }
  }

  private func refuse(_ request: ShardRequest, into output: inout ReplicaOutput) {
    if case .unstored(let records) = request.operation { discard(unstored: records) }
    guard request.epoch >= epoch.current else {
      return inform(request.edge, into: &output)
    }
    if case .publish = request.operation { admission.order.add(request.edge) }
    let refusal = failure.map(ShardError.journalFailed) ?? (group.role == .leader ? .electing : readRefusal)
    output.replies.append(AddressedReply(edge: request.edge, reply: request.refused(refusal, by: settings.shard)))
  }

  /// Ends all that edges have begun for other topics than the state has now. No further entry is applied before.
  func endEpochIfSplit(into output: inout ReplicaOutput) {
    let next = Epoch(of: settings.shard, in: newestMap, applied: committed)
    guard next != epoch.current else { return }
    epoch = EpochState(current: next, held: epoch.held)
    feeds.pushProgress(settings.shard, upTo: committed, expired: store.state.expiry.expiredUpTo, into: &output)
    let attached = attachments.edges.compactMap(\.address)
    let wasServing = exchange(&isServing, with: false)
    if wasServing {
      featureHost.announce(.steppedDown(.split))
      attachments = Attachments()
      features.changes = nil
      refuseWaiting(.split, into: &output)
    }
    refuseReads(into: &output)
    sendFeatureReplies(into: &output)
    for edge in feeds.removeAll() + attached { inform(edge, into: &output) }
    guard wasServing else { return }
    // What the features announce to this node from now on must wait until its edge has the map.
    output.notices.append(.epochEnded(settings.shard, Epoch.End(before: next, newestMap)))
    beginServing(into: &output)
  }

  /// The edges ask again. After a split, a page would lack the topics of the child.
  func refuseReads(into output: inout ReplicaOutput) {
    var context = readContext
    context.canRead = false
    context.refusal = .electing
    reader.refuseAll(context, into: &output)
    while !features.reads.isEmpty { reader.read(features.reads.removeFirst(), context, into: &output) }
  }

  /// A snapshot can contain a split that the node has not heard of.
  private var newestMap: ShardMap {
    if let own = state.half?.map, own.count > store.map.count { own } else { store.map }
  }

  private func inform(_ edge: EdgeReactorID, into output: inout ReplicaOutput) {
    guard epoch.informed.insert(edge).inserted else { return }
    output.replies.append(
      AddressedReply(edge: edge, reply: .epochEnded(settings.shard, Epoch.End(before: epoch.current, newestMap))))
  }
}
