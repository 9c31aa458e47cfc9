public import Core

/// What happens on the streams of a connection. Do not call `receive` or `appendOutput` from these functions.
public protocol HTTP2StreamHandler: AnyObject {
  /// A request has begun. `hasBody` is whether data or the end of the body follows.
  func requestArrived(_ request: HTTP2Request, on stream: Int32, hasBody: Bool)
  func dataReceived(_ data: RawSpan, on stream: Int32)
  /// The client sends nothing more on this stream.
  func inputEnded(on stream: Int32)
  /// The stream has ended in both directions, or was reset.
  func streamClosed(_ stream: Int32, isReset: Bool)
  /// Copies output of the stream. `isEnd` is whether nothing follows.
  func takeOutput(of stream: Int32, into target: inout MutableRawSpan) -> (count: Int, isEnd: Bool)
}

/// The server's side of an HTTP/2 connection (RFC 9113), with nghttp2. It is pure: bytes go in and come out.
///
/// nghttp2 checks the protocol, compresses fields, and follows the flow control of the client. It also ends connections
/// with too many unanswered PING and SETTINGS frames.
public final class HTTP2Server {
  public struct Limits: Sendable {
    public var streams: UInt32 = 100
    /// Bytes of a request's fields. Compressed fields can be much larger than what was received.
    public var head = 64 << 10
    /// The flow-control window of a stream: how many bytes the client can send before the application has consumed
    /// them.
    public var streamWindow: UInt32 = 64 << 10
    public var connectionWindow: Int32 = 1 << 20
    /// How many streams can end early within `resetPeriod`. This defends against rapid resets: a cancelled or invalid
    /// request costs the client almost nothing, and the server much more.
    public var resets = 200
    public var resetPeriod = TimeSpan.seconds(10)
    public init() {}
  }

  unowned let handler: any HTTP2StreamHandler
  private let limits: Limits
  private let session: NGHTTP2Session
  /// Requests whose fields have not all arrived.
  private var requests: [Int32: HTTP2Request] = [:] { didSet { if requests.isEmpty { headBegan = nil } } }
  /// Since when a request's fields have been incomplete.
  private(set) public var headBegan: RunningInstant?
  /// The number of the next stream, if the client omits none.
  private var nextStream: Int32 = 1
  /// The last range of stream numbers that the client has skipped. It must not open them any more.
  private var omittedStreams: Range<Int32> = 0..<0
  /// Streams whose response is complete while their request is not, and since when.
  private var answeredEarly: [(stream: Int32, at: RunningInstant)] = []
  private var isFinishing = false
  private var resets = 0
  private var resetsCountedAt = RunningInstant.zero
  /// When the current input arrived.
  private var time = RunningInstant.zero

  public init(_ handler: any HTTP2StreamHandler, limits: Limits = Limits()) {
    self.handler = handler
    self.limits = limits
    session = NGHTTP2Session(limits)
    session.reportEvents(to: self)
  }

  // MARK: Input and output

  /// Handles input.
  public func receive(_ input: RawSpan, at now: RunningInstant) {
    time = now
    if !session.receive(input) { session.terminate(.protocolError) }
  }

  /// Appends output until there is none, or `buffer` has `limit` bytes.
  public func appendOutput(to buffer: inout ByteBuffer, limit: Int) {
    while buffer.count < limit, session.appendOutput(to: &buffer) {}
  }

  /// Whether the connection goes on. If not, and there is no output, close it.
  public var isOpen: Bool { session.isOpen }

  // MARK: Streams

  /// Sends the head of a response. Its body comes from `takeOutput`.
  public func respond(on stream: Int32, status: Int, _ fields: [(name: Bytes, value: Bytes)], hasBody: Bool) {
    session.respond(on: stream, [(Bytes(":status"), Bytes("\(status)"))] + fields, hasBody: hasBody)
  }

  /// The stream has output again, after `takeOutput` had none.
  public func resume(_ stream: Int32) { session.resume(stream) }

  /// The application has taken this many bytes, so the client may send as many more.
  public func consume(_ count: Int, of stream: Int32) { session.consume(count, of: stream) }

  /// How many bytes of the response the client accepts on this stream now.
  public func sendWindow(of stream: Int32) -> Int {
    max(0, session.sendWindow(of: stream))
  }

  /// Cancels the requests that were answered before `time` and have not ended yet (RFC 9113, section 8.1). Call this
  /// regularly.
  ///
  /// They are not cancelled at once, because some clients, such as curl, then discard the response.
  public func cancelRequests(answeredBefore time: RunningInstant) {
    while let first = answeredEarly.first, first.at < time { cancel(answeredEarly.removeFirst().stream) }
  }

  private func cancel(_ stream: Int32) { session.reset(stream, .noError) }

  /// Ends a stream whose response is not complete.
  public func reset(_ stream: Int32) { session.reset(stream, .internalError) }

  /// Asks the client to send further requests over another connection. The current ones are completed.
  public func finish() {
    isFinishing = true
    cancelRequests(answeredBefore: RunningInstant(nanoseconds: .max))
    session.goAway()
  }

  // MARK: Events of nghttp2

  func frameBegins(_ frame: HTTP2Frame) {
    guard frame.kind == .headers else { return }
    if frame.stream >= nextStream {
      if frame.stream > nextStream { omittedStreams = nextStream..<frame.stream }
      nextStream = min(frame.stream, .max - 2) + 2
    } else if omittedStreams.contains(frame.stream) {
      session.terminate(.protocolError)
    }
  }

  func headBegins(_ stream: Int32) {
    requests[stream] = HTTP2Request()
    headBegan = time
  }

  /// Returns false if the head is too large.
  func fieldArrived(_ stream: Int32, _ name: RawSpan, _ value: RawSpan) -> Bool {
    requests[stream]?.add(name, value)
    return requests[stream].map { $0.size <= limits.head } ?? true
  }

  func frameArrived(_ frame: HTTP2Frame) {
    if frame.kind == .headers, let request = requests.removeValue(forKey: frame.stream) {
      return handler.requestArrived(request, on: frame.stream, hasBody: !frame.endsStream)
    }
    if frame.endsStream { handler.inputEnded(on: frame.stream) }
    if frame.kind == .reset { countReset() }
  }

  func frameSent(_ frame: HTTP2Frame, reportsError: Bool) {
    if reportsError { countReset() }
    guard frame.endsStream, session.isStillReceiving(frame.stream) else { return }
    if isFinishing { cancel(frame.stream) } else { answeredEarly.append((frame.stream, time)) }
  }

  private func countReset() {
    if time - resetsCountedAt > limits.resetPeriod {
      resets = 0
      resetsCountedAt = time
    }
    resets += 1
    if resets > limits.resets { session.terminate(.enhanceYourCalm) }
  }

  func streamEnded(_ stream: Int32, isReset: Bool) {
    requests[stream] = nil
    answeredEarly.removeAll { $0.stream == stream }
    handler.streamClosed(stream, isReset: isReset)
  }
}
