internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// The side of a replica that edges see. It passes each request to the part that handles it. It also starts and stops
/// all parts together: after an election, at a split, for a repair and after a failure.
final class ShardService {
  /// Processes all events that a request has caused, so that the next request sees their effects.
  typealias EventProcessor = (inout ReplicaOutput) -> Void

  private let store: ReplicaStore
  private let role: ReplicaRole
  let writer: LogWriter
  let reader: ReplicaReader
  let feeds: FeedService
  let features: FeatureSet
  let proof: CommitProof
  let retention: RetentionController
  let cluster: SettingsController
  let upkeep: LeaderUpkeep
  private(set) var epochs: EpochGate

  init(_ role: ReplicaRole, _ maintenance: ReplicaMaintenance) {
    self.role = role
    store = role.store
    writer = LogWriter(role, maintenance)
    reader = ReplicaReader(role.settings, store)
    feeds = FeedService(role, reader)
    features = FeatureSet(role, writer, reader)
    proof = CommitProof(role, features)
    retention = RetentionController(role, writer, reader, features, maintenance)
    cluster = SettingsController(role, writer, features, retention)
    upkeep = LeaderUpkeep(role, writer, features, maintenance, retention, cluster)
    epochs = EpochGate(store)
  }

  // MARK: Requests

  func receive(_ request: ShardRequest, into output: inout ReplicaOutput, then processEvents: EventProcessor) {
    guard role.isServing, epochs.admits(request.epoch), !epochs.isHolding else {
      return receiveAroundSplit(request, into: &output, then: processEvents)
    }
    execute(request, into: &output, then: processEvents)
  }

  private func execute(_ request: ShardRequest, into output: inout ReplicaOutput, then processEvents: EventProcessor) {
    assert(request.epoch == epochs.current, "a request of another epoch can name topics of another shard")
    let requester = Requester(edge: request.edge, ticket: request.ticket, account: request.account)
    switch request.operation {
    case .publish(let batch):
      writer.publish(batch, from: request.edge, attempt: request.attempt, into: &output)
    case .unstored(let records): return feeds.push(unstored: records, from: request.edge, into: &output)
    case .read, .history: reader.receive(request, role.readContext, into: &output)
    case .withdrawal: reader.withdraw(requester, into: &output)
    case .interest(let change): feeds.changeInterest(change, for: requester, into: &output)
    case .feature(let feature) where feature.feature == SettingsRequest.feature:
      cluster.handle(feature, from: requester, into: &output)
    case .feature(let feature) where feature.feature == ProofRequest.feature: proof.handleRequest(from: requester)
    case .feature(let feature) where feature.feature == ErasureRequest.feature:
      ErasureService(host: features.host, writer: writer, requester: requester).handle(feature)
    case .feature(let feature): features.host.handle(feature, from: requester)
    // The router has heard of a split that this replica has not received. Without an answer, it soon adopts the map.
    case .awaitsEndOfEpoch: break
    case .owned(let operation): features.host.handle(operation, from: requester)
    }
    if writer.isBatchFull { writer.appendCommands(into: &output) }
    processEvents(&output)
  }

  /// Handles any request, also at a replica that does not serve.
  @inline(never) private func receiveAroundSplit(
    _ request: ShardRequest, into output: inout ReplicaOutput, then processEvents: EventProcessor
  ) {
    endEpochIfSplit(into: &output)
    if case .unstored = request.operation, request.epoch == epochs.current {
      return execute(request, into: &output, then: processEvents)
    }
    epochs.hold(request)
    releaseHeldRequests(into: &output, then: processEvents)
  }

  private func releaseHeldRequests(into output: inout ReplicaOutput, then processEvents: EventProcessor) {
    for request in epochs.release(isLeader: role.group.role == .leader, at: role.now) {
      if epochs.admits(request.epoch) {
        execute(request, into: &output, then: processEvents)
      } else {
        refuse(request, into: &output)
      }
    }
  }

  private func refuse(_ request: ShardRequest, into output: inout ReplicaOutput) {
    if case .unstored(let records) = request.operation { feeds.discard(unstored: records) }
    guard request.epoch >= epochs.current else { return epochs.inform(request.edge, into: &output) }
    let refusal =
      role.failure.map(ShardError.journalFailed) ?? (role.group.role == .leader ? .electing : role.readRefusal)
    output.replies.append(AddressedReply(edge: request.edge, reply: request.refused(refusal, by: store.shard)))
  }

  func endTurn(into output: inout ReplicaOutput, then processEvents: EventProcessor) {
    if epochs.isHolding { releaseHeldRequests(into: &output, then: processEvents) }
    reader.endWithdrawnReads(into: &output)
    writer.appendCommands(into: &output)
    processEvents(&output)
  }

