public import Core
internal import EdgeKit
public import HTTP

/// An HTTP/1.1 connection: the request that is being received, and the queue of pipelined requests whose responses must
/// be sent in order.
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
  /// Whether the credentials in `head` were checked.
  var wasAccessEnforced = false
  /// Why the sender's credentials are refused.
  var signInProblem: Problem?
  /// Whether the request waits until its sender's password has been checked.
  var isSigningIn = false
  var bodyStarted: RunningInstant?
  /// The client waits for `100 Continue`, which must follow the earlier responses.
  var mustSendContinue = false
  /// Since when an incomplete request has been waiting for more input.
  var unfinishedSince: RunningInstant?
  var lastInput: RunningInstant

  /// Requests without a response yet, in order.
  var pendingResponses = Queue<PendingResponse>()
  /// The parts of pending responses that have memory of their own, by number. Most responses to publishes have none.
  var pendingOrigins: [UInt32: Bytes] = [:]
  var renderedResponses: [UInt32: Bytes] = [:]
  var renderedBytes = 0
  /// For the head and the rendered responses.
  var memory: Reservation?
  /// Set if the request in `head` has published a message.
  var lastPublish: RepeatablePublish?
  /// The messages of routes that wait for their results.
  var awaitedPublishes: [AwaitedPublishes] = []
  /// The topics of pending publishes, which their responses contain.
  var topics = ByteBuffer()

  /// Whether decoding is paused, because too many requests are pending or one must be answered before the next.
  var isPaused = false
  /// A request that starts when all earlier ones have their responses.
  var deferredRequest: (options: ResponseOptions, body: Bytes)?
  var inputHasEnded = false
  /// Whether a request was received that closes the connection. Everything after it is ignored.
  var hasFinalRequest = false
  /// Whether the input that is left begins like an empty line.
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
