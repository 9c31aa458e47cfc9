internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// What a read depends on besides the data: the time, and the replica's role in its shard.
struct ReadContext {
  var now: Instant
  var wall: WallTime
  var canRead: Bool
  /// The answer to a read that another replica must handle.
  var refusal: ShardError
  /// Why another replica may have more committed entries. If this is nil, a cursor beyond the end was never issued.
  var doubt: ShardError?
  var isServing: Bool
  var isOnlyReplica: Bool
  /// Why the replica has stopped.
  var failure: String?

  /// Whether an answer must say that it may lack the newest messages.
  var isBehind: Bool { doubt != nil }
}

/// Answers reads of the log: decides where they start, continues them in memory and on the disk, and builds their
/// pages.
final class ReplicaReader {
  let settings: ReplicaSettings
  let store: ReplicaStore
  var readAhead: ReadAhead?
  var expiredRuns: ExpiredRuns
  var withdrawn = WithdrawnReads()
  private var pendingReads = PendingDiskReads()
  private var exporter = StateExporter()
  /// The time that reads may take in one turn. It is unlimited until the owner assigns a slice that all its shards
  /// share.
  var slice = TimeSlice.unlimited
  /// The reads that wait for their turn, and the account of each search among them that has begun.
  var queue = FairQueue<AccountID, Work>()
  var searches: [AccountID] = []
  /// The number of finished disk reads whose entries are held in memory by work in `queue`.
  private var heldReads = 0
  /// The edges that have got a page since the last tick. See `FeedService.tick`.
  private var answeredEdges: Set<EdgeLoopID> = []

  init(_ settings: ReplicaSettings, _ store: ReplicaStore) {
    self.settings = settings
    self.store = store
    expiredRuns = ExpiredRuns(settings.reading)
  }

  /// The number of reads that wait for the disk.
  var waitingCount: Int { pendingReads.waitingCount }
  var oldestWaitingSince: Instant? { pendingReads.oldestWaitingSince }

  func hasRoom(for requester: Requester) -> Bool {
    AccountID.hasRoom(
      used: waitingCount, own: pendingReads.waitingCount(of: requester.account), limit: settings.maximumWaitingReads)
  }

  func begin(_ request: ReadRequest, for requester: Requester, _ context: ReadContext, into output: inout ReplicaOutput)
  {
    guard context.canRead else { return answer(requester, .failure(context.refusal), into: &output) }
    guard hasRoom(for: requester) else { return answer(requester, .failure(.overloaded), into: &output) }
    switch request.start {
    case .after(let offset), .entries(let offset):
      guard offset <= store.committed else {
        // A follower may already have served entries that this replica has yet to apply. Such a cursor is valid, so
        // refuse the read instead of reporting a gap.
        guard context.doubt == nil, !store.hasCommitBacklog else {
          return answer(requester, .failure(context.refusal), into: &output)
        }
        var page = ReadReply.Page(
          pieces: [], upTo: store.committed, committed: store.committed,
          gap: ReadGap(reason: .future, from: offset, to: store.committed), isBehind: context.isBehind,
          isLast: store.state.topics.areClosed(request.filters))
        page.known = .zero
        return answer(requester, .success(page), into: &output)
      }
      var scan = LogScan(request, for: requester, position: offset, committed: store.committed)
      if scan.wantsEntries { store.backupReadAt = context.now }
      scan.followsFullPage = pendingReads.isEndOfFullPage(scan.position)
      continueRead(.scan(scan), context, into: &output)
    case .latest:
      let page = ReadReply.Page(
        pieces: [], upTo: store.committed, committed: store.committed, isBehind: context.isBehind,
        isLast: store.state.topics.areClosed(request.filters))
      answer(requester, .success(page), into: &output)
    case .topics(let after):
      // A client deletes topics by listing them first. If an outdated leader left out the newest ones, the client would
      // believe that all are gone.
      if let doubt = context.doubt { return answer(requester, .failure(doubt), into: &output) }
      findNames(request, after: after, for: requester, context, into: &output)
    case .state(let offset, let position):
      answer(requester, exporter.page(of: store, at: offset, from: position, context), into: &output)
    case .expiry:
      if let doubt = context.doubt { return answer(requester, .failure(doubt), into: &output) }
      answer(
        requester, .success(ReadReply.Page(carrying: store.state.expiry.encodedWithinLimits(), at: store.committed)),
        into: &output)
    case .earliest:
      continueRead(
        .scan(LogScan(request, for: requester, position: store.beforeFirst, committed: store.committed)), context,
        into: &output)
    case .time(let time):
      var scan = LogScan(request, for: requester, position: store.beforeFirst, committed: store.committed)
      scan.notBefore = time
      continueRead(.time(scan), context, into: &output)
    case .last(let count): findLastMessages(request, count, for: requester, context, into: &output)
    case .current:
      // A retained message does not show that its topic was closed. So a reader of a closed topic starts just before
      // the closing record, and reads that record from the log.
      let kept = max(store.beforeFirst, store.state.endOfNothing(after: .zero, for: FilterSet(request.filters)))
      let ending = store.state.topics.firstEnding(of: request.filters, after: kept)
      let upTo = ending.map { min(store.committed, Offset($0.value - 1)) } ?? store.committed
      findValues(
        request, after: .zero, upTo: upTo, isBeforeEnding: ending != nil, for: requester, context, into: &output)
    case .values(let after, let upTo):
      guard upTo <= store.committed || (context.doubt == nil && !store.hasCommitBacklog) else {
        return answer(requester, .failure(context.refusal), into: &output)
      }
      findValues(request, after: after, upTo: min(upTo, store.committed), for: requester, context, into: &output)
    }
  }

