/// The clock of an event loop that stops while the loop is paused. It is the only place that detects a pause.
///
/// A process stands still when its machine swaps, its container is throttled, or it gets SIGSTOP. Suppose that this
/// takes ten seconds. By the monotonic clock, every client, peer and disk has then been silent for ten seconds,
/// although their answers wait in the sockets. The node would publish wills, declare healthy members dead, and report
/// that its disk hangs. By this clock, a quarter of a second has passed.
///
/// The kernel does not report a pause, so the loop looks at the clock often, and a long gap was one. A very long turn
/// counts too, because the loop hears nobody during it either.
public struct RunningClock: Sendable {
  /// Of a longer time between two looks at the clock, the rest was a pause.
  public static var longestStep: TimeSpan { .milliseconds(250) }
  /// A loop that waits for a timer wakes up this often, so that its sleep does not look like a pause.
  public static var longestSleep: TimeSpan { .milliseconds(100) }

  public private(set) var now: RunningInstant
  private var advancedAt: Instant

  public init(at start: Instant) {
    now = RunningInstant(nanoseconds: start.nanoseconds)
    advancedAt = start
  }

  /// For how long the clock has stood still, in total.
  public var pausedTime: TimeSpan { TimeSpan(nanoseconds: advancedAt.nanoseconds - now.nanoseconds) }

  public mutating func advance(to time: Instant) {
    now = now + min(time - advancedAt, Self.longestStep)
    advancedAt = time
  }
}

/// A point in time on the `RunningClock` of one event loop. Timers use it, and so do timeouts that blame another party
/// for its silence.
///
/// Use an `Instant` for what runs out whether or not this process runs: a leader's lease, a credential, the age of a
/// report. The two types cannot be compared or subtracted, so mixing them up does not compile.
public struct RunningInstant: Hashable, Comparable, Sendable {
  public var nanoseconds: Int64
  @inlinable public init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }

  public static let zero = RunningInstant(nanoseconds: 0)
  @inlinable public static func < (a: Self, b: Self) -> Bool { a.nanoseconds < b.nanoseconds }

  @inlinable public static func + (a: Self, b: TimeSpan) -> Self {
    Self(nanoseconds: (Instant(nanoseconds: a.nanoseconds) + b).nanoseconds)
  }

  @inlinable public static func - (a: Self, b: Self) -> TimeSpan {
    Instant(nanoseconds: a.nanoseconds) - Instant(nanoseconds: b.nanoseconds)
  }
}
