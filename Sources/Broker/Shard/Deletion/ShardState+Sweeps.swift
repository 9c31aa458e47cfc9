internal import Core
internal import FeatureKit

/// The progress of a command that must visit whole tables.
///
/// All replicas must change the same rows at the same offset, so this loop cannot be a job with a time limit. Instead,
/// each command does a fixed amount of work, and the leader repeats the command until the sweep is complete.
struct Sweep {
  enum Part: UInt8 {
    /// The parts of `forgetTopics`, in their order. The rows of a feature come before their topics: without its topic,
    /// a row would seem never to have had messages.
    case keys, deposits, rows, deleted, starts, topics
    /// The only part of `eraseDeleted`.
    case names

    var next: Part? { self == .topics ? nil : Part(rawValue: rawValue + 1) }
  }

  var part: Part
  /// The arguments of the command that started the sweep. A new leader continues with the same arguments.
  let offset: Offset
  var bytes: UInt64 = 0
  /// The rows of the part below this index were not visited yet.
  var remaining = Int.max
}

extension ShardState {
  /// The cost of visiting a row, in the units of `ShardCommand.workPerSweep`.
  private enum Work: Int {
    case look = 1, lookup = 4, removal = 10
  }

  /// Whether `forgetTopics` has started a pass over the topics and not finished it.
  public var isForgetting: Bool { forgetting != nil }

  /// The command that the leader must repeat, because it has not finished its work.
  public var unfinishedCommand: ShardCommand? {
    if let hiding { return .eraseDeleted(upTo: hiding.offset, bytes: hiding.bytes) }
    return forgetting.map { .forgetTopics(before: $0.offset) }
  }

  mutating func forgetTopics(before first: Offset, at time: WallTime) {
    if forgetting == nil {
      topics.ownedBytes.runs.release(OwnedBytes.Runs.deleted, before: first)
      visibility.forgetMessages(before: first)
      expiry.needsSweep = false
    }
    removeExpiredSums()
    forgetting = advance(forgetting ?? Sweep(part: .keys, offset: first), at: time)
    if forgetting == nil { expiry.endChange() }
  }

  /// Forgets the names of deleted topics, and then allows the replicas to erase their messages. Erasing waits for new
  /// snapshots. If it began earlier, these would keep the names on the disk.
  mutating func eraseDeleted(upTo offset: Offset, bytes: UInt64, at time: WallTime) {
    let sweep = hiding ?? Sweep(part: .names, offset: min(offset, applied), bytes: bytes)
    hiding = advance(sweep, at: time)
    guard hiding == nil else { return }
    deletions.allowErasing(upTo: sweep.offset, bytes: sweep.bytes, at: time)
    topics.ownedBytes.runs.release(OwnedBytes.Runs.deleted, before: sweep.offset.next)
  }

  /// Returns nil at the end.
  private mutating func advance(_ sweep: Sweep, at time: WallTime) -> Sweep? {
    var sweep = sweep
    var done = 0
    sweep.remaining = min(sweep.remaining, rowCount(of: sweep.part))
    while done < ShardCommand.workPerSweep {
      if sweep.remaining > 0, let work = visit(sweep.remaining - 1, of: sweep.part, sweep.offset, time) {
        sweep.remaining -= 1
        done += work.rawValue
      } else {
        guard let next = sweep.part.next else { return nil }
        sweep.part = next
        sweep.remaining = rowCount(of: next)
      }
    }
    return sweep
  }

  private func rowCount(of part: Sweep.Part) -> Int {
    switch part {
    case .keys, .deposits, .deleted: .max
    case .rows: tables.topicCount
    case .starts, .names: visibility.starts.count
    case .topics: topics.count
    }
  }

