internal import Core
internal import FeatureKit
internal import Raft
internal import Shard
internal import ShardAPI

/// The features of one replica, and what they have asked for. `ShardReplica.processEvents` carries that out, so a
/// feature is never called from within its own request for a read.
struct FeatureSet {
  let all: [(tag: FeatureTag, requirement: ShardRequirement, feature: any ShardFeature)]
  /// The features that remember edges.
  let graces: [(tag: FeatureTag, grace: TimeSpan)]
  /// The features that receive `turnEnded`.
  var turnObservers: [FeatureTag] = []
  /// For each feature, whether it receives the next tick.
  var needsTick: [Bool]
  /// Without an edge, a reply is for any edge of this node.
  var replies: [(edge: EdgeReactorID?, reply: ShardReply)] = []
  var reads = Queue<LogScan>()
  /// The records that are appended at the end of maintenance.
  var changes: PublishBatch?
  /// The shard's time at the last event that had one.
  var time: WallTime

  init(_ settings: ReplicaSettings, time: WallTime) {
    all = settings.features.map { ($0.tag, $0.requirement, $0.init()) }
    graces = settings.features.compactMap { feature in feature.grace.map { (feature.tag, $0) } }
    needsTick = all.map { _ in true }
    self.time = time
    precondition(
      Set(all.map(\.tag) + [.keys, .attachment, SettingsRequest.feature, ProofRequest.feature]).count == all.count + 4,
      "two features have the same tag")
  }

  mutating func wakeAll() { for index in needsTick.indices { needsTick[index] = true } }

  subscript(tag: FeatureTag) -> (any ShardFeature)? { all.first { $0.tag == tag }?.feature }
}

/// What features can do with a replica. The replica stores their closures, which contain this value, so it must not
/// keep the replica alive.
struct ReplicaFeatureHost: FeatureHost {
  unowned let replica: ShardReplica

  var shard: ShardID { replica.settings.shard }
  var moment: (now: Instant, time: WallTime, term: UInt64) {
    (replica.clock, replica.features.time, replica.group.term)
  }
  var listeningTime: Instant { replica.listeningClock.time(at: replica.clock) }
  var log: (trimmed: Offset, expired: Offset, committed: Offset) {
    let store = replica.store
    return (
      max(store.beforeFirst, Offset(store.state.oldestNeeded.value - 1)), store.state.expiry.expiredUpTo,
      store.committed
    )
  }
  var memory: ShardMemory { replica.memory }
  var mayPropose: Bool { replica.appendRefusal == nil && !replica.commandBatch.isFull }

  var tables: FeatureTables {
    get { replica.state.tables }
    nonmutating _modify { yield &replica.state.tables }
  }

  func topic(_ topic: Topic) -> (head: TopicHead, start: Offset) {
    topic.bytes.withUnsafeBytes { replica.state.topic($0) }
  }

  var topicCount: Int { replica.state.topics.count }

  func index(ofTopic name: Bytes) -> Int? { name.withUnsafeBytes { replica.state.topics.index(of: $0) } }

  func visitTopics(at indices: Range<Int>, _ visit: (UnsafeRawBufferPointer, TopicSummary) -> Void) {
    let topics = replica.state.topics
    let time = replica.features.time
    for index in indices { topics.withTopic(at: index) { visit($0, topics.summary(at: index, time)) } }
  }

  func newestOffsets(matching filters: [Filter], after offset: Offset, atMost most: Int) -> [Offset]? {
    replica.state.topics.newest(matching: filters, after: offset, atMost: most)
  }

  func isDeleted(_ record: RecordView) -> Bool { replica.store.state.isDeleted(record) }

  func feature<Feature: ShardFeature>(_ type: Feature.Type) -> Feature? { replica.features[type.tag] as? Feature }

  func refusal(unless requirement: ShardRequirement) -> ShardError? {
    switch requirement {
    case .leading: replica.isServing ? nil : replica.consensusRefusal() ?? .electing
    case .upToDate: replica.knowsNewestOffset ? nil : replica.consensusRefusal() ?? .electing
    case .appending: replica.appendRefusal
    }
  }

  func observeTurns(_ isOn: Bool, for feature: FeatureTag) {
    guard isOn != replica.features.turnObservers.contains(feature) else { return }
    if isOn {
      replica.features.turnObservers.append(feature)
    } else {
      replica.features.turnObservers.removeAll { $0 == feature }
    }
  }

  func runJob(_ step: @escaping (_ rows: Int) -> Bool) {
    replica.reader.runJob { [self] rows in
      replica.features.wakeAll()
      return step(rows)
    }
  }

