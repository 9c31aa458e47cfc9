/// A clock that stops while its event loop is paused. No other code detects pauses.
///
/// A process is paused when its machine swaps, its container is throttled, or it gets SIGSTOP. Suppose that a pause
/// lasts 10 s. By the monotonic clock, every client, peer and disk has then been silent for 10 s, although their
/// answers are waiting in the sockets. The node would publish wills, declare healthy members dead, and report that its
/// disk hangs. By this clock, only 250 ms have passed.
///
/// The kernel does not report pauses, so the event loop reads the clock often and treats any long interval as a pause.
/// A very long turn counts too, because the loop receives nothing during it either.
public struct RunningClock: Sendable {
  /// The most that the clock advances between two readings. The rest of a longer interval counts as a pause.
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

/// A point in time on the `RunningClock` of one event loop. Use it for timers, and for timeouts that conclude that
/// another party has gone silent.
///
/// Use an `Instant` for anything that expires even while this process is paused: a leader's lease, a credential, the
/// age of a report. The two types cannot be compared or subtracted, so mixing them up does not compile.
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
