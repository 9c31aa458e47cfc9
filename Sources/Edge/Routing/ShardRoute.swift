internal import Core
internal import ShardAPI

/// The unanswered requests of one edge to one shard, and what is known about the shard's leader.
struct ShardRoute {
  enum ReadState {
    case sent
    /// Some are outside of the `ReadWindow`.
    case waiting
    /// The link had no room for a page. The window is narrow until no read waits.
    case paced
  }

  /// After a split, the feed of the earlier epoch can still push until the new one is confirmed.
  enum FeedState: Equatable {
    case current
    case ended
    case opening(Ticket)
  }

  /// Whether `leader` has left requests unanswered, and has sent nothing else for this shard.
  enum Silence {
    case none
    case since(Instant)
    /// The router has also asked whether it still leads. A broker answers that at once, even if its disk is slow.
    case asked(at: Instant)
  }

  let shard: ShardID
  var epoch: Epoch
  /// Since when the router knows a split of the shard that the edge has not adopted. Nothing is sent meanwhile.
  var outdatedSince: Instant?
  /// The shard comes from a split, and no leader has answered yet.
  var isNewborn = false
  var leader: NodeID? { didSet { if leader != oldValue { silence = .none } } }
  /// Until this time, the router waits for a connection to the known leader.
  var leaderReachableBy = Instant.zero
  var nextAttemptAt = Instant.zero
  var silence = Silence.none
  /// A batch was returned, and no result has come since. The way may still be blocked, so only the oldest batch tries it.
  var isTestingWay = false
  /// When the shard last sent results of publishes. While it does, the later batches are only waiting behind those.
  var lastResultAt = Instant.zero
  /// The brokers that have refused requests since the last success.
  var refusedBy: [NodeID] = []
  /// The broker at which the feed is open. Feed replies and pushes of other brokers are ignored.
  var feedBroker: NodeID?
  var feed = FeedState.current
  var attachment: RouteAttachment?
  /// The first and the last attempt that has found no leader, since a leader has answered.
  private var leaderless: (since: Instant, until: Instant)?
  /// Changes of filters that have not been sent.
  var changes: [ShardRequest] = []
  var publishes = PublishQueue()
  var requests = RequestQueue()
  var reads = ReadState.sent
  /// When the shard last returned a page to a reader. While it does, the other readers wait for their turn.
  var lastPageAt = Instant.zero
  var unstored = UnstoredRoute()
  var isScheduled = false
  /// When a publish was last refused after the whole `requestTimeout`.
  private var timedOutAt: Instant?

  init(shard: ShardID, in map: ShardMap) {
    self.shard = shard
    epoch = Epoch(of: shard, in: map)
  }

  var isBusy: Bool {
    !publishes.isEmpty || !requests.isEmpty || !changes.isEmpty || unstored.isWaiting || attachment?.hasSignal == true
  }
  var hasUnsent: Bool {
    !changes.isEmpty || publishes.hasBatch(sentTo: nil)
      || requests.hasRequest(sentTo: nil) || unstored.isWaiting || attachment?.hasSignal == true
  }

  /// Whether replies or pushes of this broker can be on their way.
  func awaits(_ broker: NodeID) -> Bool {
    feedBroker == broker || attachment?.broker == broker || publishes.hasBatch(sentTo: broker)
      || requests.hasRequest(sentTo: broker)
  }

  mutating func markLeaderless(at now: Instant) { leaderless = (leaderless?.since ?? now, now) }

  mutating func clearLeaderless() {
    leaderless = nil
    refusedBy.clear()
  }

  /// Whether attempts have found no leader for longer than an election takes. The time since the last one does not
  /// count: the next broker may be the leader, with a slow disk. A new shard gets more time, because its replicas must
  /// be created first.
  func isLeaderless(_ settings: RouterSettings) -> Bool {
    leaderless.map { $0.until - $0.since >= (isNewborn ? settings.requestTimeout : settings.electionTimeout) } ?? false
  }

  /// A timeout empties the queue, but the shard still counts as stalled. The error tells the client to look at the
  /// status, which must show the stall.
  func isStalled(for span: TimeSpan, at now: Instant) -> Bool {
    if let timedOutAt, now - timedOutAt < .seconds(1) { return true }
    return !publishes.isEmpty && now - publishes[0].requestedAt >= span
  }

  /// Marks everything that was sent to this broker to be sent again.
  mutating func requeueAll(from broker: NodeID) {
    _ = requeuePublishes(from: broker)
    requests.requeue { $0.sentTo == broker }
  }

  /// Marks the batches that were sent to this broker to be sent again. Returns their number.
  mutating func requeuePublishes(from broker: NodeID) -> Int {
    var count = 0
    for index in publishes.indices where publishes[index].sentTo == broker {
      publishes[index].requeue()
      count += 1
    }
    return count
  }

