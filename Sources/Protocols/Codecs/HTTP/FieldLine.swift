import Core

/// Parses one `name: value` line. `HeadScanner` has already rejected invalid control characters.
enum FieldLine {
  /// Reads the line that begins at `at` and advances `at` past its line break.
  @inline(__always)
  static func read(_ input: RawSpan, at: inout Int, end: Int) throws(HTTPDecodeError) -> HTTPField {
    let start = at
    let colon = input.endOfToken(from: start, to: end)
    guard input.byte(at: colon) == UInt8(ascii: ":"), colon > start else {
      throw parseError(input, start: start, stop: colon)
    }
    var lineEnd = colon + 1
    while true {
      lineEnd = input.firstControl(from: lineEnd, to: end)
      guard input.byte(at: lineEnd) == .tab else { break }
      lineEnd += 1
    }
    at = lineEnd + 2
    let name = start..<colon
    return HTTPField(
      known: HTTPFieldName.identify(name, in: input), name: name, value: input.trimmed(colon + 1..<lineEnd))
  }

  @inline(never)
  private static func parseError(_ input: RawSpan, start: Int, stop: Int) -> HTTPDecodeError {
    let byte = input.byte(at: stop)
    if stop == start {
      if byte.isBlank { return .foldedHeader }
      return byte == UInt8(ascii: ":") ? .emptyFieldName : .malformedFieldName
    }
    if byte == .carriageReturn { return .missingColon }
    guard byte.isBlank else { return .malformedFieldName }
    var after = stop
    while input.byte(at: after).isBlank { after += 1 }
    return input.byte(at: after) == UInt8(ascii: ":") ? .spaceBeforeColon : .malformedFieldName
  }
}
