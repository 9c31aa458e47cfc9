public import Clocks
public import Core

extension EventLoop {
  /// Starts accepting connections. The listener is watched level-triggered.
  public func startAccepting(
    _ acceptor: borrowing Acceptor, _ token: PollToken
  ) throws(SystemError) {
    try watch(acceptor.source.descriptor, token, .listener)
  }

  /// Accepts the connections that are waiting at a listener.
  ///
  /// If accepting is paused, the loop no longer watches the listener. Call `resumeAccepting` when the timer `resumeKey`
  /// expires.
  public func accept(
    _ acceptor: inout Acceptor, resumeKey: TimerKey,
    _ handle: (FileDescriptor, SocketAddress) -> Void
  ) -> Acceptor.Outcome {
    // This event was already pending when the pause began.
    guard acceptor.pausedUntil == nil else { return .drained }
    let accepted = acceptor.accepted
    let refused = acceptor.rejected
    let outcome = acceptor.accept(now: now, handle)
    counters.accepted += acceptor.accepted - accepted
    counters.rejected += acceptor.rejected - refused
    if acceptor.pausedUntil != nil {
      counters.acceptPauses += 1
      unwatch(acceptor.source.descriptor)
      _ = schedule(resumeKey, at: runningTime + Acceptor.pauseDuration)
    }
    return outcome
  }

  /// Resumes watching a listener after a pause.
  public func resumeAccepting(
    _ acceptor: inout Acceptor, _ token: PollToken
  ) throws(SystemError) {
    guard acceptor.pausedUntil != nil else { return }
    acceptor.resume()
    try watch(acceptor.source.descriptor, token, .listener)
  }
}
