internal import Core

/// A clock that stops while the replica cannot hear the edges: its process is paused, or they cannot reach its node.
/// Their silence is not their fault then.
struct ListeningClock {
  /// Of a longer time between two ticks, the rest was a pause.
  private static var longestTick: TimeSpan { .milliseconds(250) }

  private var lastTick: Instant
  private var timeAtLastTick: Instant
  private var isRunning = true

  init(at now: Instant) {
    lastTick = now
    timeAtLastTick = now
  }

  func time(at now: Instant) -> Instant {
    isRunning ? timeAtLastTick + min(now - lastTick, Self.longestTick) : timeAtLastTick
  }

  mutating func tick(at now: Instant, isReachable: Bool) {
    timeAtLastTick = time(at: now)
    lastTick = now
    isRunning = isReachable
  }
}
