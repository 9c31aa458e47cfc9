public import Core
internal import EdgeKit
public import HTTP

/// An HTTP/1.1 connection: the request that is being received, and the queue of pipelined requests whose responses must
/// be sent in order.
///
/// - `+Connection` handles the events of the socket, and all timeouts.
/// - `+Requests` decodes and dispatches requests, and sends the responses in order.
/// - `+Access` checks the credentials of each request.
/// - `+Publishing` is the fast path for publishes, which needs no `Request` object.
///
/// The session holds only one head, and the next head overwrites it. So a route without the trait `isPipelined` starts
/// only when all earlier requests are answered, and pauses decoding until its own response.
final class HTTPSession {
  var decoder: HTTPRequestDecoder
  var head = HTTPRequestHead()
  /// The bytes of the head, which its ranges refer to. They are valid while the request is handled.
  var headBytes = ByteBuffer()
  /// The received part of a body that arrives in several pieces.
  var body = ByteBuffer()
  /// Where a body that arrived in one piece lies in the input. The request ends in the same call of `decode`, so the
  /// range never outlives that input.
  var wholeBodyRange: Range<Int>?
  /// Set if the request is refused whatever its body is. The body is discarded while it arrives.
  var bodyRefusal: (options: ResponseOptions, problem: Problem)?
  /// Publishes the body while it arrives.
  var bodyPublisher: BodyPublisher?
  /// The route, determined when the head is complete.
  var route: Route
  /// The peer, if it is a trusted proxy.
  var proxy: RemoteAddress?
  /// Whether the first bytes of the connection have been examined.
  var hasReceivedInput = false
  /// Whether access control was on when `head` arrived. If that has changed, `lastPublish` must not be reused.
  var wasAccessEnforced = false
  /// Why the sender's credentials are refused.
  var signInProblem: Problem?
  /// Whether the request waits until its sender's password has been checked.
  var isSigningIn = false
  /// When the head of the current request arrived. Non-nil only until the body of that request is complete.
  var bodyStarted: RunningInstant?
  /// The client waits for `100 Continue`, which must follow the earlier responses.
  var mustSendContinue = false
  /// Since when an incomplete request has been waiting for more input.
  var unfinishedSince: RunningInstant?
  var lastInput: RunningInstant

  /// The requests whose responses are not in the output yet, in the order of their numbers. Only the first response may
  /// be written. Between two events the first entry is `waiting`, because `sendReadyResponses` sends all that are
  /// ready.
  var pendingResponses = Queue<PendingResponse>()
  /// The CORS origins and the rendered bytes of pending responses, by number. They are kept outside of
  /// `PendingResponse`, because most responses to publishes have neither.
  var pendingOrigins: [UInt32: Bytes] = [:]
  var renderedResponses: [UInt32: Bytes] = [:]
  /// The total size of `renderedResponses`.
  var renderedBytes = 0
  /// Charges the head, the rendered responses and a deferred body to the client's memory budget.
  var memory: Reservation?
  /// Set if the request in `head` was a publish whose parsed headers can be reused. It refers to `headBytes`, so a new
  /// head clears it.
  var lastPublish: RepeatablePublish?
  /// The messages of routes that wait for their results.
  var awaitedPublishes: [AwaitedPublishes] = []
  /// The topics of pending publishes, which their responses contain. `PendingResponse.topic` is a range of this buffer.
  /// The ranges are in the order of the requests, so `discardAnsweredTopics` can remove a prefix.
  var topics = ByteBuffer()

  /// Whether decoding is paused, because too many requests are pending or one must be answered before the next.
  var isPaused = false
  /// A request that starts when all earlier ones have their responses. `isPaused` is true meanwhile, which keeps its
  /// `head` valid.
  var deferredRequest: (options: ResponseOptions, body: Bytes)?
  /// Whether the client has closed its sending side. The connection then closes after the last response.
  var inputHasEnded = false
  /// Whether a request was received that closes the connection. Everything after it is ignored.
  var hasFinalRequest = false
  /// Whether the undecoded input begins with a carriage return. An empty line after the last request is not a truncated
  /// request.
  var isAtEmptyLine = false
  unowned(unsafe) let http: HTTPService
  unowned(unsafe) let edge: EdgeContext

  /// Requests that wait for their responses. Beyond this, no more requests are read.
  static var maximumPipelined: Int { 128 }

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

  /// Removes the topics of publishes that have their response: immediately if no publish is pending, otherwise when
  /// there are many.
  func discardAnsweredTopics() {
    guard !pendingResponses.isEmpty else {
      return topics.removeAll(keepingCapacity: topics.capacity <= Self.keptTopicBytes)
    }
    guard topics.count > Self.keptTopicBytes else { return }
    let publishes = (0..<pendingResponses.count).filter { !pendingResponses[$0].topic.isEmpty }
    let passed = publishes.first.map { pendingResponses[$0].topic.lowerBound } ?? topics.count
    topics.removeFirst(passed)
    for index in publishes {
      pendingResponses[index].topic =
        pendingResponses[index].topic.lowerBound - passed..<pendingResponses[index].topic.upperBound - passed
    }
  }

  /// Frees the memory of large bodies.
  func discardBody() { body.removeAll(keepingCapacity: body.capacity <= OutputQueue.keptCapacity) }

  /// Bytes for topics that a connection keeps between responses.
  static let keptTopicBytes = 4096

  @inline(__always) func options(of response: PendingResponse) -> ResponseOptions {
    ResponseOptions(
      connection: response.connection, isHead: response.isHead,
      origin: pendingOrigins.isEmpty ? nil : pendingOrigins[response.number])
  }

  /// Returns nil if the response has been sent.
  @inline(__always) func pendingIndex(_ number: UInt32) -> Int? {
    pendingResponses.index(ofRequest: number) { $0.number }
  }
}

/// A response that has not been sent yet.
struct PendingResponse {
  enum State {
    case waiting
    /// Ready in `renderedResponses`, but earlier responses are still pending.
    case rendered
    case published(ShardID, Offset, WallTime, isDuplicate: Bool)
  }

  /// The number of the request to the shard or to the node, if one was necessary.
  let number: UInt32
  var state: State = .waiting
  var connection: HTTPResponseEncoder.Connection
  let isHead: Bool
  /// The published topic, as a range of the session's `topics`.
  var topic: Range<Int> = 0..<0
}

/// How a response must be sent, according to the request's head.
public struct ResponseOptions {
  public internal(set) var connection: HTTPResponseEncoder.Connection
  public internal(set) var isHead = false
  /// The value of `Access-Control-Allow-Origin`; nil if the request has no `Origin`.
  public internal(set) var origin: Bytes?

  var closes: Bool { if case .close = self.connection { true } else { false } }
}
