public import Core
internal import Glibc

/// Reads the monotonic clock and waits, for the command line.
public enum ClientClock {
  public static var now: Instant {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return Instant(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
  }

  /// Blocks the calling thread for `span`.
  public static func wait(_ span: TimeSpan) {
    let end = now + span
    while case let left = end - now, left > .zero {
      poll(nil, 0, milliseconds(left))
    }
  }

  private static func milliseconds(_ span: TimeSpan) -> Int32 {
    Int32(clamping: (span.nanoseconds + 999_999) / 1_000_000)
  }
}

/// Returns the system's message for an error number.
func systemErrorMessage(_ number: Int32) -> String { String(cString: strerror(number)) }
