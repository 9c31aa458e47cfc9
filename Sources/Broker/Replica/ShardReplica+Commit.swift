internal import Core
internal import Feeds
internal import Journal
internal import Shard

/// Committing. Appended entries have no visible effect before this.
extension ShardReplica {
  /// Commits everything up to `offset`: applies it to the state, answers the waiting requests, and pushes to the feeds.
  func commit(upTo offset: Offset, into output: inout ReplicaOutput) {
    var moved = false
    while !queue.isEmpty, queue[0].last <= offset {
      moved = true
      let appended = queue.removeFirst()
      pendingBytes -= appended.cost
      guard appended.bytes.isEmpty || apply(appended, into: &output) else { return }
      answer(appended.pendingReplies, into: &output)
    }
    guard moved else { return }
    gate.discardApplied(upTo: committed)
    flushAnswers(into: &output)
    sendDueWills(into: &output)
    openTakeovers(into: &output)
    sendDelayedReplies(into: &output)
    feeds.push(settings.shard, upTo: committed, counting: &counters, into: &output)
  }

  /// Returns false if the state cannot apply an entry. Then nothing more is served from this shard.
  private func apply(_ appended: PendingAppend, into output: inout ReplicaOutput) -> Bool {
    outcomes.clear()
    let before = committed
    let problem = applyEntries(appended.bytes)
    if let problem {
      if case .erased = problem {
        refuse(appended.pendingReplies, .unknownOutcome, into: &output)
        startOver("\(problem)", into: &output)
        return false
      }
      refuse(appended.pendingReplies, .journalFailed("\(problem)"), into: &output)
      fail("\(problem)", into: &output)
      return false
    }
    if settings.reportsCommits { output.commits.append(appended.bytes) }
    let count = committed.value - before.value
    counters.committed += count
    snapshots.note(bytes: appended.bytes.count, entries: Int(count))
    let isOneCommand = appended.first == appended.last && !outcomes.isEmpty
    if isOneCommand, appended.last <= log.durable {
      tail.skip(appended.last, durable: log.durable)
    } else {
      tail.append(appended.bytes, first: appended.first, last: appended.last, cost: appended.cost, durable: log.durable)
    }
    return true
  }

  private func applyEntries(_ bytes: Bytes) -> ShardStateError? {
    let hasFeeds = !feeds.isEmpty
    if hasFeeds { feeds.beginBatch() }
    let problem: ShardStateError? = bytes.withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.offset <= state.applied {
          // A received snapshot already contains this entry.
          at += entry.length
          continue
        }
        do throws(ShardStateError) {
          try stateStorage.state.apply(entry, outcomes: &outcomes)
        } catch { return error }
        let end = at + entry.length
        if entry.kind == .record { newestMessage = entry.offset }
        if hasFeeds, entry.kind == .record { feeds.offer(entry.topic, at: at..<end, of: bytes) }
        at = end
      }
      return nil
    }
    if hasFeeds { feeds.endBatch(bytes) }
    return problem
  }

  private func answer(_ waiting: PendingAppend.PendingReplies, into output: inout ReplicaOutput) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results): answer(edge, results)
    case .lookup(let lookup): answer(lookup, into: &output)
    case .commands(let requesters):
      for (outcome, requesters) in zip(outcomes, requesters) {
        let result: Result<CommandReply, ShardError> =
          switch outcome {
          case .consumer(let consumer): .success(.consumers([consumer]))
          case .session(let opened, of: _, ended: _, heldBy: _): .success(.opened(opened))
          case .removed(let removal): .success(.page(OwnedPage(removed: removal.count)))
          case .done: .success(.done)
          case .refused(let refusal): .failure(refusal)
          }
        for requester in requesters where !answerGroup(requester, outcome, into: &output) && !delayReplyIfNeeded(requester, outcome) {
          answer(requester, result, into: &output)
        }
        if case .session(_, of: _, ended: let claim?, heldBy: let holder?) = outcome { notifyTakeover(holder, of: claim, into: &output) }
        if case .removed(let removal) = outcome { notifyEdges(of: removal, into: &output) }
      }
    }
  }

  func answer(_ requester: CommandRequester, _ result: Result<CommandReply, ShardError>, into output: inout ReplicaOutput) {
    let shard = settings.shard
    let reply: ShardReply =
      switch requester.kind {
      case .consumer: .consumer(ConsumerReply(shard: shard, ticket: requester.ticket, result: result.map(\.consumers)))
      case .owned: .owned(OwnedReply(shard: shard, ticket: requester.ticket, result: result.map(\.page)))
      case .session: .session(SessionReply(shard: shard, ticket: requester.ticket, result: result.map(\.session)))
      case .group, .join: preconditionFailure("group requests are answered by answerGroup")
      }
    output.replies.append(AddressedReply(edge: requester.edge, reply: reply))
  }

  func refuse(_ waiting: PendingAppend.PendingReplies, _ refusal: ShardError, into output: inout ReplicaOutput) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results):
      counters.refused += UInt64(results.count)
      answer(edge, results.map { PublishResult(ticket: $0.ticket, outcome: .refused(refusal)) })
    case .commands(let requesters):
      for requester in requesters.joined() where !answerGroup(requester, .refused(refusal), into: &output) {
        answer(requester, .failure(refusal), into: &output)
      }
    case .lookup(let lookup):
      answer(lookup.requester, .failure(refusal), into: &output)
    }
  }

  /// Collects results, so that each edge gets one reply per commit.
  func answer(_ edge: EdgeReactorID, _ results: [PublishResult]) {
    guard !results.isEmpty else { return }
    if let index = pendingResults.firstIndex(where: { $0.edge == edge }) {
      pendingResults[index].results.append(contentsOf: results)
    } else {
      pendingResults.append((edge, results))
    }
  }

  func flushAnswers(into output: inout ReplicaOutput) {
    for (edge, results) in pendingResults {
      output.replies.append(AddressedReply(edge: edge, reply: .published(settings.shard, results)))
    }
    pendingResults.clear()
  }
}