  /// Some parts are sorted by age. They lose their oldest row, and return nil if that is still needed.
  private mutating func visit(_ index: Int, of part: Sweep.Part, _ offset: Offset, _ time: WallTime) -> Work? {
    switch part {
    case .keys: return keys.publishers.removeOldest(ifExpiredAt: time) ? .removal : nil
    case .deposits:
      // A deposit does not know its topic, and so not its rule. If it waited for all rules, one that keeps messages for
      // ever would never let it go. So it is released as soon as any rule has passed it.
      return topics.accounts.releaseOldestDeposit(ifBefore: max(offset, expiry.expiredUpTo.next)) ? .lookup : nil
    case .deleted: return forgetOldestDeletedTopic(ifBefore: offset) ? .removal : nil
    case .rows:
      guard let first = tables.ofTopics?.withTopic(ofRowAt: index, { firstKept(of: $0, atLeast: offset) }) else {
        return nil
      }
      let wasRemoved = tables.forget(rowAt: index, before: first) { [topics] in topics.newest($0) }
      return wasRemoved ? .removal : .lookup
    case .starts:
      let first = visibility.starts.withKey(at: index) { firstKept(of: $0, atLeast: offset) }
      guard visibility.starts[at: index] < first else { return .look }
      guard !isInUse(startAt: index, since: first) else { return .lookup }
      visibility.removeStart(at: index)
      return .removal
    case .topics:
      let first = topics.withTopic(at: index) { firstKept(of: $0, atLeast: offset) }
      if expiry.isChanging { keepFormerStart(ofTopicAt: index) }
      if forgetTopic(at: index, before: first, time) { return .removal }
      return expiry.rules.areSpecific || expiry.isChanging ? .lookup : .look
    case .names:
      guard visibility.starts[at: index] <= offset else { return .look }
      guard !isInUse(startAt: index, since: Offset(1)) else { return .lookup }
      visibility.removeStart(at: index)
      return .removal
    }
  }

  private mutating func forgetTopic(at index: Int, before first: Offset, _ time: WallTime) -> Bool {
    var last = Offset.zero
    var table = exchange(&forgottenTopics, with: ForgottenTopics())
    let hasRemoved = topics.forget(at: index, before: first, time) { topic, head in
      table.add(topic, endingAt: head.newest)
      last = head.newest
    }
    forgottenTopics = table
    forgottenUpTo = max(forgottenUpTo, last)
    return hasRemoved
  }

  private func firstKept(of topic: UnsafeRawBufferPointer, atLeast first: Offset) -> Offset {
    max(first, expiry.start(of: topic).next)
  }

  private mutating func keepFormerStart(ofTopicAt index: Int) {
    let start = topics.withTopic(at: index, expiry.formerStart)
    guard start > topics.head(at: index).floor else { return }
    topics.setFloor(at: index, to: start)
    // A raised floor looks like the start of the topic, so record the earlier messages as a forgotten topic.
    let last = min(start, topics.head(at: index).newest)
    let topic = topics.withTopic(at: index) { Bytes(copying: $0) }
    topic.withUnsafeBytes { forgottenTopics.add($0, endingAt: last) }
    forgottenUpTo = max(forgottenUpTo, start)
  }

  /// Forgets where the oldest deleted topic ended. A reader with an older cursor must still learn that it has missed
  /// something, so the loss is now reported as expired messages of the topic's rule.
  mutating func forgetOldestDeletedTopic(ifBefore first: Offset) -> Bool {
    guard let oldest = visibility.deletedTopics.removeOldest(ifBefore: first) else { return false }
    let rule = oldest.disguisedName.withUnsafeBytes { name in
      expiry.rules.all.firstIndex { $0.topics.filter.map(DeletedTopics.disguise)?.matches(name) != false }
    }
    expiry.lose(oldest.last, ofRule: rule ?? 0, at: oldest.cause)
    forgottenUpTo = max(forgottenUpTo, oldest.last)
    return true
  }

  private func isInUse(startAt index: Int, since first: Offset) -> Bool {
    visibility.starts.withKey(at: index) { topics.newest($0) >= first || tables.ofTopics?.hasRow(for: $0) == true }
  }
}