  /// One page of the current values that were set after one offset and up to another.
  private func findValues(
    _ request: ReadRequest, after: Offset, upTo: Offset, isBeforeEnding: Bool = false, for requester: Requester,
    _ context: ReadContext, into output: inout ReplicaOutput
  ) {
    let limit = request.start == .current ? settings.firstValuesPageBytes : settings.valuesPageBytes
    let search = TopicSearch(
      for: .values(at: context.wall, maximumBytes: limit), matching: request.filters, after: after, upTo: upTo)
    // `upTo` was chosen now. If the replica is behind now, the page is too, even if the replica is elected during the
    // search.
    let wasBehind = context.isBehind
    // Read before the search. A head that is newer than the value would let a conditional write replace an unseen one.
    let head = request.filters.count == 1 ? request.filters[0].bytes.withUnsafeBytes(store.state.topics.newest) : .zero
    run(search, for: requester, since: context.now, context, into: &output) { [unowned self] found, context, output in
      var page = ReadReply.Page(
        pieces: found.values, upTo: upTo, committed: store.committed, isCurrentValues: true,
        isBehind: wasBehind || context.isBehind,
        isLast: (upTo == store.committed || isBeforeEnding) && store.state.topics.areClosed(request.filters))
      page.hasMoreValues = found.hasMore
      page.head = head
      answer(requester, .success(page), into: &output)
    }
  }

  private func findNames(
    _ request: ReadRequest, after: Offset, for requester: Requester, _ context: ReadContext,
    into output: inout ReplicaOutput
  ) {
    let search = TopicSearch(for: .names(maximumBytes: request.maximumBytes), matching: request.filters, after: after)
    run(search, for: requester, since: context.now, context, into: &output) { [unowned self] found, _, output in
      let (names, upTo) = store.state.names(of: found)
      answer(
        requester,
        .success(ReadReply.Page(pieces: names.isEmpty ? [] : [names], upTo: upTo, committed: store.committed)),
        into: &output)
    }
  }

  /// Begins a read for a feature.
  func read(_ scan: LogScan, _ context: ReadContext, into output: inout ReplicaOutput) {
    if hasRoom(for: scan.requester) {
      slice.measure { continueRead(.scan(scan), context, into: &output) }
    } else {
      refuse(.scan(scan), .overloaded, into: &output)
    }
  }

  /// Continues the operations that have waited for a read from the disk.
  func resume(after finished: FinishedRead, _ context: ReadContext, into output: inout ReplicaOutput) {
    guard let read = pendingReads.complete(finished.ticket) else { return }
    store.counters.readBytes += UInt64(finished.cost.bytes)
    finishReadAhead(read, finished.entries)
    // The edge repeats the read. If other replicas can read the data, one of them will soon lead.
    let refusal: ShardError = context.isServing ? .electing : .notLeader(nil)
    var holders = 0
    for waiting in read.operations {
      switch finished.outcome {
      case .entries(let entries) where slice.isUsedUp:
        let account = waiting.requester.account
        // Subscribers that catch up get a lower limit, so that they leave room for other reads.
        let limit = waiting.isCatchingUp ? settings.reading.heldReads : 2 * settings.reading.heldReads
        guard holders > 0 || AccountID.hasRoom(used: heldReads, own: queue.count(of: account), limit: limit) else {
          endEarly(waiting, context, into: &output)
          continue
        }
        if holders == 0 { heldReads += 1 }
        holders += 1
        enqueue(for: account) { [unowned self] context, output in
          holders -= 1
          if holders == 0 { heldReads -= 1 }
          guard read.cuts == store.log.counters.cuts else { return continueRead(waiting, context, into: &output) }
          resumeRead(waiting, read.plan, entries, finished.cost, context, into: &output)
        }
      case .entries(let entries):
        slice.measure { resumeRead(waiting, read.plan, entries, finished.cost, context, into: &output) }
      // The read is planned again, and reports a gap if necessary.
      case .outdated, .snapshotPart: continueRead(waiting, context, into: &output)
      case .damaged(let reason, _) where context.isOnlyReplica: refuse(waiting, .damaged(reason), into: &output)
      case .damaged, .unavailable: refuse(waiting, refusal, into: &output)
      }
    }
  }

