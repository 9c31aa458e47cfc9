internal import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Turns the records that a leader receives into entries of its log: asks the gate about each, and gives it its offset
/// and its time.
struct PublishAdmission {
  var gate = PublishGate()
  var order = BatchOrder()
  private(set) var writers = LargestWriters()
  var prefixes = BusiestPrefixes()
  /// The newest time stamp. Later ones are never lower.
  private var newestStamp: WallTime

  init(time: WallTime) { newestStamp = time }

  mutating func use(_ rules: RetentionRules) {
    guard rules != gate.rules else { return }
    gate.rules = rules
    writers.use(rules)
  }

  /// Returns the time stamp for an entry that is appended at this time.
  @discardableResult mutating func stamp(_ wall: WallTime) -> WallTime {
    newestStamp = max(newestStamp, wall)
    return newestStamp
  }

  /// Decides on every record. The accepted ones are copied to `records` and stamped. Returns their number.
  mutating func admit(
    _ batch: PublishBatch, to store: ReplicaStore, term: Term, wall: WallTime, into records: inout ByteBuffer,
    _ results: inout [PublishResult]
  ) -> Int {
    let next = store.log.next
    let stamped = stamp(wall)
    let entries = batch.entries
    let target = records.reserve(batch.records.count)
    var offset = next
    let kept = batch.records.withUnsafeBytes { memory -> Int in
      guard let base = memory.baseAddress else { return 0 }
      var from = 0
      var to = 0
      // The records before `from` that share the decision about the last record of their request.
      var parts = 0
      var partBytes = 0
      for (index, entry) in entries.enumerated() {
        precondition(
          entry.length >= RecordLayout.headerSize && entry.length <= memory.count - from,
          "the lengths in the batch are wrong")
        let record = RecordView(trusting: base + from)
        precondition(record.length == entry.length, "the lengths in the batch are wrong")
        from += entry.length
        if TopicChange.isPart(parts, record), index + 1 < entries.count, entries[index + 1].continuesRequest {
          parts += 1
          partBytes += entry.length
          continue
        }
        let last = Offset(offset.value + UInt64(parts))
        var lacksPredecessor = false
        if let predecessor = entry.predecessor {
          let key = batch.predecessorKeys[Int(predecessor)]
          lacksPredecessor = !gate.hasMessage(withKey: key, on: record.topic, at: stamped, over: &store.state)
        }
        let outcome: PublishResult.Outcome
        switch gate.admit(
          record, parts: parts, partBytes: partBytes, expectedHead: entry.expectedHead,
          expectsValue: entry.expectsValue,
          lacksPredecessor: lacksPredecessor, isFromServer: entry.isFromServer, at: last, time: stamped,
          over: &store.state)
        {
        case .accept(var previous):
          let length = partBytes + entry.length
          writers.add(length, of: record, under: gate.rules)
          prefixes.add(record.topic, at: last)
          (target + to).copyMemory(from: base + from - length, byteCount: length)
          while offset <= last {
            RecordStamp(offset: offset, previous: previous, time: stamped, term: term).stamp(target + to)
            to += RecordView(trusting: target + to).length
            previous = offset
            offset = offset.next
          }
          outcome = .accepted(last, stamped)
        case .duplicate(let use):
          store.counters.duplicates += 1
          outcome = .duplicate(use.offset, use.time)
        case .retryTooLate:
          store.counters.refused += 1
          outcome = .refused(.retryTooLate)
        case .headMoved(let head):
          store.counters.refused += 1
          outcome = .refused(.headMoved(head))
        case .predecessorMissing:
          store.counters.refused += 1
          outcome = .refused(.predecessorMissing)
        case .memoryFull:
          store.counters.refused += 1
          outcome = .refused(.memoryFull)
        case .ownerFull:
          store.counters.refused += 1
          let numbers = gate.userLimitRefusal(of: record, at: stamped, over: &store.state)
          outcome = .refused(.userLimitReached(numbers))
        case .keysFull:
          store.counters.refused += 1
          outcome = .refused(.keysFull)
        case .closed(let newest):
          store.counters.refused += 1
          outcome = .refused(.topicClosed(newest))
        case .changeRefused(let refusal):
          store.counters.refused += 1
          outcome = .refused(refusal)
        }
        for part in index - parts..<index where entries[part].wantsAnswer {
          results.append(PublishResult(ticket: entries[part].ticket, outcome: outcome))
        }
        if entry.wantsAnswer { results.append(PublishResult(ticket: entry.ticket, outcome: outcome)) }
        parts = 0
        partBytes = 0
      }
      precondition(from == memory.count, "the lengths in the batch are wrong")
      return to
    }
    records.advance(kept)
    return Int(offset.value - next.value)
  }
}
