internal import Core
internal import FeatureKit
internal import Raft
internal import Shard
internal import ShardAPI

/// The features of one replica, and their pending requests. `Replicator.processEvents` carries out the requests later,
/// so a feature is never called back from within its own request for a read.
final class FeatureSet {
  fileprivate let role: ReplicaRole
  fileprivate let writer: LogWriter
  fileprivate let reader: ReplicaReader
  fileprivate let all: [(tag: FeatureTag, requirement: ShardRequirement, feature: any ShardFeature)]
  /// The grace periods of the features that remember edges.
  let graces: [(feature: FeatureTag, grace: GracePeriod)]
  /// The features that need more than the baseline.
  private let later: [(tag: FeatureTag, level: FormatLevel)]
  /// The cluster and the data directory have at least this level. Asking the directory takes a lock.
  private var usableLevel = FormatLevel.baseline
  /// The features that receive `turnEnded` and the committed entries.
  fileprivate var turnObservers: [FeatureTag] = []
  /// For each feature, whether it receives the next tick.
  fileprivate var needsTick: [Bool]
  /// Without an edge, a reply is for any edge of this node.
  fileprivate var replies: [(edge: EdgeLoopID?, reply: ShardReply)] = []
  private var reads = Queue<LogScan>()
  /// The records that are appended at the end of maintenance.
  fileprivate var changes: PublishBatch?
  fileprivate var listeningTime = RunningInstant.zero
  var attachments = Attachments()

  init(_ role: ReplicaRole, _ writer: LogWriter, _ reader: ReplicaReader) {
    self.role = role
    self.writer = writer
    self.reader = reader
    all = role.settings.features.map { ($0.tag, $0.requirement, $0.init()) }
    graces = role.settings.features.flatMap { feature in feature.graces.map { (feature.tag, $0) } }
    later = role.settings.features.filter { $0.level > .baseline }.map { ($0.tag, $0.level) }
    needsTick = all.map { _ in true }
    let reserved: [FeatureTag] = [
      .keys, .attachment, SettingsRequest.feature, ProofRequest.feature, ErasureRequest.feature,
    ]
    let tags = all.map(\.tag) + reserved + role.settings.features.flatMap { $0.shorterGraces.map(\.tag) }
    precondition(Set(tags).count == tags.count, "two features or grace periods have the same tag")
  }

  var host: ReplicaFeatureHost { ReplicaFeatureHost(features: self) }
  var observesTurns: Bool { !turnObservers.isEmpty }

  /// Why the feature cannot be used yet.
  fileprivate func levelRefusal(of tag: FeatureTag) -> ShardError? {
    later.first { $0.tag == tag }.flatMap { refusal(below: $0.level) }
  }

  fileprivate func refusal(below level: FormatLevel) -> ShardError? {
    guard level > usableLevel else { return nil }
    guard level <= role.store.cluster.level else { return .invalid("this feature needs \(level.requirement)") }
    // The previous release would still accept this data directory. Saving the level takes only a moment, and the router
    // retries.
    guard level <= role.settings.savedLevel() else { return .electing }
    usableLevel = level
    return nil
  }

  func listen(for elapsed: TimeSpan) { if role.isReachable { listeningTime = listeningTime + elapsed } }

  func tick() {
    host.tickAttachments()
    for index in all.indices where needsTick[index] {
      let needsNext = all[index].feature.tick(on: host)
      needsTick[index] = needsNext
    }
  }

  /// The edges get no `detached`, because the end of the epoch makes them attach again.
  func stopForSplit() {
    host.announce(.steppedDown(.split))
    attachments = Attachments()
    changes = nil
  }

  func removeChanges() -> PublishBatch? { changes.take() }

  /// Reads the log at the end of the current event.
  func read(_ scan: LogScan) { reads.append(scan) }