  /// Ends the operations of a read that has waited too long for the disk.
  func drop(_ ticket: ReadTicket, _ context: ReadContext, into output: inout ReplicaOutput) {
    guard let read = pendingReads.complete(ticket) else { return }
    store.counters.droppedReads += 1
    finishReadAhead(read, nil)
    for waiting in read.operations { endEarly(waiting, context, into: &output) }
  }

  /// Returns the messages that a page has found so far. If the scan has not advanced, its edge must ask again.
  private func endEarly(_ waiting: PendingDiskReads.Operation, _ context: ReadContext, into output: inout ReplicaOutput)
  {
    switch waiting {
    case .scan(let scan) where scan.hasAdvanced && context.canRead: finish(scan, context, into: &output)
    case .chain(let chain) where chain.canEndPage && context.canRead: answer(chain, context, into: &output)
    // After this error, the router retries, and sends fewer reads at a time.
    case .chain: refuse(waiting, .tooManyReads, into: &output)
    case .scan, .time: refuse(waiting, .overloaded, into: &output)
    }
  }

  /// Cancels a read whose client has left. The read is still answered, because the reply frees its place in the
  /// router's window.
  func withdraw(_ requester: Requester, into output: inout ReplicaOutput) {
    withdrawn.insert(requester)
    answer(requester, .failure(.tooManyReads), into: &output)
  }

  /// Cancels the disk reads whose clients have left.
  func endWithdrawnReads(into output: inout ReplicaOutput) {
    guard exchange(&withdrawn.hasNew, with: false) else { return }
    for ticket in pendingReads.remove(withdrawn) {
      if let read = pendingReads.complete(ticket) { finishReadAhead(read, nil) }
      output.unwantedReads.append(ticket)
    }
  }

  /// Refuses all reads that have begun or wait, with a context that cannot read.
  func refuseAll(_ context: ReadContext, into output: inout ReplicaOutput) {
    for waiting in pendingReads.removeOperations() { refuse(waiting, context.refusal, into: &output) }
    // The first pass ends the searches, and the second one the reads that have waited for those. Jobs queue themselves
    // again, and must not be run to their end here.
    for _ in 0..<2 {
      var waiting = exchange(&queue, with: FairQueue())
      while let work = waiting.popFirst() { work(context, &output) }
    }
  }

  /// Releases the data that subscribers and backups no longer ask for.
  func tick(at now: Instant) {
    if let since = readAhead?.since, now - since >= settings.reading.readAheadLifetime { readAhead = nil }
    exporter.discardUnused(at: now)
    if let since = store.backupReadAt, now - since >= StateExport.lifetime { store.backupReadAt = nil }
    withdrawn.tick(at: now)
  }

  private func resumeRead(
    _ waiting: PendingDiskReads.Operation, _ plan: ReadPlan, _ entries: ReadEntries, _ cost: ReadCost,
    _ context: ReadContext,
    into output: inout ReplicaOutput
  ) {
    switch waiting {
    case .scan(var scan):
      scan.cost.add(cost)
      scan.examine(entries.bytes, store.state, wall: context.wall, settings.reading)
      scan.readPosition = entries.next
      continueRead(.scan(scan), context, into: &output)
    case .time(var scan):
      // Everything before this range is earlier than the requested time. The scan skips the earlier messages within the
      // range.
      scan.position = min(store.committed, Offset(plan.from.value - 1))
      scan.examine(entries.bytes, store.state, wall: context.wall, settings.reading)
      scan.readPosition = entries.next
      continueRead(.scan(scan), context, into: &output)
    case .chain(var chain):
      chain.cost.add(cost)
      chain.stretch = entries
      continueRead(.chain(chain), context, into: &output)
    }
  }

