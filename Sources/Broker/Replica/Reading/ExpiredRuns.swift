internal import Core

/// Long runs of messages of one topic whose own time to live has passed, as backward reads have found them.
///
/// A history or the last messages can lie behind any number of those. The replica remembers them, so that only the first
/// reader pays for passing them. Forgetting a run costs only time.
struct ExpiredRuns {
  let shortestRun: Int
  private let mostRuns: Int

  /// By the newest message of a run, the message of its topic before it. For lookups only.
  private var runs: [Offset: Offset] = [:]
  private var cuts: UInt64 = 0

  init(_ limits: ReplicaReadLimits) { (shortestRun, mostRuns) = (limits.shortestExpiredRun, limits.expiredRuns) }

  func previous(ofRunFrom newest: Offset) -> Offset? { runs.isEmpty ? nil : runs[newest] }

  mutating func note(from newest: Offset, previous: Offset) {
    if runs.count >= mostRuns, runs[newest] == nil { runs = [:] }
    // Another read may be further ahead.
    runs[newest] = min(previous, runs[newest] ?? previous)
  }

  /// After a reset of the log, an offset can name another message.
  mutating func forget(unless cuts: UInt64) {
    if exchange(&self.cuts, with: cuts) != cuts { runs = [:] }
  }
}