  /// Marks a returned batch to be sent again, with the earlier ones that the shard lacks. Returns their number, which
  /// is 0 if the batch has been sent again since.
  mutating func requeue(_ returned: ReturnedBatch, from broker: NodeID) -> Int {
    guard let last = publishes.indices.first(where: { publishes[$0].isSent(as: returned.attempt, to: broker) }) else {
      return 0
    }
    publishes[last].takeBack(for: .overloaded)
    isTestingWay = true
    var count = 1
    for index in 0..<last where publishes[index].sentTo == broker {
      guard publishes[index].attempt > returned.missingAfter, publishes[index].attempt < returned.attempt else {
        continue
      }
      publishes[index].requeue()
      count += 1
    }
    return count
  }

  mutating func requeueAll(except leader: NodeID) -> Int {
    var count = 0
    for index in publishes.indices {
      guard let other = publishes[index].sentTo, other != leader else { continue }
      publishes[index].requeue()
      count += 1
    }
    requests.requeue { $0.sentTo != leader }
    return count
  }

  /// Refuses requests that were not answered in time. With `resends`, requests that one broker did not answer in time
  /// are marked to be sent again.
  mutating func refuseExpired(at now: Instant, resends: Bool, _ settings: RouterSettings) -> [ShardReply] {
    var refused: [ShardReply] = []
    unstored.refuseExpired(shard, at: now, settings, into: &refused)
    let timeout = isLeaderless(settings) ? settings.probeTimeout : settings.requestTimeout
    if resends, !publishes.isEmpty, let broker = publishes[0].sentTo,
      now - max(publishes[0].sentAt, lastResultAt) >= settings.brokerTimeout
    {
      _ = requeuePublishes(from: broker)
    }
    for index in publishes.indices {
      if now - publishes[index].requestedAt >= timeout {
        if now - publishes[index].requestedAt >= settings.requestTimeout { timedOutAt = now }
        refused.append(.published(shard, publishes[index].refuseAll()))
      }
    }
    publishes.dropAnswered()
    let hasLeader = leaderless == nil
    requests.removeAll { [lastPageAt] pending in
      guard !pending.isWithdrawn else { return now - pending.sentAt >= settings.requestTimeout }
      let failsSince = now - pending.failedAt < settings.brokerTimeout ? pending.failsSince : nil
      let since = pending.kind.isOfReader ? max(pending.requestedAt, failsSince ?? lastPageAt) : pending.requestedAt
      guard now - since >= timeout, !pending.isSignal else { return false }
      let isBehindOthers = hasLeader && pending.hasWaited && pending.failure != .unknownOutcome
      refused.append(pending.request.refused(isBehindOthers ? .tooManyReads : pending.failure, by: shard))
      return true
    }
    // Attached requests are numbered. If one is missing, the attachment ends, and all are sent again in order.
    // Only a reader outlasts `requestTimeout`, and its broker has given it up by then.
    let silence = resends ? settings.brokerTimeout : settings.requestTimeout
    requests.requeue { $0.sentTo != nil && now - $0.sentAt >= silence && !$0.isAttached && !$0.isWithdrawn }
    return refused
  }

  /// Refuses all requests that are not in transit, because the shard has no quorum.
  mutating func refuseUnsent() -> [ShardReply] {
    var refused: [ShardReply] = []
    for index in publishes.indices where publishes[index].sentTo == nil {
      refused.append(.published(shard, publishes[index].refuseAll()))
    }
    publishes.dropAnswered()
    requests.removeAll { pending in
      guard pending.sentTo == nil, !pending.isSignal else { return false }
      refused.append(pending.request.refused(pending.failure, by: shard))
      return true
    }
    return refused
  }
}

/// A batch with unanswered publishes.
struct RoutedBatch {
  struct Entry {
    var index = 0
    /// Where its record begins.
    var position = 0
  }

  /// Later batches of a queue have higher numbers.
  var number = 0
  let edge: EdgeLoopID
  let requestedAt: Instant
  private(set) var bytes: Int
  /// Stored until the last reply, because any part of it may have to be sent again.
  private var batch: PublishBatch
  /// All entries before this one are answered.
  private var firstOpen = Entry()
  /// Later entries that are answered. There are nearly never any, because results arrive in order.
  private var answeredEarly: Set<Int> = []
  /// Entries whose last attempt certainly had no effect.
  private var refusedCount = 0
  /// An attempt may have succeeded without a reply.
  private var isUncertain = false
  private(set) var sentTo: NodeID?
  private(set) var sentAt = Instant.zero
  /// The `BatchAttempt.number` with which it was last sent.
  private(set) var attempt: UInt64 = 0
  /// What its publishers are told if the router gives up, and no attempt can have stored it.
  private var certainFailure = ShardError.noQuorum