  /// Continues as far as memory allows: to the reply, or to the next read from the disk.
  func continueRead(_ waiting: PendingDiskReads.Operation, _ context: ReadContext, into output: inout ReplicaOutput) {
    guard !withdrawn.contains(waiting.requester) else { return }
    guard context.canRead else { return refuse(waiting, context.refusal, into: &output) }
    switch waiting {
    case .scan(var scan):
      switch advance(&scan, context) {
      case .read(let plan): wait(.scan(scan), for: plan, at: context.now, into: &output)
      case .done: finish(scan, context, into: &output)
      case .refused(let refusal): refuse(.scan(scan), refusal, into: &output)
      }
    case .time(var scan):
      switch store.log.search(time: scan.notBefore) {
      case .found(let offset):
        scan.position = min(store.committed, Offset(offset.value - 1))
        continueRead(.scan(scan), context, into: &output)
      case .read(let plan):
        if scan.firstWait == nil { scan.firstWait = (context.now, scan.position) }
        wait(.time(scan), for: plan, at: context.now, into: &output)
      }
    case .chain(var chain):
      switch advance(&chain, context) {
      case .read(let plan): wait(.chain(chain), for: plan, at: context.now, into: &output)
      case .done: answer(chain, context, into: &output)
      case .refused(let refusal): refuse(.chain(chain), refusal, into: &output)
      }
    }
  }

  private func finish(_ scan: LogScan, _ context: ReadContext, into output: inout ReplicaOutput) {
    store.counters.returnedBytes += UInt64(scan.bytes)
    guard let completion = scan.completion else { return answer(scan, context, into: &output) }
    let page = page(of: scan)
    completion(
      .success(
        LogPage(
          pieces: page.pieces, upTo: page.upTo, gap: page.gap, known: page.known ?? .zero,
          newestLoss: max(store.state.newestLoss, scan.trimmedUpTo))))
  }

  private func wait(
    _ waiting: PendingDiskReads.Operation, for plan: ReadPlan, at now: Instant, into output: inout ReplicaOutput
  ) {
    if !beginRead(plan, for: [waiting], waiting.purpose, at: now, into: &output) { store.counters.joinedReads += 1 }
  }

  /// Returns false if an equal read is in progress. The operations then wait for that one.
  func beginRead(
    _ plan: ReadPlan, for operations: [PendingDiskReads.Operation], _ purpose: DiskReadPriority, at now: Instant,
    into output: inout ReplicaOutput
  ) -> Bool {
    let cuts = store.log.counters.cuts
    if pendingReads.join(operations, to: plan, cuts: cuts) { return false }
    pendingReads.add(
      PendingDiskReads.DiskRead(plan: plan, cuts: cuts, operations: operations, since: now),
      store.read(plan, for: purpose, into: &output))
    store.counters.diskReads += 1
    return true
  }

  func answer(
    _ requester: Requester, _ result: Result<ReadReply.Page, ShardError>, progress: BackwardProgress? = nil,
    into output: inout ReplicaOutput
  ) {
    var reply = ReadReply(shard: settings.shard, ticket: requester.ticket, result: result)
    reply.progress = progress
    output.replies.append(AddressedReply(edge: requester.edge, reply: .read(reply)))
    answeredEdges.insert(requester.edge)
  }

  func removeAnsweredEdges() -> Set<EdgeLoopID> { exchange(&answeredEdges, with: []) }

  func answer(
    _ requester: Requester, history result: Result<[Bytes], ShardError>, isBehind: Bool = false,
    progress: BackwardProgress? = nil, into output: inout ReplicaOutput
  ) {
    var reply = HistoryReply(shard: settings.shard, ticket: requester.ticket, result: result, isBehind: isBehind)
    reply.progress = progress
    output.replies.append(AddressedReply(edge: requester.edge, reply: .history(reply)))
  }

  private func answer(_ scan: LogScan, _ context: ReadContext, into output: inout ReplicaOutput) {
    if scan.isNearlyFull {
      pendingReads.fullPageEnded(at: scan.position)
      beginReadAhead(after: scan, at: context.now, into: &output)
    }
    var page =
      scan.wantsEntries ? ReadReply.Page(carrying: Bytes(joining: scan.pieces), at: scan.position) : page(of: scan)
    page.committed = store.committed
    page.isBehind = context.isBehind
    page.isLast = page.upTo >= store.committed && store.state.topics.areClosed(scan.filters.filters)
    answer(scan.requester, .success(page), into: &output)
  }

  func refuse(_ waiting: PendingDiskReads.Operation, _ refusal: ShardError, into output: inout ReplicaOutput) {
    if case .scan(let scan) = waiting, let completion = scan.completion { return completion(.failure(refusal)) }
    if case .chain(let chain) = waiting, case .history = chain.purpose {
      return answer(chain.requester, history: .failure(refusal), into: &output)
    }
    answer(waiting.requester, .failure(refusal), into: &output)
  }
}
