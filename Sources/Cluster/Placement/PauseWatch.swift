public import Core

/// Detects that this process is paused repeatedly, for example because its machine swaps or is short of CPU time.
///
/// Each pause makes a leader lose its shards. Between pauses the broker looks healthy, so balancing would give the
/// shards back every time.
public struct PauseWatch: Sendable {
  /// Shorter pauses are ignored, because followers do not start an election before this time.
  static let shortestPause = TimeSpan.milliseconds(500)
  /// Pauses add up until the node has run for this time without one.
  static let probation = TimeSpan.seconds(20)
  static let toleratedPauses = 2

  private var lastPausedTime: TimeSpan?
  private var probationEndsAt = Instant.zero
  private var pauses = 0

  public init() {}

  public var keepsPausing: Bool { pauses > Self.toleratedPauses }

  /// Call this far more often than `shortestPause`, with `RunningClock.pausedTime`.
  public mutating func tick(at now: Instant, pausedTime: TimeSpan) {
    let stopped = pausedTime.nanoseconds - (lastPausedTime ?? pausedTime).nanoseconds
    // The clock has counted the first step of the pause.
    if stopped + RunningClock.longestStep.nanoseconds >= Self.shortestPause.nanoseconds {
      pauses += 1
      probationEndsAt = now + Self.probation
    } else if now >= probationEndsAt {
      pauses = 0
    }
    lastPausedTime = pausedTime
  }
}
