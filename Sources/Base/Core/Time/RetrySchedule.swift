/// When to repeat something that keeps failing. Each failure doubles the pause, up to a limit.
public struct RetrySchedule: Sendable {
  private let first: TimeSpan
  private let longest: TimeSpan
  private var pause: TimeSpan
  /// Nil if the last attempt has not failed.
  public private(set) var dueAt: Instant?

  public init(first: TimeSpan, longest: TimeSpan) {
    self.first = first
    self.longest = longest
    pause = first
  }

  public func isDue(at now: Instant) -> Bool { dueAt.map { now >= $0 } ?? true }

  public mutating func failed(at now: Instant) {
    dueAt = now + pause
    pause = TimeSpan(nanoseconds: min(pause.nanoseconds, longest.nanoseconds / 2) * 2)
  }

  public mutating func succeeded() {
    dueAt = nil
    pause = first
  }
}