  /// `lastTicket` numbers the entries whose publishers do not wait. The broker still answers them to the router, so
  /// that they can be sent again if necessary.
  init(_ batch: PublishBatch, from edge: EdgeLoopID, lastTicket: inout UInt32, at now: Instant) {
    self.edge = edge
    self.batch = batch
    requestedAt = now
    bytes = batch.byteCount
    for index in batch.entries.indices where !batch.entries[index].wantsAnswer {
      lastTicket &+= 1
      batch.entries[index].ticket = Ticket(.router, lastTicket)
      batch.entries[index].wantsAnswer = true
    }
  }

  var isAnswered: Bool { firstOpen.index == batch.entries.count }
  var unansweredCount: Int { batch.entries.count - firstOpen.index - answeredEarly.count }

  func isSent(as attempt: UInt64, to broker: NodeID) -> Bool { self.attempt == attempt && sentTo == broker }

  mutating func send(to broker: NodeID, as attempt: BatchAttempt, at now: Instant) -> ShardRequest {
    assert(sentTo == nil, "an earlier attempt must be requeued, which notes that it may have succeeded")
    refusedCount = 0
    sentTo = broker
    sentAt = now
    self.attempt = attempt.number
    certainFailure = .noQuorum
    let unanswered = unansweredCount == batch.entries.count ? batch : batch.filter { index, _ in isOpen(index) }
    var request = ShardRequest.publish(unanswered, from: edge)
    request.attempt = attempt
    return request
  }

  func isOpen(_ entry: Int) -> Bool { entry >= firstOpen.index && !answeredEarly.contains(entry) }

  /// The unanswered entries of one half after a split, if it has any.
  func entries(of half: ShardHalf) -> RoutedBatch? {
    assert(sentTo == nil, "a reply of the parent would not find the entries that move to its child")
    var part = self
    part.batch = batch.filter { index, record in isOpen(index) && half.has(topic: record.topic) }
    part.bytes = part.batch.byteCount
    part.firstOpen = Entry()
    part.answeredEarly = []
    return part.isAnswered ? nil : part
  }

  func firstOpen(ifTicketIs ticket: Ticket) -> Entry? {
    !isAnswered && batch.entries[firstOpen.index].ticket == ticket ? firstOpen : nil
  }

  func forEachEntry(_ body: (Ticket, Entry) -> Void) {
    var entry = Entry()
    while entry.index < batch.entries.count {
      body(batch.entries[entry.index].ticket, entry)
      entry = next(after: entry)
    }
  }

  private func next(after entry: Entry) -> Entry {
    Entry(index: entry.index + 1, position: entry.position + batch.entries[entry.index].length)
  }

  /// Counts an entry that was refused and must be sent again.
  mutating func countRefusal(_ refusal: ShardError) {
    if refusal != .unknownOutcome { refusedCount += 1 }
  }

  /// Marks the unanswered entries to be sent again.
  mutating func requeue() {
    if refusedCount < unansweredCount { isUncertain = true }
    sentTo = nil
  }

  /// Like `requeue`, after an attempt that certainly had no effect on them.
  mutating func takeBack(for reason: ShardError = .noQuorum) {
    sentTo = nil
    certainFailure = reason
  }

  /// Returns the result for the publisher, or nil if the publisher does not wait.
  mutating func complete(_ entry: Entry, _ result: PublishResult) -> PublishResult? {
    defer { markAnswered(entry) }
    if result.ticket.owner == .router { return nil }
    if result.outcome == .refused(.retryTooLate) {
      return PublishResult(ticket: result.ticket, outcome: .refused(.unknownOutcome))
    }
    // This attempt has written nothing, but another one may have succeeded, or may still succeed.
    if case .refused = result.outcome, isUncertain {
      return PublishResult(ticket: result.ticket, outcome: .refused(.unknownOutcome))
    }
    guard case .duplicate(let offset, let time) = result.outcome, isUncertain, hasOwnKey(entry) else { return result }
    // The edge has made this key, so the original is an attempt whose reply was lost. The client has published only
    // once, and must not be told of a duplicate.
    return PublishResult(ticket: result.ticket, outcome: .accepted(offset, time))
  }

  /// Whether `results`, from `start` on, accept all entries in their order, and none was answered before.
  func isAccepted(by results: [PublishResult], from start: Int) -> Bool {
    let entries = batch.entries
    guard unansweredCount == entries.count, results.count - start >= entries.count else { return false }
    for index in entries.indices {
      guard case .accepted = results[start + index].outcome, results[start + index].ticket == entries[index].ticket,
        entries[index].ticket.owner != .router
      else { return false }
    }
    return true
  }