  func beginReads(_ context: @autoclosure () -> ReadContext, into output: inout ReplicaOutput) {
    while !reads.isEmpty { reader.read(reads.removeFirst(), context(), into: &output) }
  }

  func sendReplies(into output: inout ReplicaOutput) {
    guard !replies.isEmpty else { return }
    for (edge, reply) in replies {
      if let edge {
        output.replies.append(AddressedReply(edge: edge, reply: reply))
      } else {
        output.notices.append(reply)
      }
    }
    replies.clear()
  }

  func wakeAll() { for index in needsTick.indices { needsTick[index] = true } }

  subscript(tag: FeatureTag) -> (any ShardFeature)? { all.first { $0.tag == tag }?.feature }
}

/// What features can do with a replica. The replica stores their closures, which contain this value, so it must not
/// keep the replica alive.
struct ReplicaFeatureHost: FeatureHost {
  unowned let features: FeatureSet

  var role: ReplicaRole { features.role }
  private var store: ReplicaStore { features.role.store }
  private var writer: LogWriter { features.writer }

  func distance(from start: Offset, to end: Offset) -> LogDistance {
    LogDistance(from: start, to: end, in: store.cluster)
  }

  var shard: ShardID { store.shard }
  var moment: (now: Instant, time: WallTime, term: UInt64) {
    (role.now, role.time, role.group.term)
  }
  var listeningTime: RunningInstant { features.listeningTime }
  var log: (trimmed: Offset, expired: Offset, committed: Offset) {
    let store = store
    return (
      max(store.beforeFirst, Offset(store.state.oldestNeeded.value - 1)), store.state.expiry.expiredUpTo,
      store.committed
    )
  }
  var committed: Offset { store.committed }
  var memory: ShardMemory { writer.memory }
  var mayPropose: Bool { role.appendRefusal == nil && !writer.isBatchFull }

  var tables: FeatureTables {
    get { store.state.tables }
    nonmutating _modify { yield &store.state.tables }
  }

  func topic(_ topic: Topic) -> (head: TopicHead, start: Offset) {
    topic.bytes.withUnsafeBytes { store.state.topic($0) }
  }

  var topicCount: Int { store.state.topics.count }

  func index(ofTopic name: Bytes) -> Int? { name.withUnsafeBytes { store.state.topics.index(of: $0) } }

  func visitTopics(at indices: Range<Int>, _ visit: (UnsafeRawBufferPointer, TopicSummary) -> Void) {
    let topics = store.state.topics
    let time = role.time
    for index in indices { topics.withTopic(at: index) { visit($0, topics.summary(at: index, time)) } }
  }

  func newestOffsets(matching filters: [Filter], after offset: Offset, atMost most: Int) -> [Offset]? {
    store.state.topics.newest(matching: filters, after: offset, atMost: most)
  }

  func isDeleted(_ record: RecordView) -> Bool { store.state.isDeleted(record) }

  func feature<Feature: ShardFeature>(_ type: Feature.Type) -> Feature? { features[type.tag] as? Feature }

  func refusal(unless requirement: ShardRequirement) -> ShardError? {
    switch requirement {
    case .leading: role.isServing ? nil : role.consensusRefusal() ?? .electing
    case .upToDate: role.knowsNewestOffset ? nil : role.consensusRefusal() ?? .electing
    case .appending: role.appendRefusal
    }
  }

  func observeTurns(_ isOn: Bool, for feature: FeatureTag) {
    guard isOn != features.turnObservers.contains(feature) else { return }
    if isOn {
      features.turnObservers.append(feature)
    } else {
      features.turnObservers.removeAll { $0 == feature }
    }
  }

  func runJob(_ step: @escaping (_ rows: Int) -> Bool) {
    features.reader.runJob { [self] rows in
      features.wakeAll()
      return step(rows)
    }
  }

  func send(_ reply: ShardReply, to edge: EdgeLoopID?) { features.replies.append((edge, reply)) }

