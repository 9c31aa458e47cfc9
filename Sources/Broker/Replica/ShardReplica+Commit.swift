internal import Core
internal import FeatureKit
internal import Feeds
internal import Journal
internal import Shard

/// Committing. Appended entries have no visible effect before this.
extension ShardReplica {
  /// Commits everything up to `offset`: applies it to the state, answers the waiting requests, and pushes to the feeds.
  func commit(upTo offset: Offset, into output: inout ReplicaOutput) {
    var (moved, hasCommands) = (false, false)
    while !queue.isEmpty, queue[0].last <= offset {
      moved = true
      let appended = queue.removeFirst()
      pendingBytes -= appended.cost
      guard appended.bytes.isEmpty || apply(appended, into: &output) else { return }
      if !outcomes.isEmpty { hasCommands = true }
      answer(appended.pendingReplies)
    }
    guard moved else { return }
    gate.discardApplied(upTo: committed)
    flushAnswers(into: &output)
    if hasCommands, isServing { featureHost.announce(.applied) }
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

  private func answer(_ waiting: PendingAppend.PendingReplies) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results): answer(edge, results)
    case .barrier(let barrier): barrier(nil)
    case .commands(let completions): for (outcome, completions) in zip(outcomes, completions) { for complete in completions { complete(outcome) } }
    }
  }

  func refuse(_ waiting: PendingAppend.PendingReplies, _ refusal: ShardError, into output: inout ReplicaOutput) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results):
      counters.refused += UInt64(results.count)
      answer(edge, results.map { PublishResult(ticket: $0.ticket, outcome: .refused(refusal)) })
    case .commands(let completions): for complete in completions.joined() { complete(.failure(refusal)) }
    case .barrier(let barrier): barrier(refusal)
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