  private mutating func markAnswered(_ entry: Entry) {
    assert(isOpen(entry.index), "each publish gets exactly one result")
    guard entry.index == firstOpen.index else { return answeredEarly.formUnion([entry.index]) }
    repeat {
      firstOpen = next(after: firstOpen)
    } while !answeredEarly.isEmpty && answeredEarly.remove(firstOpen.index) != nil
  }

  private func hasOwnKey(_ entry: Entry) -> Bool { EdgeKey.isEdgeKey(record(entry).messageKey) }

  func record(_ entry: Entry) -> RecordView { RecordView(trusting: batch.records.readPointer + entry.position) }

  /// Refuses all unanswered entries.
  mutating func refuseAll() -> [PublishResult] {
    var refused: [PublishResult] = []
    while !isAnswered {
      let ticket = batch.entries[firstOpen.index].ticket
      markAnswered(firstOpen)
      if ticket.owner == .router { continue }
      let failure = isUncertain || sentTo != nil ? .unknownOutcome : certainFailure
      refused.append(PublishResult(ticket: ticket, outcome: .refused(failure)))
    }
    return refused
  }
}

extension PublishBatch {
  func filter(_ isIncluded: (_ entry: Int, RecordView) -> Bool) -> PublishBatch {
    let part = PublishBatch()
    part.isUnstored = isUnstored
    part.predecessorKeys = predecessorKeys
    var position = 0
    for (index, entry) in entries.enumerated() {
      let record = RecordView(trusting: records.readPointer + position)
      position += entry.length
      guard isIncluded(index, record) else { continue }
      part.records.append(record.encoded)
      part.entries.append(entry)
    }
    return part
  }
}

/// An unanswered request that is not a publish.
struct RoutedRequest {
  /// Neither a publish nor an interest change. Those are stored separately.
  private(set) var request: ShardRequest
  /// Each flush needs this of all requests. To look into their operations would cost a cache miss for each.
  let kind: ReadAdmission.Kind
  var requestedAt: Instant
  var sentTo: NodeID?
  var sentAt = Instant.zero
  /// The attempts that no broker has refused with certainty.
  var openAttempts = 0
  /// Whether other reads have delayed it.
  var hasWaited = false
  /// `ShardRoute.lastPageAt` when a broker first failed to serve this request. Pages for other readers then no longer
  /// extend its timeout, because its part of the log may be unreadable.
  var failsSince: Instant?
  /// The time of the last failure. Failures during an election do not count against a read that has been queued since.
  var failedAt = Instant.zero
  /// No client waits for the request. It keeps its place in the `ReadWindow` until its broker has stopped working on
  /// it.
  var isWithdrawn = false
  /// What the pages of a backward read have returned so far.
  private var earlierPages: ShardReply?

  init(request: ShardRequest, requestedAt: Instant) {
    self.request = request
    self.requestedAt = requestedAt
    kind = ReadAdmission.Kind(request)
    self.request.operation.progress = BackwardProgress()
  }

  /// Returns the whole reply, or nil if a backward read needs another page.
  mutating func complete(with reply: ShardReply) -> ShardReply? {
    guard let progress = reply.progress else { return reply }
    guard progress.pages &- 1 == request.operation.progress?.pages else { return nil }
    let whole = earlierPages?.followed(by: reply) ?? reply
    guard !progress.steps.isEmpty else { return whole }
    earlierPages = whole
    failsSince = nil
    request.operation.progress = progress
    sentTo = nil
    return nil
  }

  var isAttached: Bool { request.feature?.routing == .attached }
  /// A signal waits here only to keep its place among the requests. It gets no answer.
  var isSignal: Bool { request.ticket == .none && request.feature?.feature == .attachment }

  /// The answer if the router gives up. A client must not believe that a change has failed if it may have been stored.
  /// The edge repeats its own requests in any case.
  var failure: ShardError {
    switch request.operation {
    case .feature(let request) where request.routing != .forClient: .noQuorum
    case .feature, .owned: openAttempts > 0 ? .unknownOutcome : .noQuorum
    default: .noQuorum
    }
  }
}

extension ShardReply {
  /// Joins two pages of a backward read. The next one has the older messages.
  fileprivate func followed(by next: ShardReply) -> ShardReply {
    switch (self, next) {
    case (.history(let newer), .history(var older)):
      older.result = newer.result.flatMap { records in older.result.map { records + $0 } }
      older.isBehind = older.isBehind || newer.isBehind
      return .history(older)
    case (.read(let newer), .read(var older)):
      guard case .success(var page) = newer.result, case .success(let rest) = older.result else { return next }
      // The first page says where the subscription goes on.
      page.pieces = rest.pieces + page.pieces
      page.isTruncated = page.isTruncated || rest.isTruncated
      older.result = .success(page)
      return .read(older)
    default: return next
    }
  }
}
