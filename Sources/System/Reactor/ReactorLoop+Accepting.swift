public import Clocks
public import Core

extension ReactorLoop {
  /// Starts accepting connections. The listener is watched level-triggered.
  public func startAccepting<Source: AcceptSource>(
    _ acceptor: borrowing Acceptor<Source>, _ token: PollToken
  ) throws(ReactorError) {
    try watch(acceptor.source.descriptor, token, .listener)
  }

  /// Accepts the connections that are waiting at a listener.
  ///
  /// If accepting is paused, the loop no longer watches the listener. Call `resumeAccepting` when the timer `resumeKey`
  /// expires.
  public func accept<Source: AcceptSource>(
    _ acceptor: inout Acceptor<Source>, resumeKey: TimerKey,
    _ handle: (FileDescriptor, SocketAddress) -> Void
  ) -> Acceptor<Source>.Outcome {
    // This event was already pending when the pause began.
    guard acceptor.pausedUntil == nil else { return .drained }
    let accepted = acceptor.accepted
    let refused = acceptor.rejected
    let outcome = acceptor.accept(now: now, handle)
    counters.accepted += acceptor.accepted - accepted
    counters.rejected += acceptor.rejected - refused
    if let resumption = acceptor.pausedUntil {
      counters.acceptPauses += 1
      unwatch(acceptor.source.descriptor)
      _ = schedule(resumeKey, at: resumption)
    }
    return outcome
  }

  /// Resumes watching a listener after a pause.
  public func resumeAccepting<Source: AcceptSource>(
    _ acceptor: inout Acceptor<Source>, _ token: PollToken
  ) throws(ReactorError) {
    guard acceptor.pausedUntil != nil else { return }
    acceptor.resume()
    try watch(acceptor.source.descriptor, token, .listener)
  }
}
