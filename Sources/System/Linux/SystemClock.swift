public import Core

/// The clocks of the system. A loop reads them once per turn and provides the time to everything that runs on it.
public enum SystemClock {
  /// The monotonic time, for measuring durations. It never goes back and is not affected by changes of the date.
  public static func monotonic() -> Instant {
    Instant(nanoseconds: SystemCalls.monotonicNanoseconds())
  }

  /// How long the machine has been suspended since it was started. Monotonic time does not include this.
  public static func suspended() -> TimeSpan { TimeSpan(nanoseconds: SystemCalls.suspendedNanoseconds()) }

  /// The time of the system clock, which can be wrong and can jump. For the current time, use `wallTime` of a loop.
  public static func wall() -> WallTime {
    WallTime(milliseconds: SystemCalls.wallMilliseconds())
  }
}
