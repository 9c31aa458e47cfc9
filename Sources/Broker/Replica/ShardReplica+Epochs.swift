internal import Core
internal import FeatureKit
internal import Raft
internal import Shard
internal import ShardAPI

/// What a replica knows about its edges before, during and after a split.
struct EpochState {
  /// How long requests wait for a split to be applied. It is less than a router waits before it repeats them, so the
  /// limits of the routers also limit what is held.
  static let longestHold = TimeSpan.seconds(2)
  /// If `drainUnstored` is not called for this long, the split has been put off.
  static let drainLapse = TimeSpan.milliseconds(250)

  var current = Epoch.first
  /// The edges that may send unstored messages without asking.
  var unstoredSenders: [EdgeReactorID] = []
  var drain: (since: Instant, wantedAt: Instant)?
  /// Requests that wait for the split. A refusal would make a router unsure about its other publishes in transit.
  var held: [ShardRequest] = []
  var holdsSince: Instant?
  /// The edges that have got the map since the last tick. For lookups only.
  var informed: Set<EdgeReactorID> = []
  /// The edges that had feeds and are not ready yet, and those that wait for them.
  var unready: [EdgeReactorID] = []
  var ready: [EdgeReactorID] = []
  var readyBy = Instant.zero

  mutating func remove(_ edge: EdgeReactorID) {
    unstoredSenders.removeAll { $0 == edge }
    held.removeAll { $0.edge == edge }
    unready.removeAll { $0 == edge }
    ready.removeAll { $0 == edge }
  }
}

/// How a replica takes its edges through a split; see `Epoch`.
extension ShardReplica {
  // MARK: Before

  var isPausingUnstored: Bool { epoch.drain != nil || hasUnappliedSplit || !epoch.unready.isEmpty }

  /// Returns true when no unstored message is on its way, and the split can be appended. Call it in each tick.
  func drainUnstored(into output: inout ReplicaOutput) -> Bool {
    guard epoch.unready.isEmpty else { return false }
    if epoch.drain == nil { for edge in epoch.unstoredSenders { send(.holdUnstored, to: edge, into: &output) } }
    let since = epoch.drain?.since ?? clock
    epoch.drain = (since, clock)
    return epoch.unstoredSenders.isEmpty || clock - since >= Epoch.answerTimeout
  }

  // MARK: During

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
      if case .epoch(.ready) = request.operation { send(.resume(request.epoch), to: request.edge, into: &output) }
      return inform(request.edge, into: &output)
    }
    if case .publish = request.operation { admission.order.add(request.edge) }
    let refusal = failure.map(ShardError.journalFailed) ?? (group.role == .leader ? .electing : readRefusal)
    output.replies.append(AddressedReply(edge: request.edge, reply: request.refused(refusal, by: settings.shard)))
  }

  // MARK: After

  /// Ends all that edges have begun for other topics than the state has now. No further entry is applied before.
  func endEpochIfSplit(into output: inout ReplicaOutput) {
    let next = Epoch(of: settings.shard, in: newestMap, applied: committed)
    guard next != epoch.current else { return }
    epoch = EpochState(current: next, held: epoch.held, readyBy: clock + Epoch.readyTimeout)
    feeds.pushProgress(settings.shard, upTo: committed, into: &output)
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
    epoch.unready = feeds.removeAll()
    for edge in epoch.unready + attached { inform(edge, into: &output) }
    guard wasServing else { return }
    // What the features announce to this node from now on must wait until its edge has the map.
    output.notices.append(.epoch(settings.shard, .ended(before: next, newestMap)))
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

  func handle(_ signal: Epoch.Signal, from edge: EdgeReactorID, into output: inout ReplicaOutput) {
    switch signal {
    case .unstoredHeld: epoch.unstoredSenders.removeAll { $0 == edge }
    // This replica has not even received the split. The router does not wait long.
    case .awaitsEnd: break
    case .ready:
      epoch.unready.removeAll { $0 == edge }
      epoch.ready.append(edge)
      resumeIfReady(into: &output)
    }
  }

  func tickEpoch(into output: inout ReplicaOutput) {
    if !epoch.informed.isEmpty { epoch.informed = [] }
    if let drain = epoch.drain, clock - drain.wantedAt >= EpochState.drainLapse { epoch.drain = nil }
    if clock >= epoch.readyBy { epoch.unready = [] }
    resumeIfReady(into: &output)
  }

  private func resumeIfReady(into output: inout ReplicaOutput) {
    guard epoch.unready.isEmpty else { return }
    for edge in exchange(&epoch.ready, with: []) { send(.resume(epoch.current), to: edge, into: &output) }
  }

  /// A snapshot can contain a split that the node has not heard of.
  private var newestMap: ShardMap {
    if let own = state.half?.map, own.count > store.map.count { own } else { store.map }
  }

  private func inform(_ edge: EdgeReactorID, into output: inout ReplicaOutput) {
    if epoch.informed.insert(edge).inserted { send(.ended(before: epoch.current, newestMap), to: edge, into: &output) }
  }

  private func send(_ notice: Epoch.Notice, to edge: EdgeReactorID, into output: inout ReplicaOutput) {
    output.replies.append(AddressedReply(edge: edge, reply: .epoch(settings.shard, notice)))
  }
}
