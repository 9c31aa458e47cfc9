internal import Core

/// Recognizes a request that is the same as an earlier one, except for the end of its path and its body. Most
/// publishers send only such requests. Comparing them costs a tenth of decoding them.
///
/// ```
/// POST /v1/topics/·····  HTTP/1.1 … Content-Length: ··· … ⏎⏎ ·······
/// ```
public struct HTTPRequestPattern {
  /// The parts of the earlier head that can differ.
  private let path: Range<Int>
  private let length: Range<Int>

  /// The first `fixedPathBytes` of the path must be equal too. Returns nil unless a body of a known length directly
  /// follows the head.
  public init?(_ head: HTTPRequestHead, fixedPathBytes: Int) {
    precondition(
      fixedPathBytes > 0 && fixedPathBytes <= head.path.count, "the start of the path determines the form of the target"
    )
    var lengths = head.fields.all(.contentLength)
    guard let length = lengths.next(), lengths.next() == nil, !head.isChunked, !head.isBodyDivided,
      !head.fields.contains(.expect)
    else { return nil }
    path = head.path.lowerBound + fixedPathBytes..<head.path.upperBound
    self.length = length
  }

  @inline(__always) func match(_ input: RawSpan, earlier: RawSpan, limits: HTTPLimits) -> (
    path: Range<Int>, body: Range<Int>
  )? {
    // No part of a head of this size can exceed its limit.
    let end = min(input.byteCount, min(limits.head, limits.requestLine, limits.target))
    @inline(__always) func skip(_ part: Range<Int>, at start: Int) -> Int? {
      let count = part.upperBound &- part.lowerBound
      guard count <= end &- start else { return nil }
      let isEqual = input.extracting(start..<start &+ count).isEqual(to: earlier.extracting(part))
      return isEqual ? start &+ count : nil
    }
    guard let pathStart = skip(0..<path.lowerBound, at: 0) else { return nil }
    let pathEnd = input.first(notIn: .path, from: pathStart, to: end)
    guard let digits = skip(path.upperBound..<length.lowerBound, at: pathEnd) else { return nil }
    var at = digits
    var count = 0
    // The last condition prevents an overflow.
    while at < end, input.byte(at: at).isDigit, count <= input.byteCount {
      count = count &* 10 &+ Int(input.byte(at: at) & 0xf)
      at &+= 1
    }
    guard at > digits, let body = skip(length.upperBound..<earlier.byteCount, at: at),
      count <= min(limits.body, input.byteCount - body)
    else {
      return nil
    }
    return (pathStart..<pathEnd, body..<body + count)
  }
}
