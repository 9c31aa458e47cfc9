internal import Core

/// Adapts the number of concurrent requests of a webhook to what its receiver can handle, much like TCP's congestion
/// window.
struct RequestWindow {
  /// A request that takes this much longer than the fastest one has waited at the receiver. More requests would only
  /// wait longer, and time out.
  private static let longestQueueing = TimeSpan.seconds(5)
  /// How often the ceiling is raised while it limits the webhook.
  private static let probeInterval = TimeSpan.seconds(5)

  /// The number of requests allowed at once. It grows only when the receiver accepts a request or rejects its content,
  /// so a receiver that hangs or fails gets one request at a time.
  private(set) var size = 1
  /// A limit on `size` after an overload. Without it, a receiver that allows only a few concurrent requests would be
  /// overloaded again right after each pause.
  private var ceiling: (size: Int, since: Instant)?
  private var fastest: TimeSpan?
  private var answeredSinceFailure = 0
  private var wasLastFailureEarly = false
  /// Requests from before this time were made with the old size, and say nothing about the new one.
  private var failedAt = Instant.zero

  /// The receiver has accepted a request, or has called its content wrong. `wanted` is the size that the webhook could
  /// use now.
  mutating func answered(sentAt: Instant, wanted: Int, at now: Instant) {
    guard sentAt >= failedAt else { return }
    let duration = now - sentAt
    answeredSinceFailure += 1
    let fastest = min(self.fastest ?? duration, duration)
    self.fastest = fastest
    guard duration.nanoseconds - fastest.nanoseconds < Self.longestQueueing.nanoseconds else {
      size = max(1, size - 1)
      return
    }
    guard size < wanted else { return }
    if let ceiling, size >= ceiling.size {
      guard now - ceiling.since >= Self.probeInterval else { return }
      self.ceiling = (size + 1 + size / 4, now)
    }
    size += 1
  }

  /// The webhook tries again at `retry`. `isOverloaded` is whether the receiver has said so.
  mutating func failed(sentAt: Instant, retry: Instant, isOverloaded: Bool, at now: Instant) {
    guard sentAt >= failedAt else { return }
    failedAt = now
    // Too much concurrency causes a failure soon after each time that the window has grown. An occasional error does
    // not, and fewer requests would not help against it.
    let isEarly = answeredSinceFailure < 3 * size
    if size > 1, isOverloaded || (isEarly && wasLastFailureEarly) { ceiling = (size / 2, retry) }
    wasLastFailureEarly = isEarly
    answeredSinceFailure = 0
    size = 1
    fastest = nil
  }
}
