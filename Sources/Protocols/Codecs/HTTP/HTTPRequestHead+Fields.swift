import Core

extension HTTPRequestHead {
  /// Reads the header lines from `start` to the empty line that ends at `end`, and derives the other properties from
  /// them.
  mutating func readFields(_ input: RawSpan, from start: Int, to end: Int, limits: HTTPLimits) throws(HTTPDecodeError) {
    var framing = HTTPFraming()
    var at = start
    let last = end - 2
    while at < last {
      let line = try FieldLine.read(input, at: &at, end: end)
      guard fields.count < limits.fields else { throw .tooManyFields }
      switch line.known {
      case .host:
        if fields.contains(.host) { throw .repeatedHost }
        guard HTTPAuthority.isValid(line.value, in: input) else { throw .malformedHost }
        if targetForm != .absolute { authority = line.value }
      case .contentLength: try framing.readContentLength(line.value, in: input)
      case .transferEncoding: try framing.readTransferEncoding(line.value, in: input)
      case .connection: framing.readConnection(line.value, in: input)
      case .expect: if minorVersion > 0 { try readExpectation(line.value, in: input) }
      default: break
      }
      fields.append(line)
    }
    guard minorVersion == 0 || fields.contains(.host) else { throw .missingHost }
    try framing.validate(minorVersion: minorVersion)
    contentLength = framing.contentLength
    isChunked = framing.isChunked
    if !hasBody { expectsContinue = false }
    keepAlive = framing.keepsAlive(minorVersion: minorVersion)
    requestsWebSocket =
      minorVersion > 0 && framing.connectionTokens.contains(.upgrade)
      && HTTPList.contains("websocket", in: .upgrade, of: fields, input)
  }

  private mutating func readExpectation(_ value: Range<Int>, in input: RawSpan) throws(HTTPDecodeError) {
    var list = HTTPList(value)
    while let expectation = list.next(in: input) {
      guard input.equalsIgnoringCase(expectation, "100-continue") else { throw .unknownExpectation }
      expectsContinue = true
    }
  }
}
