internal import Core
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// Publishing: checks the records, stamps copies of them, and appends these.
extension ShardReplica {
  /// The journal appends a footer to the entries. With this much room, it need not copy them.
  static var footerRoom: Int { 64 }

  func publish(_ batch: PublishBatch, from edge: EdgeReactorID, wall: WallTime, into output: inout ReplicaOutput) {
    if let refusal = publishRefusal(batch.records.count) {
      refuseAll(batch, from: edge, refusal, into: &output)
      return
    }
    var batch = batch
    if let refusal = spaceRefusal(from: .low, bytes: batch.records.count) {
      batch = refuseMessages(of: batch, from: edge, refusal, into: &output)
      if batch.entries.isEmpty { return }
    }
    var records = ByteBuffer(capacity: batch.records.count + ShardReplica.footerRoom)
    stamped = max(stamped, wall)
    let next = log.next
    var results: [PublishResult] = []
    results.reserveCapacity(batch.entries.count)
    let accepted = admit(batch, into: &records, from: next, &results)
    counters.published += UInt64(accepted)
    var bytes = Bytes()
    var cost = 0
    if accepted > 0 {
      counters.publishedBytes += UInt64(records.count)
      cost = records.capacity
      bytes = log.append(records, into: &output.disk)
    } else if queue.isEmpty {
      // These results do not depend on uncommitted entries.
      answer(edge, results)
      flushAnswers(into: &output)
      return
    }
    pendingBytes += cost
    queue.append(
      PendingAppend(
        first: accepted > 0 ? next : lastAppended, last: lastAppended, bytes: bytes, cost: cost, pendingReplies: .results(edge, results)))
    if accepted > 0 { propose(bytes) }
  }

  /// Decides on every record. The accepted ones are copied to `records` and stamped. Returns their number.
  private func admit(_ batch: PublishBatch, into records: inout ByteBuffer, from next: Offset, _ results: inout [PublishResult]) -> Int {
    let (entries, target) = (batch.entries, records.reserve(batch.records.count))
    var offset = next
    let kept = batch.records.withUnsafeBytes { memory -> Int in
      guard let base = memory.baseAddress else { return 0 }
      var from = 0
      var to = 0
      // The records before `from` that share the decision about the last record of their request.
      var (parts, partBytes) = (0, 0)
      for (index, entry) in entries.enumerated() {
        precondition(entry.length >= RecordLayout.headerSize && entry.length <= memory.count - from, "the lengths in the batch are wrong")
        let record = RecordView(trusting: base + from)
        precondition(record.length == entry.length, "the lengths in the batch are wrong")
        from += entry.length
        if StreamChange.partIndex(of: record) == parts, index + 1 < entries.count, entries[index + 1].continuesRequest {
          parts += 1
          partBytes += entry.length
          continue
        }
        let last = Offset(offset.value + UInt64(parts))
        let outcome: PublishResult.Outcome
        switch gate.admit(record, parts: parts, expectedHead: entry.expectedHead, at: last, time: stamped, over: &stateStorage.state) {
        case .accept(var previous):
          let length = partBytes + entry.length
          (target + to).copyMemory(from: base + from - length, byteCount: length)
          while offset <= last {
            if !settings.topicRetention.isEmpty { settings.topicRetention.limitTimeToLive(ofRecordAt: target + to) }
            RecordStamp(offset: offset, previous: previous, time: stamped, term: group.term).stamp(target + to)
            to += RecordView(trusting: target + to).length
            (previous, offset) = (offset, offset.next)
          }
          outcome = .accepted(last, stamped)
        case .duplicate(let use):
          counters.duplicates += 1
          outcome = .duplicate(use.offset, use.time)
        case .retryTooLate:
          counters.refused += 1
          outcome = .refused(.retryTooLate)
        case .headMoved(let head):
          counters.refused += 1
          outcome = .refused(.headMoved(head))
        case .retainedFull:
          counters.refused += 1
          outcome = .refused(.retainedFull)
        case .closed(let newest):
          counters.refused += 1
          outcome = .refused(.topicClosed(newest))
        case .streamRefused(let refusal):
          counters.refused += 1
          outcome = .refused(.streamRefused(refusal))
        }
        for part in index - parts..<index where entries[part].wantsAnswer {
          results.append(PublishResult(ticket: entries[part].ticket, outcome: outcome))
        }
        if entry.wantsAnswer { results.append(PublishResult(ticket: entry.ticket, outcome: outcome)) }
        (parts, partBytes) = (0, 0)
      }
      precondition(from == memory.count, "the lengths in the batch are wrong")
      return to
    }
    records.advance(kept)
    return Int(offset.value - next.value)
  }

  /// Why nothing can be appended now, or nil.
  var appendRefusal: ShardError? {
    if let failure { return .journalFailed(failure) }
    if isClosing { return .notLeader(nil) }
    if repair != nil { return readRefusal }
    switch log.admission {
    case .accepting: return consensusRefusal()
    case .full: return .diskFull
    case .failed(let error): return .journalFailed("\(error)")
    case .damaged(let damage): return .journalFailed("\(damage)")
    }
  }

  private func publishRefusal(_ count: Int) -> ShardError? {
    if let refusal = appendRefusal { return refusal }
    return pendingBytes > 0 && pendingBytes + count > settings.maximumPendingBytes ? .overloaded : nil
  }

  private func refuseAll(_ batch: PublishBatch, from edge: EdgeReactorID, _ refusal: ShardError, into output: inout ReplicaOutput) {
    counters.refused += UInt64(batch.entries.count)
    var results: [PublishResult] = []
    for entry in batch.entries where entry.wantsAnswer {
      results.append(PublishResult(ticket: entry.ticket, outcome: .refused(refusal)))
    }
    answer(edge, results)
    flushAnswers(into: &output)
  }
}