  func send(_ reply: ShardReply, to edge: EdgeReactorID?) { replica.features.replies.append((edge, reply)) }

  func propose(
    _ command: FeatureMessage, of feature: FeatureTag, for purpose: Proposal.Purpose, paidBy payer: Payer,
    then: @escaping CommandCompletion
  ) -> Proposal? {
    replica.addCommand(.feature(feature, command, isForServer: payer.isServer), for: purpose, then: then)
  }

  func amend(
    _ proposal: Proposal, to command: FeatureMessage, of feature: FeatureTag, then: @escaping CommandCompletion
  ) -> Bool {
    replica.commandBatch.amend(proposal, to: .feature(feature, command), then: then)
  }

  func append(change: Bytes, to topic: Bytes) {
    let batch = replica.features.changes ?? PublishBatch()
    let before = batch.records.count
    var draft = RecordDraft()
    draft.flags = .noMessage
    draft.encode(topic: topic.text, properties: change.withUnsafeBytes { Array($0) }, payload: [], into: &batch.records)
    batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count - before, wantsAnswer: false))
    replica.features.changes = batch
  }

  func afterProposals(then: @escaping (ShardError?) -> Void) {
    if replica.commandBatch.isEmpty {
      replica.afterPendingAppends(then)
    } else {
      replica.commandBatch.barriers.append(then)
    }
  }

  func read(
    _ filters: [Filter], after offset: Offset, maximumBytes: Int, then: @escaping (Result<LogPage, ShardError>) -> Void
  ) {
    let request = ReadRequest(filters: filters, start: .after(offset), maximumBytes: maximumBytes)
    var scan = LogScan(
      request, for: Requester(edge: EdgeReactorID(0), ticket: .none), position: offset, committed: replica.committed)
    scan.completion = then
    replica.features.reads.append(scan)
  }

  // MARK: From the replica to the features

  func handle(_ request: FeatureRequest, from requester: Requester) {
    if let stamp = request.stamp, !admit(request, stamp, from: requester.edge) { return }
    var requester = requester
    requester.identity = request.stamp?.edge
    var problem = ShardError.invalid("this broker does not have feature \(request.feature.value)")
    if let index = replica.features.all.firstIndex(where: { $0.tag == request.feature }) {
      let (_, requirement, feature) = replica.features.all[index]
      replica.features.needsTick[index] = true
      if let refusal = refusal(unless: requirement) {
        problem = refusal
      } else {
        do throws(CodingError) { return try feature.receive(request.message, from: requester, on: self) } catch {
          problem = .invalid("\(error)")
        }
      }
    }
    send(
      ShardRequest(edge: requester.edge, ticket: requester.ticket, .feature(request)).refused(problem, by: shard),
      to: requester.edge)
  }

  /// Lists what clients have created from the state, or removes it through the log.
  func handle(_ operation: OwnedOperation, from requester: Requester) {
    func reply(_ result: Result<OwnedPage, ShardError>) {
      send(.owned(OwnedReply(shard: shard, ticket: requester.ticket, result: result)), to: requester.edge)
    }
    if let refusal = refusal(unless: .upToDate) { return reply(.failure(refusal)) }
    switch operation {
    case .list(let selection, let after, let limit):
      reply(.success(replica.state.list(selection, after: after, limit: limit)))
    case .remove(let selection):
      replica.addCommand(.removeOwned(selection), for: .removal) { outcome in
        let result = outcome.map { $0 as! OwnedRemoval }
        reply(result.map { OwnedPage(removed: $0.count) })
        if case .success(let removed) = result, let removal = removed.ofFeature {
          replica.features[selection.kind]?.receive(removal: removal, on: self)
        }
      }
    }
  }

  func announce(_ event: ShardEvent) {
    if case .maintenance = event {} else { replica.features.wakeAll() }
    for entry in replica.features.all { entry.feature.receive(event, on: self) }
  }

  func tick() {
    let replica = replica
    for index in replica.features.all.indices where replica.features.needsTick[index] {
      let feature = replica.features.all[index].feature
      let needsTick = feature.tick(on: self)
      replica.features.needsTick[index] = needsTick
    }
  }

  func endTurn() { for tag in replica.features.turnObservers { replica.features[tag]?.receive(.turnEnded, on: self) } }

  var gauges: [FeatureGauge: Int] {
    replica.features.all.reduce(into: [:]) { $0.merge($1.feature.measure(on: self), uniquingKeysWith: +) }
  }
}
