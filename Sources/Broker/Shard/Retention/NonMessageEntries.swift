internal import Core

/// The offsets of the log entries that are not messages. With them, the messages between two offsets can be counted
/// even after they have expired.
///
/// Only the latest of these entries are stored. Earlier messages cannot be counted.
struct NonMessageEntries {
  /// When there are twice as many runs, the older half is removed.
  static let keptRuns = 1024

  struct Run {
    var first: Offset
    var last: Offset
  }

  private(set) var runs: [Run] = []
  /// All such entries after this offset are known.
  private(set) var knownAfter = Offset.zero

  init() {}

  init(unknownUpTo offset: Offset) { knownAfter = offset }

  init?(runs: [Run], knownAfter: Offset) {
    var end = knownAfter
    for run in runs {
      guard run.first > end, run.last >= run.first else { return nil }
      end = run.last
    }
    self.runs = runs
    self.knownAfter = knownAfter
  }

  mutating func append(_ offset: Offset) {
    if let last = runs.last, last.last.next == offset {
      runs[runs.count - 1].last = offset
      return
    }
    runs.append(Run(first: offset, last: offset))
    guard runs.count >= Self.keptRuns * 2 else { return }
    knownAfter = runs[Self.keptRuns - 1].last
    runs.removeFirst(Self.keptRuns)
  }

  /// The number of such entries after `from` and up to `to`, or nil if it is unknown.
  func count(after from: Offset, upTo to: Offset) -> UInt64? {
    guard from >= knownAfter, from <= to else { return nil }
    var count: UInt64 = 0
    for run in runs where run.last > from && run.first <= to {
      count += min(run.last, to).value - max(run.first, from.next).value + 1
    }
    return count
  }
}

extension NonMessageEntries: StateTable {
  var memory: Int { MemoryLayout<Run>.stride * runs.count }
}
