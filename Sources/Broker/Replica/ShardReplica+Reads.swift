public import Core
internal import FeatureKit
internal import Feeds
public import Journal
internal import Raft
internal import Shard

/// Reads of the log: where they start, how they continue, and how they are answered.
extension ShardReplica {
  func read(_ request: ReadRequest, for requester: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    counters.reads += 1
    guard canRead else { return answer(requester, .failure(readRefusal), into: &output) }
    guard pendingReads.waitingCount < settings.maximumWaitingReads else {
      answer(requester, .failure(.overloaded), into: &output)
      return
    }
    switch request.start {
    case .after(let offset):
      var scan = LogScan(request, for: requester, position: offset)
      if offset > committed {
        guard knowsNewestOffset else { return answer(requester, .failure(readRefusal), into: &output) }
        scan.gap = ReadGap(reason: .future, from: offset, to: committed)
        scan.position = committed
      }
      scan.followsFullPage = pendingReads.isEndOfFullPage(scan.position)
      if let chain = sparseRead(scan, request, for: requester) {
        continueRead(.chain(chain), wall: wall, into: &output)
      } else {
        continueRead(.scan(scan), wall: wall, into: &output)
      }
    case .latest:
      let page = ReadReply.Page(
        pieces: [], upTo: committed, committed: committed, isBehind: isNonLeader, isLast: state.topics.areClosed(request.filters))
      answer(requester, .success(page), into: &output)
    case .topics(let after):
      // A list that lacks the newest topics would let their deletion seem complete.
      guard knowsNewestOffset else { return answer(requester, .failure(consensusRefusal() ?? .electing), into: &output) }
      let (names, upTo) = state.topicNames(matching: request.filters, after: after, maximumBytes: request.maximumBytes)
      answer(requester, .success(ReadReply.Page(pieces: names.isEmpty ? [] : [names], upTo: upTo, committed: committed)), into: &output)
    case .state(let offset, let position): answer(requester, exportState(at: offset, from: position), into: &output)
    case .earliest:
      continueRead(.scan(LogScan(request, for: requester, position: beforeFirst)), wall: wall, into: &output)
    case .time(let time):
      var scan = LogScan(request, for: requester, position: beforeFirst)
      scan.notBefore = time
      switch log.search(time: time) {
      case .found(let offset):
        scan.position = min(committed, Offset(offset.value - 1))
        continueRead(.scan(scan), wall: wall, into: &output)
      case .read(let plan):
        wait(.time(scan), for: plan, into: &output)
      }
    case .last(let count):
      continueRead(.chain(lastMessagesRead(request, for: requester, count)), wall: wall, into: &output)
    case .current:
      answer(requester, .success(currentValues(request, after: .zero, upTo: committed, wall: wall)), into: &output)
    case .values(let after, let upTo):
      guard upTo <= committed || knowsNewestOffset else { return answer(requester, .failure(readRefusal), into: &output) }
      answer(requester, .success(currentValues(request, after: after, upTo: min(upTo, committed), wall: wall)), into: &output)
    }
  }

  /// One page of the current values that were set after one offset and up to another.
  private func currentValues(_ request: ReadRequest, after: Offset, upTo: Offset, wall: WallTime) -> ReadReply.Page {
    let limit = request.start == .current ? settings.firstValuesPageBytes : settings.valuesPageBytes
    let found = state.topics.currentValues(matching: request.filters, at: wall, after: after, upTo: upTo, maximumBytes: limit)
    var page = ReadReply.Page(
      pieces: found.values, upTo: upTo, committed: committed, isCurrentValues: true, isBehind: isNonLeader,
      isLast: upTo == committed && state.topics.areClosed(request.filters))
    page.hasMoreValues = found.hasMore
    return page
  }

