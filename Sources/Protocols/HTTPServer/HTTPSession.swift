public import Core
internal import EdgeKit
public import HTTP

/// An HTTP/1.1 connection: the request that is being received, and the queue of responses that must be sent in order.
///
/// - `+Connection` handles the events of the socket, and all timeouts.
/// - `+Requests` decodes and dispatches requests.
/// - `+Responses` sends the responses in order.
/// - `+Access` checks the credentials of each request, and `+ApplicationCookie` when a session cookie counts.
/// - `+Publishing` is the fast path for publishes, which needs no `Request` object.
///
/// The session holds only one head, and the next head overwrites it. So a route without the trait `isPipelined` starts
/// only when all earlier requests are answered, and pauses decoding until its own response.
final class HTTPSession {
  var state = HTTPSessionState()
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
    switch state.phase {
    case .signingIn, .collectingBody, .discardingBody, .publishingBody: true
    case .betweenRequests, .storingBody, .pipelineFull, .deferred, .inRoute, .inLastRoute, .closing: false
    }
  }

  var isDeferring: Bool { if case .deferred = state.phase { true } else { false } }

  var bodyPublisher: BodyPublisher? {
    switch state.phase {
    case .publishingBody(let publisher), .storingBody(let publisher): publisher
    default: nil
    }
  }
}

/// How a response must be sent, according to the request's head.
public struct ResponseOptions {
  public internal(set) var connection: HTTPResponseEncoder.Connection
  public internal(set) var isHead = false
  /// See `HTTPSession.isFromEventSource`.
  var isForEventSource = false
  /// The value of `Access-Control-Allow-Origin`; nil if the request has no `Origin`.
  public internal(set) var origin: Bytes?

  var closes: Bool { if case .close = self.connection { true } else { false } }
}
