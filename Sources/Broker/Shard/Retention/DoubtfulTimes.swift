internal import Core

/// The periods in which a shard may have stamped its messages with too early a time.
///
/// A virtual machine that wakes after a weekend finds its clock 60 hours ahead. That may be a wrong clock, so the node
/// keeps its old time for a minute. The messages of that minute would then be 60 hours old, and expire. Their stamps
/// cannot change any more, so their age counts from the end of the doubt instead.
///
/// The beginning is in the log too, because a node that restarts takes the new time at once and knows of no jump.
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
