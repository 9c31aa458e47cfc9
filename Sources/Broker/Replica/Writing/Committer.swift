internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Applies committed entries to the shard's state. An appended entry has no visible effect before that.
///
/// One commit can amount to a second of work, for example when a replica catches up or thousands of clients have waited
/// for one sync. So the committer pauses when its time slice is used up, and the owner resumes it in the next turn.
final class Committer {
  /// With a larger backlog, the committer does not pause. A follower acknowledges entries before it applies them, so
  /// nothing else would slow its leader down.
  private static var largestBacklogBytes: Int { 16 << 20 }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let service: ShardService
  private let splits: SplitController
  private let marker: EntryMarker

  init(_ role: ReplicaRole, _ service: ShardService, _ splits: SplitController) {
    store = role.store
    self.role = role
    self.service = service
    self.splits = splits
    marker = EntryMarker(role.settings)
  }

  private var answers: PendingAnswers { service.writer.answers }
  private var feeds: FeedService { service.feeds }

  /// Commits everything up to `offset`: applies it to the state, answers the waiting requests, and pushes to the feeds.
  /// With `hasTime`, at least one append is applied, so that the replica advances however short its time slice is.
  func commit(upTo offset: Offset, hasTime: Bool = false, into output: inout ReplicaOutput) {
    precondition(offset <= role.group.committed, "subscribers would see entries that a new leader can replace")
    store.hasCommitBacklog = false
    store.commitSlice.measure { commitWithSplits(upTo: offset, hasTime: hasTime, into: &output) }
  }

  private var mustPause: Bool { store.pendingBytes <= Self.largestBacklogBytes && store.commitSlice.isUsedUp }

  private func commitWithSplits(upTo offset: Offset, hasTime: Bool, into output: inout ReplicaOutput) {
    commitUntilSplit(upTo: offset, hasTime: hasTime, into: &output)
    while store.hasUnappliedSplit, store.queue[0].isSplit, store.queue[0].last <= offset {
      if !store.isDividing { beginDivision() }
      guard store.births.division?.half.isDone != false else { return }
      let division = store.births.division.take()
      guard apply(store.dequeue(), resultingIn: division?.half.removeResult() ?? nil, into: &output) else { return }
      if let child = division?.child { splits.splitApplied(child, into: &output) }
      commitUntilSplit(upTo: offset, hasTime: false, into: &output)
    }
  }

  /// Begins to compute the parent's half of the state, unless a received snapshot already contains the split.
  private func beginDivision() {
    assert(store.queue[0].first == store.queue[0].last, "a split must be alone in its append")
    guard var child = UnbornChild(of: store.state, at: store.queue[0], marker: marker) else { return }
    let half = store.compute { [child] in child.makeParentState() }
    if !half.isDone { store.backgroundWork.append(child.beginComputing()) }
    store.births.division = (child, half)
    // The child has no majority until the followers have divided, too. They should not wait for the next heartbeat.
    role.group.announceCommit(into: &role.consensus)
  }

  private func commitUntilSplit(upTo offset: Offset, hasTime: Bool, into output: inout ReplicaOutput) {
    var moved = false
    var hasCommands = false
    while !store.queue.isEmpty, store.queue[0].last <= offset, !store.queue[0].isSplit {
      if moved || !hasTime, mustPause {
        store.hasCommitBacklog = true
        break
      }
      moved = true
      let appended = store.dequeue()
      guard appended.bytes.isEmpty || apply(appended, into: &output) else { return }
      if !answers.outcomes.isEmpty { hasCommands = true }
      answers.answer(appended.pendingReplies)
    }
    guard moved else { return }
    service.writer.finishCommit(into: &output)
    if hasCommands { service.cluster.learnSettingsOfLog(into: &output) }
    if hasCommands, role.isServing { service.features.host.announce(.applied) }
    feeds.pushOffered(into: &output)
  }

  /// Returns false if the state cannot apply an entry. Then nothing more is served from this shard.
  private func apply(
    _ appended: PendingAppend, resultingIn computed: ShardState? = nil, into output: inout ReplicaOutput
  ) -> Bool {
    answers.outcomes.clear()
    let before = store.committed
    if let computed, before >= role.settings.inherited {
      precondition(computed.applied == before.next, "entries were applied while the state was divided")
      store.state = computed
    }
    // A child that replayed the entries from before its split would end up with its parent's state. So treat those
    // entries as erased, which makes the child fetch a snapshot.
    var appended = appended
    let problem = before < role.settings.inherited ? .erased(before.next) : applyEntries(of: &appended)
    if let problem {
      if case .erased(let offset) = problem {
        answers.refuse(appended.pendingReplies, .unknownOutcome)
        service.beginRepair(.outdated(.erased(offset)), into: &output)
        return false
      }
      answers.refuse(appended.pendingReplies, .journalFailed("\(problem)"))
      service.fail("\(problem)", into: &output)
      return false
    }
    if service.features.observesTurns { service.features.host.announce(committed: appended.bytes) }
    if role.settings.reportsCommits { output.commits.append(appended.bytes) }
    store.keep(appended, newEntries: store.committed.value - before.value, hasCommands: !answers.outcomes.isEmpty)
    return true
  }

  /// Applies the entries of one append. On a follower, an append can hold many commands that take milliseconds each. If
  /// the time runs out after a command, `appended` is cut there and the rest goes back into the queue.
  private func applyEntries(of appended: inout PendingAppend) -> ShardStateError? {
    let bytes = appended.bytes
    let isDivisible = if case .noReply = appended.pendingReplies { true } else { false }
    var pausedAt: Int?
    let hasFeeds = !feeds.isEmpty
    if hasFeeds { feeds.beginBatch() }
    let problem: ShardStateError? = bytes.withUnsafeBytes { memory in
      var at = 0
      defer { marker.clear() }
      for entry in RecordSequence(trusting: memory) {
        if entry.offset <= store.state.applied {
          // A received snapshot, or the computed state, already contains this entry.
          at += entry.length
          continue
        }
        marker.mark(entry)
        do throws(ShardStateError) {
          try store.state.apply(entry, outcomes: &answers.outcomes)
        } catch { return error }
        let end = at + entry.length
        if hasFeeds, entry.kind == .record { feeds.offer(entry.topic, at: at..<end, of: bytes) }
        if hasFeeds, entry.kind == .record, entry.isSilent { feeds.offer(silent: entry) }
        at = end
        if entry.kind == .command, isDivisible, end < memory.count, mustPause {
          pausedAt = end
          break
        }
      }
      return nil
    }
    if hasFeeds { feeds.endBatch(bytes) }
    if let pausedAt { store.putBack(appended.removeEntries(after: store.committed, at: pausedAt)) }
    return problem
  }
}