  func history(_ request: HistoryRequest, for requester: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    counters.histories += 1
    guard canRead else {
      answer(requester.edge, HistoryReply(shard: settings.shard, ticket: requester.ticket, result: .failure(readRefusal)), into: &output)
      return
    }
    guard pendingReads.waitingCount < settings.maximumWaitingReads else {
      answer(requester.edge, HistoryReply(shard: settings.shard, ticket: requester.ticket, result: .failure(.overloaded)), into: &output)
      return
    }
    let limit = min(request.limit, settings.maximumChainRecords)
    var chain = TopicChainRead(
      edge: requester.edge, ticket: requester.ticket, purpose: .history, maximumRecords: limit,
      maximumBytes: settings.maximumHistoryBytes)
    let head = request.topic.bytes.withUnsafeBytes { state.topics.newest($0) }
    chain.after = request.topic.bytes.withUnsafeBytes { state.streams.start(of: $0) }
    if head > .zero, limit > 0 {
      if let before = request.before { chain.before = before }
      if chain.before <= head, chain.before >= log.first, !state.streams.isIncomplete(chain.before) {
        chain.probe = (request.topic, head)
        chain.push(TopicChainRead.Step(offset: chain.before, remaining: limit))
      } else if chain.before > log.first {
        chain.push(TopicChainRead.Step(offset: head, remaining: limit))
      }
    }
    continueRead(.chain(chain), wall: wall, into: &output)
  }

  /// Also a leader that has lost its majority and not stepped down yet.
  private var isNonLeader: Bool { !isOnlyReplica && !(isServing && group.hasQuorum(at: clock)) }

  var beforeFirst: Offset { Offset(log.first.value - 1) }

  /// Handles the result of a read from the disk.
  public func readCompleted(
    _ ticket: ReadTicket, _ result: Result<CheckedRead, DiskError>, at now: Instant, wall: WallTime, into output: inout ReplicaOutput
  ) {
    clock = now
    let wall = shardTime(of: wall)
    if completeConsensusRead(ticket, result, into: &output) { return processEvents(into: &output) }
    guard let flight = pendingReads.complete(ticket) else { return }
    defer { processEvents(into: &output) }
    finishReadAhead(flight, result)
    var entries: Result<ReadEntries, ShardError>?
    for waiting in flight.operations {
      guard flight.cuts == log.counters.cuts else {
        continueRead(waiting, wall: wall, into: &output)
        continue
      }
      switch result {
      case .failure(let error) where error.kind == .missing:
        // Retention has deleted the file in the meantime. The read is planned again, and reports a gap if necessary.
        continueRead(waiting, wall: wall, into: &output)
      case .failure(let error):
        if error.kind == .failed { handleDamage("\(error)", into: &output) }
        refuse(waiting, readError("\(error)"), into: &output)
      case .success(let read):
        let parsed = entries ?? self.entries(of: read, into: &output)
        entries = parsed
        switch parsed {
        case .success(let found): resumeRead(waiting, flight.plan, found, wall: wall, into: &output)
        case .failure(let refusal): refuse(waiting, refusal, into: &output)
        }
      }
    }
  }

  private func entries(of read: CheckedRead, into output: inout ReplicaOutput) -> Result<ReadEntries, ShardError> {
    do {
      return .success(try read.entries())
    } catch {
      handleDamage("\(error)", into: &output)
      return .failure(readError("\(error)"))
    }
  }

  /// The error for data that cannot be read here. If there are other replicas, they have the data, and one of them will soon lead.
  private func readError(_ reason: String) -> ShardError { repair == nil ? .damaged(reason) : .notLeader(nil) }

  private func resumeRead(
    _ waiting: PendingReads.Operation, _ plan: ReadPlan, _ entries: ReadEntries, wall: WallTime, into output: inout ReplicaOutput
  ) {
    switch waiting {
    case .scan(var scan):
      scan.examine(entries.bytes, upTo: committed, state.streams, wall: wall)
      scan.readPosition = entries.next
      continueRead(.scan(scan), wall: wall, into: &output)
    case .time(var scan):
      // Everything before this range is earlier than the requested time. The scan skips the earlier messages within the range.
      scan.position = min(committed, Offset(plan.from.value - 1))
      scan.examine(entries.bytes, upTo: committed, state.streams, wall: wall)
      scan.readPosition = entries.next
      continueRead(.scan(scan), wall: wall, into: &output)
    case .chain(var chain):
      chain.stretch = entries
      continueRead(.chain(chain), wall: wall, into: &output)
    }
  }

