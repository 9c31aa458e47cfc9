internal import Core
internal import FeatureKit

/// How far a command has come that must visit whole tables.
///
/// All replicas must change the same rows at the same offset, so this loop cannot be a job that measures its time. Each
/// command does a fixed amount of work, and the leader repeats it until the loop has ended.
struct Sweep {
  enum Part: UInt8 {
    /// The parts of `forgetTopics`, in their order. The rows of a feature come before their topics: without its topic,
    /// a row would seem never to have had messages.
    case keys, deposits, rows, hidden, deleted, starts, topics
    /// The only part of `eraseDeleted`.
    case names

    var next: Part? { self == .topics ? nil : Part(rawValue: rawValue + 1) }
  }

  var part: Part
  /// The arguments of the command that has begun it. They stay the same under a new leader.
  let offset: Offset
  var bytes: UInt64 = 0
  /// The rows of the part below this index were not visited yet.
  var remaining = Int.max
}

extension ShardState {
  /// What a row counts in `ShardCommand.workPerSweep`.
  private enum Work: Int {
    case look = 1, lookup = 4, removal = 10, digest = 20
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
      topics.ownedBytes.release(OwnedBytes.deleted, before: first)
      visibility.forgetMessages(before: first)
    }
    forgetting = advance(forgetting ?? Sweep(part: .keys, offset: first), at: time)
  }

  /// Erasing begins when all names are hidden, because the snapshots that it waits for must not have them.
  mutating func eraseDeleted(upTo offset: Offset, bytes: UInt64, at time: WallTime) {
    let sweep = hiding ?? Sweep(part: .names, offset: min(offset, applied), bytes: bytes)
    hiding = advance(sweep, at: time)
    guard hiding == nil else { return }
    deletions.allowErasing(upTo: sweep.offset, bytes: sweep.bytes, at: time)
    topics.ownedBytes.release(OwnedBytes.deleted, before: sweep.offset.next)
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
    case .hidden: visibility.hidden.count
    case .starts, .names: visibility.starts.count
    case .topics: topics.count
    }
  }

  /// Some parts are sorted by age. They lose their oldest row, and return nil if that is still needed.
  private mutating func visit(_ index: Int, of part: Sweep.Part, _ offset: Offset, _ time: WallTime) -> Work? {
    switch part {
    case .keys: return keys.publishers.removeOldest(ifExpiredAt: time) ? .removal : nil
    case .deposits: return topics.accounts.releaseOldestDeposit(ifBefore: offset) ? .lookup : nil
    case .deleted: return visibility.deletedTopics.removeOldest(ifBefore: offset) ? .lookup : nil
    case .rows:
      let wasRemoved = tables.forget(rowAt: index, before: offset) { [topics] in topics.newest($0) }
      return wasRemoved ? .removal : .lookup
    case .hidden: return visibility.hidden.forget(at: index, before: offset) ? .removal : .look
    case .starts:
      guard visibility.starts[at: index] < offset else { return .look }
      guard !isInUse(startAt: index, since: offset) else { return .lookup }
      visibility.removeStart(at: index)
      return .removal
    case .topics: return topics.forget(at: index, before: offset, time, newest: &forgottenUpTo) ? .removal : .look
    case .names:
      guard visibility.hidden.count < HiddenTopics.maximumCount else { return nil }
      guard visibility.starts[at: index] <= offset else { return .look }
      guard !isInUse(startAt: index, since: Offset(1)) else { return .lookup }
      visibility.hideName(at: index)
      return .digest
    }
  }

  private func isInUse(startAt index: Int, since first: Offset) -> Bool {
    visibility.starts.withKey(at: index) { topics.newest($0) >= first || tables.ofTopics?.hasRow(for: $0) == true }
  }
}
