public import Core

/// Computes the delays between retries: exponential backoff with full jitter.
///
/// Each delay is random, from zero to a limit that doubles with every failure. Clients that were disconnected at the
/// same time therefore do not all reconnect at the same time.
public struct Backoff: Sendable {
  /// The first limit, unless the node sets another one.
  public static let defaultBase = TimeSpan.milliseconds(250)
  public static let maximumDelay = TimeSpan.seconds(15)

  private var base: TimeSpan
  private var failures = 0

  public init(base: TimeSpan = Backoff.defaultBase) { self.base = base }

  /// Sets the first limit to the value that the node sent, from 1 ms to the maximum.
  public mutating func setBase(_ requested: TimeSpan) {
    base = max(.milliseconds(1), min(requested, Backoff.maximumDelay))
  }

  /// Starts again at the first limit. Call this after a success.
  public mutating func reset() { failures = 0 }

  /// Returns the next delay. `atLeast` is a minimum that the node requested (`Retry-After`); the random delay is added
  /// to it.
  public mutating func nextDelay(atLeast: TimeSpan? = nil, using generator: inout some RandomNumberGenerator)
    -> TimeSpan
  {
    var limit = base
    for _ in 0..<failures where limit < Backoff.maximumDelay { limit = TimeSpan(nanoseconds: limit.nanoseconds * 2) }
    limit = min(limit, Backoff.maximumDelay)
    failures += 1
    let wait = TimeSpan(nanoseconds: .random(in: 0...limit.nanoseconds, using: &generator))
    return TimeSpan(nanoseconds: wait.nanoseconds + (atLeast?.nanoseconds ?? 0))
  }
}
