internal import Core
internal import EdgeKit

/// What an `HTTPSession` does with its input. Only these steps exist:
///
/// | phase             | reads | step                | next phase                |
/// | ----------------- | ----- | ------------------- | ------------------------- |
/// | `betweenRequests` | yes   | `headArrived`       | `collectingBody`          |
/// |                   |       | `pipelineFilled`    | `pipelineFull`            |
/// |                   |       | `deferRequest`      | `deferred`                |
/// |                   |       | `routeStarted`      | `inRoute`, `inLastRoute`  |
/// | `collectingBody`  | yes   | `signInStarted`     | `signingIn`               |
/// |                   |       | `discardBody`       | `discardingBody`          |
/// |                   |       | `publishingStarted` | `publishingBody`          |
/// |                   |       | `requestEnded`      | `betweenRequests`         |
/// | `signingIn`       |       | `signedIn`          | `collectingBody`          |
/// | `discardingBody`  | yes   | `requestEnded`      | `betweenRequests`         |
/// | `publishingBody`  | yes   | `publishingEnded`   | `storingBody`             |
/// | `pipelineFull`    |       | `resume`            | `betweenRequests`         |
/// | `deferred`        |       | `routeStarted`      | `inRoute`, `inLastRoute`  |
/// | `inRoute`         |       | `resume`            | `betweenRequests`         |
/// | every phase       |       | `close`             | `closing`                 |
///
/// Input and `.inputEnded` arrive only in the phases that read. Timers and the results of earlier publishes arrive in
/// every phase.
///
/// Nothing leaves `closing`. A call into the edge can end the connection in the middle of a request, for example when
/// the client's memory budget is used up. The steps of that request which still follow are ignored.
struct HTTPSessionState {
  enum Phase {
    /// The next input is a head, or the rest of one.
    case betweenRequests
    /// The head is complete, and waits until its sender's password has been checked.
    case signingIn
    /// The head is complete. The body, which can be empty, is kept until its end.
    case collectingBody
    /// The request is refused whatever its body is. The response follows the body.
    indirect case discardingBody(ResponseOptions, Problem)
    /// The body is published while it arrives. The input pauses while the publisher `isFull`.
    case publishingBody(BodyPublisher)
    /// The body has ended, and its last messages are not stored yet. No further request follows.
    case storingBody(BodyPublisher)
    /// Too many requests wait for their responses.
    case pipelineFull
    /// The request in the session's `head` starts when all earlier ones have their responses.
    indirect case deferred(ResponseOptions, body: Bytes)
    /// The route of the request in `head` has not responded yet. No other response is pending.
    case inRoute
    /// The same for a request after which the connection closes.
    case inLastRoute
    /// No further request is read. The connection closes after the pending responses.
    case closing
  }

  private(set) var phase = Phase.betweenRequests

  mutating func headArrived() {
    guard case .betweenRequests = phase else { return ignore() }
    phase = .collectingBody
  }

  mutating func signInStarted() {
    guard case .collectingBody = phase else { return ignore() }
    phase = .signingIn
  }

  mutating func signedIn() {
    guard case .signingIn = phase else { return ignore() }
    phase = .collectingBody
  }

  mutating func discardBody(respondingWith problem: Problem, _ options: ResponseOptions) {
    guard case .collectingBody = phase else { return ignore() }
    phase = .discardingBody(options, problem)
  }

  mutating func publishingStarted(by publisher: BodyPublisher) {
    guard case .collectingBody = phase else { return ignore() }
    phase = .publishingBody(publisher)
  }

  mutating func publishingEnded() {
    guard case .publishingBody(let publisher) = phase else { return ignore() }
    phase = .storingBody(publisher)
  }

  mutating func requestEnded() {
    switch phase {
    case .collectingBody, .discardingBody: phase = .betweenRequests
    default: ignore()
    }
  }

  mutating func pipelineFilled() {
    guard case .betweenRequests = phase else { return ignore() }
    phase = .pipelineFull
  }

  mutating func deferRequest(_ options: ResponseOptions, body: Bytes) {
    guard case .betweenRequests = phase else { return ignore() }
    phase = .deferred(options, body: body)
  }

  mutating func routeStarted(closes: Bool) {
    switch phase {
    case .betweenRequests, .deferred: phase = closes ? .inLastRoute : .inRoute
    default: ignore()
    }
  }

  /// The responses for which the input has paused were sent.
  mutating func resume() {
    switch phase {
    case .pipelineFull, .inRoute: phase = .betweenRequests
    default: ignore()
    }
  }

  /// Closes, because a response will have `Connection: close`. `inLastRoute` expects that response, and stays.
  mutating func lastResponseReserved() {
    if case .inLastRoute = phase { return }
    close()
  }

  mutating func close() { phase = .closing }

  private func ignore(_ step: StaticString = #function) {
    if case .closing = phase { return }
    assertionFailure("an HTTP session has no step \(step) in the phase \(phase)")
  }
}
