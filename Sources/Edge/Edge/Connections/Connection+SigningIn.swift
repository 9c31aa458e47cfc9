internal import Core
internal import EdgeKit

/// The time that an unauthenticated client has to sign in.
struct SignInDeadline {
  let at: RunningInstant
  /// The client's credentials arrived in time, and are still being checked.
  var isChecking = false
  /// The client's waiting input has had one turn after the deadline, so the node is no longer to blame for the delay.
  var hadLastTurn = false
}

/// The limits for a client that has no permission yet, in all protocols: `bytesBeforeSignIn` for a message, and
/// `signInTime`.
extension Connection {
  /// How many unconsumed bytes the protocol may see at once; nil for any number. It is one more than the limit, so that
  /// the protocol can refuse the message with its own error.
  var windowBeforeSignIn: Int? {
    mustSignIn && !traits.contains(.isCarrier) ? RequestLimits.bytesBeforeSignIn + 1 - keptBytes : nil
  }

  func refuseLargeMessage() {
    recordRefusal(.tooLarge, "Before signing in, a message can have at most \(RequestLimits.bytesBeforeSignIn) bytes.")
    closeWhenSent()
  }

  /// Call this when `mustSignIn` may have changed.
  func watchSignIn() {
    guard !isClosed, !traits.contains(.isCarrier) else { return }
    if !mustSignIn {
      signInDeadline = nil
      // A carrier never signs in. It is enough that one of its clients has.
      edge.sockets.carrier(of: socket)?.signInDeadline = nil
    } else if signInDeadline == nil {
      startSignInTime()
    }
  }

  private func startSignInTime() {
    let end = edge.runningTime + RequestLimits.signInTime
    signInDeadline = SignInDeadline(at: end)
    requestVisit(at: end)
  }

  /// Visits follow the monotonic clock, but the deadline excludes pauses of the node. After a pause, the visit comes
  /// too early, and `checkSignInTime` requests another.
  private func requestVisit(at time: RunningInstant) {
    edge.visits.request(Int(key.index), at: edge.now + (time - edge.runningTime))
  }

  /// Credentials that arrive after the deadline do not extend it. Otherwise a client could stay by sending one wrong
  /// password after the other.
  func awaitCredentialCheck() {
    if let deadline = signInDeadline, edge.runningTime < deadline.at { signInDeadline?.isChecking = true }
  }

  func finishSignIn(_ result: SignInResult) {
    signInDeadline?.isChecking = false
    notify(.signedIn(result))
  }

  /// Call this when the client has waited for a turn, and gets it.
  func countTurnForSignIn() {
    if let deadline = signInDeadline, deadline.at <= edge.runningTime { signInDeadline?.hadLastTurn = true }
  }

  func checkSignInTime() {
    guard let deadline = signInDeadline, mustSignIn, acceptsProtocol else { return }
    // The credentials can be in input that a busy node has not read yet.
    let isNodeLate = deadline.isChecking || (isWaitingForTurn && !deadline.hadLastTurn)
    guard deadline.at <= edge.runningTime, !isNodeLate else {
      return requestVisit(at: deadline.at)
    }
    if status.needsNoPermission { return startSignInTime() }
    notify(.signInExpired)
    guard mustSignIn, acceptsProtocol else { return }
    // The clients of a carrier, such as HTTP/2 streams, have their own deadlines.
    if status.carriesClients { return startSignInTime() }
    recordRefusal(.credentials, "The client has not signed in in time.")
    closeWhenSent()
  }
}
