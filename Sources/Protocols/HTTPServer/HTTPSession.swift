public import Core
internal import EdgeKit
public import HTTP

/// An HTTP/1.1 connection: the request that is being received, and the queue of responses that must be sent in order.
///
/// - `+Connection` handles the events of the socket, and all timeouts.
/// - `+Requests` decodes and dispatches requests.
/// - `+Responses` sends the responses in order.
/// - `+Access` checks the credentials of each request.
/// - `+Publishing` is the fast path for publishes, which needs no `Request` object.
///
/// The session holds only one head, and the next head overwrites it. So a route without the trait `isPipelined` starts
/// only when all earlier requests are answered, and pauses decoding until its own response.
final class HTTPSession {
  /// What the session does with its input.
  ///
  /// | state             | reads | is left at           | for                                                      |
  /// | ----------------- | ----- | -------------------- | -------------------------------------------------------- |
  /// | `betweenRequests` | yes   | a complete head      | `signingIn`, `collectingBody`                            |
  /// | `signingIn`       |       | `.signedIn`          | `collectingBody`                                         |
  /// | `collectingBody`  | yes   | a large body         | `discardingBody`, if the client may not send it          |
  /// |                   |       | `Tidings-Split`      | `publishingBody`                                         |
  /// |                   |       | the end of the body  | `betweenRequests`, `pipelineFull`, `deferred`, `inRoute` |
  /// | `discardingBody`  | yes   | the end of the body  | `betweenRequests`, `pipelineFull`                        |
  /// | `publishingBody`  | yes   | the end of the body  | `storingBody`                                            |
  /// | `storingBody`     |       | the last result      | `closing`                                                |
  /// | `pipelineFull`    |       | enough responses     | `betweenRequests`                                        |
  /// | `deferred`        |       | the last response    | `inRoute`                                                |
  /// | `inRoute`         |       | the route's response | `betweenRequests`                                        |
  ///
  /// Input and `.inputEnded` arrive only in the states that read. Timers and the results of earlier publishes arrive in
  /// every state, and every state can lead to `closing`.
  enum State {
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
    /// The request in `head` starts when all earlier ones have their responses.
    indirect case deferred(ResponseOptions, body: Bytes)
    /// The route of the request in `head` has not responded yet. No other response is pending.
    case inRoute
    /// No further request is read. The connection closes after the pending responses.
    case closing
  }

  var state = State.betweenRequests
  var responses = ResponseQueue()
  var decoder: HTTPRequestDecoder
  /// Whether the undecoded input begins with a carriage return. An empty line after the last request is not a truncated
  /// request.
  var isAtEmptyLine = false

  // MARK: The newest request

  /// Whether access control was on when `head` arrived. If that has changed, `lastPublish` must not be reused.
  var wasAccessEnforced = false
  var head = HTTPRequestHead()
  /// The bytes of the head, which its ranges refer to. They are valid while the request is handled.
  var headBytes = ByteBuffer()
  /// The received part of a body that arrives in several pieces. It is not part of `collectingBody`, so that the next
  /// request can reuse its memory.
  var body = ByteBuffer()
  /// The route, determined when the head is complete.
  var route: Route
  /// Why the sender's credentials are refused.
  var signInProblem: Problem?
  /// Set if the request in `head` was a publish whose parsed headers can be reused. It refers to `headBytes`, so a new
  /// head clears it.
  var lastPublish: RepeatablePublish?

  // MARK: The connection

  /// The peer, if it is a trusted proxy.
  var proxy: RemoteAddress?
  /// Since when the node has waited for the rest of a head, or for the rest of a body.
  var unfinishedSince: RunningInstant?
  var lastInput: RunningInstant
  /// Charges the head, the rendered responses and a deferred body to the client's memory budget.
  var memory: Reservation?
  /// The messages of routes that wait for their results.
  var awaitedPublishes: [AwaitedPublishes] = []
  unowned(unsafe) let http: HTTPService
  unowned(unsafe) let edge: EdgeContext

  init(_ http: HTTPService) {
    self.http = http
    edge = http.edge
    lastInput = http.edge.runningTime
    route = http.router.publish
    decoder = HTTPRequestDecoder()
  }

  /// The head of the current request. It is valid until the next one is decoded.
  var headSpan: RawSpan {
    @_lifetime(borrow self) get {
      // This object owns the memory, and overwrites it only when the next head arrives, after all users of this span
      // have returned. The compiler cannot verify that through a class.
      let span = unsafe RawSpan(_unsafeStart: headBytes.readPointer, byteCount: headBytes.count)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }

  /// Frees the memory of large bodies.
  func discardBody() { body.removeAll(keepingCapacity: body.capacity <= OutputQueue.keptCapacity) }

  /// Whether `head` belongs to a request whose end has not been decoded.
  var isInsideRequest: Bool {
    switch state {
    case .signingIn, .collectingBody, .discardingBody, .publishingBody: true
    case .betweenRequests, .storingBody, .pipelineFull, .deferred, .inRoute, .closing: false
    }
  }

  var isDeferring: Bool { if case .deferred = state { true } else { false } }

  var bodyPublisher: BodyPublisher? {
    switch state {
    case .publishingBody(let publisher), .storingBody(let publisher): publisher
    default: nil
    }
  }
}

/// How a response must be sent, according to the request's head.
public struct ResponseOptions {
  public internal(set) var connection: HTTPResponseEncoder.Connection
  public internal(set) var isHead = false
  /// The value of `Access-Control-Allow-Origin`; nil if the request has no `Origin`.
  public internal(set) var origin: Bytes?

  var closes: Bool { if case .close = self.connection { true } else { false } }
}
