internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Committing. Appended entries have no visible effect before this.
extension ShardReplica {
  /// Commits everything up to `offset`: applies it to the state, answers the waiting requests, and pushes to the feeds.
  func commit(upTo offset: Offset, into output: inout ReplicaOutput) {
    commitUntilSplit(upTo: offset, into: &output)
    while hasUnappliedSplit, store.queue[0].isSplit, store.queue[0].last <= offset {
      if !isDividing { beginDivision() }
      guard store.births.division?.half.isDone != false else { return }
      let division = store.births.division.take()
      guard apply(store.dequeue(), resultingIn: division?.half.removeResult() ?? nil, into: &output) else { return }
      if let child = division?.child { splitApplied(child, into: &output) }
      commitUntilSplit(upTo: offset, into: &output)
    }
  }

  /// It does nothing if a received snapshot already contains the split.
  private func beginDivision() {
    guard let child = UnbornChild(of: state, at: store.queue[0]) else { return }
    store.births.division = (child, store.compute { child.makeParentState() })
    // The followers divide at the same time, and the child has no majority until they have.
    group.announceCommit(into: &consensus)
  }

  private func commitUntilSplit(upTo offset: Offset, into output: inout ReplicaOutput) {
    var moved = false
    var hasCommands = false
    while !store.queue.isEmpty, store.queue[0].last <= offset, !store.queue[0].isSplit {
      moved = true
      let appended = store.dequeue()
      guard appended.bytes.isEmpty || apply(appended, into: &output) else { return }
      if !answers.outcomes.isEmpty { hasCommands = true }
      answers.answer(appended.pendingReplies)
    }
    guard moved else { return }
    admission.gate.discardApplied(upTo: committed)
    answers.flush(into: &output)
    if hasCommands { learnSettingsOfLog(into: &output) }
    if hasCommands, isServing { featureHost.announce(.applied) }
    feeds.push(
      settings.shard, upTo: committed, expired: store.state.expiry.expiredUpTo, counting: &counters, into: &output)
  }

  /// Returns false if the state cannot apply an entry. Then nothing more is served from this shard.
  private func apply(
    _ appended: PendingAppend, resultingIn computed: ShardState? = nil, into output: inout ReplicaOutput
  ) -> Bool {
    answers.outcomes.clear()
    let before = committed
    if let computed, before >= settings.inherited { state = computed }
    // Inherited entries would result in the state of the parent.
    let problem = before < settings.inherited ? .erased(before.next) : applyEntries(appended.bytes)
    if let problem {
      if case .erased = problem {
        answers.refuse(appended.pendingReplies, .unknownOutcome)
        beginRepair(.outdated("\(problem)"), into: &output)
        return false
      }
      answers.refuse(appended.pendingReplies, .journalFailed("\(problem)"))
      fail("\(problem)", into: &output)
      return false
    }
    if settings.reportsCommits { output.commits.append(appended.bytes) }
    store.keep(appended, newEntries: committed.value - before.value, hasCommands: !answers.outcomes.isEmpty)
    return true
  }

  private func applyEntries(_ bytes: Bytes) -> ShardStateError? {
    let hasFeeds = !feeds.isEmpty
    if hasFeeds { feeds.beginBatch() }
    let problem: ShardStateError? = bytes.withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.offset <= state.applied {
          // A received snapshot, or the computed state, already contains this entry.
          at += entry.length
          continue
        }
        do throws(ShardStateError) {
          try store.state.apply(entry, outcomes: &answers.outcomes)
        } catch { return error }
        let end = at + entry.length
        if hasFeeds, entry.kind == .record { feeds.offer(entry.topic, at: at..<end, of: bytes) }
        at = end
      }
      return nil
    }
    if hasFeeds { feeds.endBatch(bytes) }
    return problem
  }
}
