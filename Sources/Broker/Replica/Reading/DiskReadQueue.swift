public import Core
public import ShardAPI

/// Who waits for a read from the disk.
public enum DiskReadPriority: Hashable, Sendable {
  /// The replica itself or a follower. Such work has one read at a time, and is never dropped.
  case replica
  /// The last messages, a history, or a feed of an edge.
  case interactive(AccountID)
  /// A subscriber that catches up.
  case catchingUp(AccountID)
}

/// The order in which the threads of a broker read for all its shards.
///
/// The priorities take turns, and within each priority the accounts take turns. So even thousands of subscribers that
/// catch up delay another read by at most one read, and no priority can starve another.
public struct DiskReadQueue<Job> {
  private typealias Line = FairQueue<AccountID, (job: Job, dropsAt: Instant?)>

  /// Which queue is served in each turn. A history needs many small reads, one after the other, so its queue gets every
  /// other turn.
  private static var turns: [Int] { [1, 0, 1, 2] }

  private var lines = [Line(), Line(), Line()]
  private var turn = 0

  public init() {}

  public mutating func add(_ job: Job, for purpose: DiskReadPriority, at now: Instant) {
    let end = now + ReplicaReader.longestWait
    switch purpose {
    case .replica: lines[0].append((job, nil), for: .node)
    case .interactive(let account): lines[1].append((job, end), for: account)
    case .catchingUp(let account): lines[2].append((job, end), for: account)
    }
  }

  /// Returns the next job, and whether an edge can still be waiting for it.
  public mutating func next(at now: Instant) -> (job: Job, isAwaited: Bool)? {
    for _ in Self.turns {
      let line = Self.turns[turn]
      turn = (turn + 1) % Self.turns.count
      if let (job, dropsAt) = lines[line].popFirst() { return (job, dropsAt.map { now < $0 } ?? true) }
    }
    return nil
  }
}