  /// Continues as far as memory allows: to the reply, or to the next read from the disk.
  func continueRead(_ waiting: PendingReads.Operation, wall: WallTime, into output: inout ReplicaOutput) {
    guard canRead else { return refuse(waiting, readRefusal, into: &output) }
    switch waiting {
    case .scan(var scan):
      switch advance(&scan, wall: wall) {
      case .read(let plan): wait(.scan(scan), for: plan, into: &output)
      case .done:
        guard let completion = scan.completion else { return answer(scan, into: &output) }
        completion(.success(LogPage(pieces: scan.pieces, upTo: scan.position, skippedUpTo: scan.gap?.to, gap: gap(of: scan))))
      case .refused(let refusal): refuse(.scan(scan), refusal, into: &output)
      }
    case .time(var scan):
      scan.position = beforeFirst
      continueRead(.scan(scan), wall: wall, into: &output)
    case .chain(var chain):
      switch advance(&chain, wall: wall) {
      case .read(let plan): wait(.chain(chain), for: plan, into: &output)
      case .done:
        if let scan = scan(insteadOf: chain) { continueRead(.scan(scan), wall: wall, into: &output) } else { answer(chain, into: &output) }
      case .refused(let refusal): refuse(.chain(chain), refusal, into: &output)
      }
    }
  }

  private func wait(_ waiting: PendingReads.Operation, for plan: ReadPlan, into output: inout ReplicaOutput) {
    if let ticket = pendingReads.add(waiting, for: plan, cuts: log.counters.cuts) {
      counters.diskReads += 1
      output.reads.append(ReplicaRead(ticket: ticket, plan: plan))
    } else {
      counters.joinedReads += 1
    }
  }

  private func answer(_ requester: Requester, _ result: Result<ReadReply.Page, ShardError>, into output: inout ReplicaOutput) {
    let reply = ReadReply(shard: settings.shard, ticket: requester.ticket, result: result)
    output.replies.append(AddressedReply(edge: requester.edge, reply: .read(reply)))
  }

  private func answer(_ edge: EdgeReactorID, _ reply: HistoryReply, into output: inout ReplicaOutput) {
    output.replies.append(AddressedReply(edge: edge, reply: .history(reply)))
  }

  private func answer(_ scan: LogScan, into output: inout ReplicaOutput) {
    if scan.isNearlyFull {
      pendingReads.fullPageEnded(at: scan.position)
      beginReadAhead(after: scan, into: &output)
    }
    let page = ReadReply.Page(
      pieces: scan.pieces, upTo: scan.position, committed: committed, gap: gap(of: scan), isBehind: isNonLeader,
      isLast: scan.position >= committed && state.topics.areClosed(scan.filters.filters))
    let reply = ReadReply(shard: settings.shard, ticket: scan.ticket, result: .success(page))
    output.replies.append(AddressedReply(edge: scan.edge, reply: .read(reply)))
  }

  private func answer(_ chain: TopicChainRead, into output: inout ReplicaOutput) {
    switch chain.purpose {
    case .history:
      let reply = HistoryReply(shard: settings.shard, ticket: chain.ticket, result: .success(chain.found), isBehind: isNonLeader)
      answer(chain.edge, reply, into: &output)
    case .last(let upTo), .since(_, let upTo):
      var whole = ByteBuffer(capacity: chain.bytes)
      for record in chain.found.reversed() { whole.append(record) }
      let pieces = whole.isEmpty ? [] : [whole.freeze()]
      let reply = ReadReply(
        shard: settings.shard, ticket: chain.ticket,
        result: .success(ReadReply.Page(pieces: pieces, upTo: upTo, committed: upTo, isBehind: isNonLeader, isLast: chain.isLast)))
      output.replies.append(AddressedReply(edge: chain.edge, reply: .read(reply)))
    }
  }

  private func refuse(_ waiting: PendingReads.Operation, _ refusal: ShardError, into output: inout ReplicaOutput) {
    switch waiting {
    case .scan(let scan) where scan.completion != nil: scan.completion?(.failure(refusal))
    case .scan(let scan), .time(let scan):
      let reply = ReadReply(shard: settings.shard, ticket: scan.ticket, result: .failure(refusal))
      output.replies.append(AddressedReply(edge: scan.edge, reply: .read(reply)))
    case .chain(let chain):
      if case .history = chain.purpose {
        answer(chain.edge, HistoryReply(shard: settings.shard, ticket: chain.ticket, result: .failure(refusal)), into: &output)
      } else {
        let reply = ReadReply(shard: settings.shard, ticket: chain.ticket, result: .failure(refusal))
        output.replies.append(AddressedReply(edge: chain.edge, reply: .read(reply)))
      }
    }
  }
}
