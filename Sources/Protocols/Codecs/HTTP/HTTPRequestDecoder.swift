import Core

/// Decodes the requests of one connection. It allocates no memory.
///
/// ```
///        ┌────────── end ◀─────────┐
///        ▼                         │
///   head ──head──▶ sized body ─────┤
///        ├──head─▶ chunked body ───┤
///        └──head─▶ no body ────────┘        any ──failure──▶ failed, permanently
/// ```
///
/// The caller passes all bytes that are not consumed yet, and removes the bytes that a step has consumed.
public struct HTTPRequestDecoder: Sendable {
  /// The size of body that the request with this head may have even if the limit is lower.
  public typealias BodyAllowance = (inout HTTPRequestHead, RawSpan) -> Int

  private var limits: HTTPLimits
  /// Used for bodies with a length and for chunked bodies.
  private var body: HTTPBodyDecoder
  private var scanner = HeadScanner()
  private var isInBody = false
  private var failure: HTTPDecodeError?

  public init(limits: HTTPLimits = .standard) {
    self.limits = limits
    body = HTTPBodyDecoder(.none)
  }

  /// Whether a request has begun and is incomplete. `pending` is the number of unconsumed bytes. If false, the
  /// connection can be closed cleanly.
  public func isInsideMessage(pending: Int) -> Bool { isInBody || (pending > 0 && failure == nil) }

  /// A body that has begun keeps its limit.
  public mutating func limitNextBody(to bytes: Int) { if !isInBody { limits.body = bytes } }

  /// Decodes the next step from `input`. Fills `head` if the step is a head. Calls `allowance` only if the body can
  /// exceed the limit.
  public mutating func next(_ input: RawSpan, head: inout HTTPRequestHead, allowance: BodyAllowance = { _, _ in 0 })
    -> HTTPDecodeStep
  {
    if let failure { return .failure(failure) }
    do {
      guard isInBody else { return try nextHead(input, &head, allowance) }
      let step = try body.next(input, limits: limits)
      if case .end = step { isInBody = false }
      return step
    } catch {
      failure = error
      return .failure(error)
    }
  }

  /// If `input` begins with a complete request that matches the pattern, returns the end of its path, and its body. The
  /// caller then consumes everything up to the end of the body, without calling `next`. `earlier` is the head from
  /// which the pattern was made.
  public mutating func match(_ pattern: HTTPRequestPattern, of earlier: RawSpan, in input: RawSpan) -> (
    path: Range<Int>, body: Range<Int>
  )? {
    guard failure == nil, !isInBody, scanner.isAtStart else { return nil }
    return pattern.match(input, earlier: earlier, limits: limits)
  }

  private mutating func nextHead(_ input: RawSpan, _ head: inout HTTPRequestHead, _ allowance: BodyAllowance)
    throws(HTTPDecodeError)
    -> HTTPDecodeStep
  {
    guard let base = try HTTPRequestDecoder.skipEmptyLine(input) else { return .needMore }
    let outcome = scanner.scan(input, base: base, startLineLimit: limits.requestLine, limit: limits.head)
    guard case .complete(let end) = outcome else {
      return try validatePartialHead(input, base: base, outcome, &head)
    }
    head.reset()
    let fieldsStart = try head.readStartLine(input, base: base, limits: limits)
    try head.readFields(input, from: fieldsStart, to: end, limits: limits)
    let length = head.contentLength ?? 0
    let limit = head.isChunked || length > limits.body ? max(limits.body, allowance(&head, input)) : limits.body
    guard length <= limit || head.isBodyDivided else { throw .bodyTooLarge }
    scanner = HeadScanner()
    isInBody = true
    body = HTTPBodyDecoder(
      head.isChunked ? .chunked : .sized(length), isLimited: !head.isBodyDivided, extraBytes: limit - limits.body)
    return .head(consumed: end)
  }

  /// Skips one empty line before a request, which some old clients send after a body (RFC 9112, section 2.2).
  private static func skipEmptyLine(_ input: RawSpan) throws(HTTPDecodeError) -> Int? {
    guard input.byteCount > 0 else { return nil }
    guard input.byte(at: 0) == .carriageReturn else { return 0 }
    guard input.byteCount > 1 else { return nil }
    guard input.byte(at: 1) == .lineFeed else { throw .bareCarriageReturn }
    return input.byteCount > 2 ? 2 : nil
  }

  /// Validates the request line as soon as it is complete, before any later error is reported. The result therefore
  /// does not depend on how the bytes were split.
  @inline(never)
  private mutating func validatePartialHead(
    _ input: RawSpan, base: Int, _ outcome: HeadScanner.Outcome, _ head: inout HTTPRequestHead
  ) throws(HTTPDecodeError) -> HTTPDecodeStep {
    if scanner.hasStartLine, !scanner.isStartLineValidated {
      scanner.isStartLineValidated = true
      head.reset()
      _ = try head.readStartLine(input, base: base, limits: limits)
    }
    switch outcome {
    case .failure(let failure): throw failure
    case .tooLong where scanner.hasStartLine: throw .headTooLarge
    case .tooLong:
      let methodEnd = input.first(notIn: .token, from: base, to: input.byteCount)
      throw methodEnd - base > HTTPLimits.methodLength ? .methodTooLong : .targetTooLong
    case .needMore, .complete: return .needMore
    }
  }
}
