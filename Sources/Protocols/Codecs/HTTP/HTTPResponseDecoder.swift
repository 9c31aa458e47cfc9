import Core

/// Decodes the responses of one connection, for clients.
///
/// The end of a response depends on the method of its request. Call `expect` with this method before each response.
public struct HTTPResponseDecoder: Sendable {
  private let limits: HTTPLimits
  private var body: HTTPBodyDecoder
  private var scanner = HeadScanner()
  private var isResponseToHead = false
  private var isInBody = false
  private var hasSwitchedProtocol = false
  private var failure: HTTPDecodeError?

  public init(limits: HTTPLimits = .response) {
    self.limits = limits
    body = HTTPBodyDecoder(.none)
  }

  /// Sets the method of the request that the next response belongs to. Without it, the response can have a body.
  public mutating func expect(responseTo method: HTTPMethod) { isResponseToHead = method == .head }

  /// Decodes the next step from `input`. Fills `head` if the step is a head.
  ///
  /// An interim response (1xx) is returned as a head and an end. After 101, the bytes belong to another protocol, and
  /// the decoder consumes none.
  public mutating func next(_ input: RawSpan, head: inout HTTPResponseHead) -> HTTPDecodeStep {
    if let failure { return .failure(failure) }
    if hasSwitchedProtocol, !isInBody { return .needMore }
    do {
      guard isInBody else { return try nextHead(input, &head) }
      let step = try body.next(input, limits: limits)
      if case .end = step { isInBody = false }
      return step
    } catch {
      return fail(error)
    }
  }

  /// Handles the end of the connection. `pending` is the number of unconsumed bytes.
  ///
  /// Returns `.end` if this is how the body ends, `.needMore` if no response was in progress, and otherwise a failure.
  public mutating func close(pending: Int) -> HTTPDecodeStep {
    if let failure { return .failure(failure) }
    if isInBody, body.endsWithConnection {
      isInBody = false
      return .end(consumed: pending)
    }
    return isInBody || (pending > 0 && !hasSwitchedProtocol) ? fail(.truncated) : .needMore
  }

  private mutating func fail(_ failure: HTTPDecodeError) -> HTTPDecodeStep {
    self.failure = failure
    return .failure(failure)
  }

  private mutating func nextHead(_ input: RawSpan, _ head: inout HTTPResponseHead) throws(HTTPDecodeError)
    -> HTTPDecodeStep
  {
    switch scanner.scan(input, base: 0, startLineLimit: limits.head, limit: limits.head) {
    case .needMore: return .needMore
    case .tooLong: throw .headTooLarge
    case .failure(let failure): throw failure
    case .complete(let end):
      try head.read(input, to: end, limits: limits)
      scanner = HeadScanner()
      isInBody = true
      hasSwitchedProtocol = head.status == 101
      body = HTTPBodyDecoder(framing(of: head))
      if body.endsWithConnection { head.keepAlive = false }
      return .head(consumed: end)
    }
  }

  private func framing(of head: HTTPResponseHead) -> HTTPBodyDecoder.Framing {
    if isResponseToHead || head.status < 200 || head.status == 204 || head.status == 304 { return .none }
    if head.isChunked { return .chunked }
    if let length = head.contentLength { return .sized(length) }
    return .untilClose
  }
}
