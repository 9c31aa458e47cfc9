/// A point in time on a monotonic clock, in nanoseconds since an arbitrary start.
///
/// Only the I/O layer reads clocks. All other code gets the time as a parameter.
///
/// Arithmetic with instants and durations saturates. So a duration from a client cannot trap, and a very late deadline
/// does not become an early one.
public struct Instant: Hashable, Comparable, Sendable {
  public var nanoseconds: Int64
  public init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }

  public static let zero = Instant(nanoseconds: 0)
  @inlinable public static func < (a: Instant, b: Instant) -> Bool { a.nanoseconds < b.nanoseconds }

  @inlinable public static func + (a: Instant, b: TimeSpan) -> Instant {
    let (sum, isTooFar) = a.nanoseconds.addingReportingOverflow(b.nanoseconds)
    return Instant(nanoseconds: !isTooFar ? sum : a.nanoseconds < 0 ? Int64.min : Int64.max)
  }

  @inlinable public static func - (a: Instant, b: Instant) -> TimeSpan {
    let (difference, isTooFar) = a.nanoseconds.subtractingReportingOverflow(b.nanoseconds)
    return TimeSpan(nanoseconds: !isTooFar ? difference : a.nanoseconds < 0 ? Int64.min : Int64.max)
  }
}

/// A duration in nanoseconds.
public struct TimeSpan: Hashable, Comparable, Sendable {
  public var nanoseconds: Int64
  public init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }

  private init(_ count: Int, times unit: Int64) {
    let (product, isTooLong) = Int64(count).multipliedReportingOverflow(by: unit)
    nanoseconds = !isTooLong ? product : count < 0 ? Int64.min : Int64.max
  }

  public static func microseconds(_ count: Int) -> TimeSpan { TimeSpan(count, times: 1000) }
  public static func milliseconds(_ count: Int) -> TimeSpan { TimeSpan(count, times: 1_000_000) }
  public static func seconds(_ count: Int) -> TimeSpan { TimeSpan(count, times: 1_000_000_000) }
  public static let zero = TimeSpan(nanoseconds: 0)
  @inlinable public static func < (a: TimeSpan, b: TimeSpan) -> Bool { a.nanoseconds < b.nanoseconds }
  public var milliseconds: Int { Int(nanoseconds / 1_000_000) }
}

/// The time of day in milliseconds since 1970 in UTC. Messages are stamped with it. Do not measure durations with it.
public struct WallTime: Hashable, Comparable, Sendable {
  public var milliseconds: Int64
  public init(milliseconds: Int64) { self.milliseconds = milliseconds }

  public static func < (a: WallTime, b: WallTime) -> Bool { a.milliseconds < b.milliseconds }
}
