internal import Core

/// The periods in which a shard may have given its messages timestamps that are too early.
///
/// A virtual machine that resumes after a weekend finds its clock 60 hours ahead. The clock may be wrong, so the node
/// keeps its old time for 60 s. When it adopts the new time, the messages of that minute would be 60 hours old, and
/// expire. Their timestamps cannot be changed, so their age counts from the end of the period instead.
///
/// The start of a period is also recorded in the log, because a node that restarts adopts the new time at once and
/// never sees the jump.
public struct DoubtfulTimes: Equatable, Sendable {
  private struct Period: Equatable {
    var start: WallTime
    var end = DoubtfulTimes.never
  }

  /// Beyond this number, the stamps of the oldest period are trusted.
  static let maximumPeriods = 64
  private static let never = WallTime(milliseconds: .max)

  /// Oldest first. They do not overlap.
  private var periods: [Period] = []

  var isEmpty: Bool { periods.isEmpty }
  /// Whether the newest period has not ended.
  public var isOpen: Bool { periods.last?.end == Self.never }

  mutating func begin(at time: WallTime) {
    var start = time
    while let last = periods.last, last.end >= start { start = min(start, periods.removeLast().start) }
    periods = periods.suffix(Self.maximumPeriods - 1) + [Period(start: start)]
  }

  mutating func end(at time: WallTime) {
    if isOpen { periods[periods.count - 1].end = time }
  }

  /// The latest time at which a message with this stamp can have been published.
  func latestTime(of stamp: WallTime) -> WallTime {
    max(stamp, periods.last { $0.start <= stamp }?.end ?? stamp)
  }

  func coded(by c: Coder) -> Self {
    var times = self
    times.periods = c.list(periods, atMost: Self.maximumPeriods, blank: Period(start: .blank)) {
      Period(
        start: WallTime(milliseconds: c.number($0.start.milliseconds)),
        end: WallTime(milliseconds: c.number($0.end.milliseconds)))
    }
    return times
  }
}
