internal import Core

/// The clock against which a leader checks its lease.
///
/// The monotonic clock stands still while a machine is suspended, so after waking up, a lease would look valid although
/// another broker may lead by now. This clock therefore runs ahead after a suspension, until every lease from before it
/// has ended.
final class LeaseClock {
  /// Smaller changes are noise, because the suspended time is the difference of two readings.
  private static let shortestSuspension = TimeSpan.milliseconds(10)
  /// A lease is shorter than `RaftSettings.minimumElectionTimeout`, which is half of this.
  private static let longestLease = TimeSpan.seconds(1)

  private let readClock: () -> Instant
  private let readSuspendedTime: () -> TimeSpan
  private var suspendedTime: TimeSpan
  private var oldLeasesEnd: Instant?

  init(clock: @escaping () -> Instant, suspendedTime: @escaping () -> TimeSpan) {
    readClock = clock
    readSuspendedTime = suspendedTime
    self.suspendedTime = suspendedTime()
  }

  func noticeSuspension() {
    let total = readSuspendedTime()
    guard total.nanoseconds - suspendedTime.nanoseconds >= Self.shortestSuspension.nanoseconds else { return }
    suspendedTime = total
    oldLeasesEnd = readClock() + Self.longestLease
  }

  func read() -> Instant {
    noticeSuspension()
    let now = readClock()
    guard let end = oldLeasesEnd, now < end else { return now }
    return now + Self.longestLease
  }
}
