public import Core

/// Notices that this node stands still again and again, for example because its machine swaps or lacks processor time.
///
/// Each pause costs a leader its shards. Between two pauses it looks well, so balancing would return them each time.
public struct PauseWatch: Sendable {
  /// Followers can begin an election after this time.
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