  func refusal(below level: FormatLevel) -> ShardError? { features.refusal(below: level) }

  func propose(
    _ command: FeatureMessage, of feature: FeatureTag, for purpose: Proposal.Purpose, paidBy account: AccountID,
    then: @escaping CommandCompletion
  ) -> Proposal? {
    if let refusal = features.levelRefusal(of: feature) {
      then(.failure(refusal))
      return nil
    }
    return writer.addCommand(
      .feature(feature, command, isForServer: account.isServer, anonymousAccount: account.stored),
      for: purpose, then: then)
  }

  func amend(
    _ proposal: Proposal, to command: FeatureMessage, of feature: FeatureTag, then: @escaping CommandCompletion
  ) -> Bool {
    writer.amend(proposal, to: .feature(feature, command), then: then)
  }

  func append(change: Bytes, to topic: Bytes) {
    let batch = features.changes ?? PublishBatch()
    let before = batch.records.count
    var draft = RecordDraft()
    draft.flags = .noMessage
    draft.encode(topic: topic.text, properties: change.withUnsafeBytes { Array($0) }, payload: [], into: &batch.records)
    batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count - before, wantsAnswer: false))
    features.changes = batch
  }

  func afterProposals(then: @escaping (ShardError?) -> Void) { writer.afterProposals(then) }

  func read(
    _ filters: [Filter], after offset: Offset, known: Offset, maximumBytes: Int,
    then: @escaping (Result<LogPage, ShardError>) -> Void
  ) {
    let request = ReadRequest(
      filters: filters, start: .after(offset), maximumBytes: maximumBytes, known: known)
    var scan = LogScan(
      request, for: Requester(edge: EdgeLoopID(0), ticket: .none), position: offset, committed: store.committed)
    scan.completion = then
    features.read(scan)
  }

  // MARK: From the replica to the features

  func handle(_ request: FeatureRequest, from requester: Requester) {
    if let stamp = request.stamp, !admit(request, stamp, from: requester.edge) { return }
    var requester = requester
    requester.identity = request.stamp?.edge
    var problem = ShardError.invalid(
      "a broker does not have this feature: run the newer release on all nodes, and then 'tidings upgrade finish'")
    if let index = features.all.firstIndex(where: { $0.tag == request.feature }) {
      let (_, requirement, feature) = features.all[index]
      features.needsTick[index] = true
      if let refusal = refusal(unless: requirement) ?? features.levelRefusal(of: request.feature) {
        problem = refusal
      } else {
        do throws(CodingError) { return try feature.receive(request.message, from: requester, on: self) } catch {
          switch error {
          // A newer edge has sent an operation that the feature has gained.
          case .unknownKind: break
          default: problem = .invalid("\(error)")
          }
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
      reply(.success(store.state.list(selection, after: after, limit: limit)))
    case .remove(let selection):
      if let refusal = features.levelRefusal(of: selection.kind) { return reply(.failure(refusal)) }
      writer.addCommand(.removeOwned(selection), for: .removal) { outcome in
        let result = outcome.map { $0 as! OwnedRemoval }
        reply(result.map { OwnedPage(removed: $0.count) })
        if case .success(let removed) = result, let removal = removed.ofFeature {
          features[selection.kind]?.receive(removal: removal, on: self)
        }
      }
    }
  }

  func announce(_ event: ShardEvent) {
    if case .maintenance = event {} else { features.wakeAll() }
    for entry in features.all { entry.feature.receive(event, on: self) }
  }

  func announce(committed entries: Bytes) {
    for tag in features.turnObservers { features[tag]?.receive(committed: entries, on: self) }
  }

  func endTurn() { for tag in features.turnObservers { features[tag]?.receive(.turnEnded, on: self) } }

  var gauges: [FeatureGauge: Int] {
    features.all.reduce(into: [:]) { $0.merge($1.feature.measure(on: self), uniquingKeysWith: +) }
  }
}
