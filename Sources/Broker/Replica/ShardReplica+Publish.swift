internal import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Publishing: checks the records, stamps copies of them, and appends these.
extension ShardReplica {
  /// `followsUnanswered` is nil for a batch of the replica itself.
  func publish(
    _ batch: PublishBatch, from edge: EdgeReactorID, followsUnanswered: Bool? = nil, wall: WallTime,
    into output: inout ReplicaOutput
  ) {
    var refusal = publishRefusal(batch.records.count)
    if let followsUnanswered {
      refusal = admission.order.refusal(refusal, from: edge, followsUnanswered: followsUnanswered)
    }
    if let refusal {
      answers.refuseAll(batch, from: edge, refusal, into: &output)
      return
    }
    var batch = batch
    if let refusal = space.refusal(from: .low, bytes: batch.records.count) {
      if followsUnanswered != nil, refusal.isRetryable { admission.order.add(edge) }
      let (rest, results) = space.refuseMessages(of: batch, refusal)
      counters.refused += UInt64(batch.entries.count - rest.entries.count)
      answers.add(edge, results)
      answers.flush(into: &output)
      batch = rest
      if batch.entries.isEmpty { return }
    }
    var records = ByteBuffer(capacity: batch.records.count + ReplicaStore.footerRoom)
    let next = store.log.next
    var results: [PublishResult] = []
    results.reserveCapacity(batch.entries.count)
    let accepted = admission.admit(batch, to: store, term: group.term, wall: wall, into: &records, &results)
    counters.published += UInt64(accepted)
    var bytes = Bytes()
    var cost = 0
    if accepted > 0 {
      counters.publishedBytes += UInt64(records.count)
      cost = records.capacity
      bytes = store.log.append(records, into: &output.disk)
    } else if store.queue.isEmpty {
      // These results do not depend on uncommitted entries.
      answers.add(edge, results)
      answers.flush(into: &output)
      return
    }
    store.enqueue(
      PendingAppend(
        first: accepted > 0 ? next : store.lastAppended, last: store.lastAppended, bytes: bytes, cost: cost,
        pendingReplies: .results(edge, results)))
    if accepted > 0 { propose(bytes) }
  }

  /// Why nothing can be appended now, or nil.
  var appendRefusal: ShardError? {
    if let failure { return .journalFailed(failure) }
    if maintenance.isClosing { return .notLeader(nil) }
    if repair.isActive { return readRefusal }
    if hasUnappliedSplit { return consensusRefusal() ?? .electing }
    switch store.log.admission {
    // The followers can commit without this replica. What its own disk lacks stays in memory.
    case .accepting:
      return consensusRefusal() ?? (store.log.undurableBytes > settings.maximumPendingBytes ? .overloaded : nil)
    case .full: return .diskFull
    case .failed(let error): return .journalFailed("\(error)")
    case .damaged(let damage): return .journalFailed("\(damage)")
    }
  }

  private func publishRefusal(_ count: Int) -> ShardError? {
    if let refusal = appendRefusal { return refusal }
    return store.pendingBytes > 0 && store.pendingBytes + count > settings.maximumPendingBytes ? .overloaded : nil
  }
}