  func tick(into output: inout ReplicaOutput) {
    feeds.tick(into: &output)
    reader.tick(at: role.now)
    epochs.tick()
    if role.isServing {
      features.tick()
      writer.appendCommands(into: &output)
    }
    upkeep.tickLeases(into: &output)
  }

  func removeEdge(_ edge: EdgeLoopID) {
    feeds.removeFeed(of: edge)
    writer.removeEdge(edge)
    epochs.removeEdge(edge)
    upkeep.edgeLost()
    features.host.linkClosed(edge)
  }

  // MARK: Beginning and end

  func beginServing(into output: inout ReplicaOutput) {
    precondition(role.isParticipating, "a replica that cannot trust its log must not serve")
    assert(!role.isServing, "beginning again would forget the keys and heads of uncommitted messages")
    endEpochIfSplit(into: &output)
    role.isServing = true
    writer.beginLeading()
    upkeep.restartLeases()
    proof.beginLeading()
    // A single replica has no elections, so its feeds are always open, except in a new child: the edges open those
    // only now, and after a slow birth the parent's waiting time is over.
    let isNewborn = epochs.current != .first && store.committed <= store.map.inherited(by: store.shard).next
    if !role.isOnlyReplica || isNewborn { feeds.awaitEdges() }
    features.host.awaitEdges()
    if role.appendRefusal == nil { retention.proposeDueCommand() }
    output.facts.append(.becameLeader(term: role.group.term))
  }

  /// Ends the service. Publishers whose messages are in the log keep waiting until the outcome is known.
  func stopServing(into output: inout ReplicaOutput) {
    guard role.isServing else { return }
    role.isServing = false
    features.host.announce(.steppedDown(role.readRefusal))
    features.host.detachAll(role.readRefusal)
    writer.stopLeading(role.readRefusal)
    // The refusals are sent first. Once its feed has ended, a router ignores the refusals of this broker.
    features.sendReplies(into: &output)
    feeds.endAll(into: &output)
    output.facts.append(.steppedDown(term: role.group.term))
  }

  /// Ends all feeds, reads and attachments if the state has passed a split. Call it before the next entry is applied:
  /// a feed that went on would report progress beyond the split, and its edge would skip the messages of the child.
  func endEpochIfSplit(into output: inout ReplicaOutput) {
    guard epochs.advance() else { return }
    feeds.pushProgress(into: &output)
    let attached = features.attachments.edges.compactMap(\.address)
    let wasServing = exchange(&role.isServing, with: false)
    if wasServing {
      features.stopForSplit()
      writer.refuseCommands(.split)
    }
    refuseReads(into: &output)
    features.sendReplies(into: &output)
    for edge in feeds.removeAll() + attached { epochs.inform(edge, into: &output) }
    guard wasServing else { return }
    // The restarted features send notices to this node's edge, which must have the new map before it handles them.
    output.notices.append(epochs.notice)
    beginServing(into: &output)
  }

  /// Makes the edges repeat their reads. One that continued after a split would lack the topics of the child.
  private func refuseReads(into output: inout ReplicaOutput) {
    var context = role.readContext
    context.canRead = false
    context.refusal = .electing
    reader.refuseAll(context, into: &output)
    features.beginReads(context, into: &output)
  }

  // MARK: Repair and failure

  /// Handles damage to the log, or to the stored term and vote.
  func handleDamage(_ reason: String, into output: inout ReplicaOutput) {
    // A single replica has no source for a repair. Its intact data can still be read.
    if !role.isOnlyReplica { beginRepair(.damaged(reason), into: &output) }
  }

  /// Ends this replica's participation in the shard.
  func beginRepair(_ cause: RepairCause, isStored: Bool = false, into output: inout ReplicaOutput) {
    guard role.failure == nil, role.repair.isNew(cause) else { return }
    stopServing(into: &output)
    feeds.endAll(into: &output)
    role.repair.begin(cause, isStored: isStored, into: &output)
    writer.answers.refuseUncommitted(.unknownOutcome, into: &output)
  }

  /// Stops the shard after a failure. Waiting requests are refused, because their data will never be known to be
  /// durable.
  func fail(_ reason: String, into output: inout ReplicaOutput) {
    guard role.failure == nil else { return }
    role.failure = reason
    stopServing(into: &output)
    feeds.endAll(into: &output)
    role.consensus.removeAll()
    output.facts.append(.journalFailed(reason))
    // The other replicas may have what was appended.
    writer.answers.refuseUncommitted(role.isOnlyReplica ? .journalFailed(reason) : .unknownOutcome, into: &output)
    writer.stopLeading(.journalFailed(reason))
  }

  /// Answers everything that still waits for this failed replica.
  func retire(into output: inout ReplicaOutput) {
    proof.answerRequests()
    refuseReads(into: &output)
    features.sendReplies(into: &output)
    feeds.endAll(into: &output)
  }
}
