internal import Core

/// Finds where JSON values end, without building anything. All strict readers in this module use it.
///
/// It works in one pass and does not recurse: a bit stack holds the open brackets. It allocates only to report errors.
/// It validates UTF-8, so accepted text can be sent in a WebSocket text frame. It accepts lone surrogate escapes, as
/// the JSON grammar does. Decoding the string detects them.
enum JSONScanner {
  /// Returns the end of the value that begins at `start`, which must not be whitespace. `depth` is the number of
  /// objects and arrays around the value.
  static func skipValue(_ bytes: RawSpan, from start: Int, depth surrounding: Int = 0) throws(JSONError) -> Int {
    let count = bytes.byteCount
    var at = start
    var depth = 0
    // One bit for each open bracket, the innermost in the lowest bit: 1 for an object, 0 for an array.
    var objects: UInt128 = 0
    precondition(JSONLimits.maximumDepth <= UInt128.bitWidth, "the bit stack needs one bit for every nesting level")

    value: while true {
      guard at < count else { throw endOfTextError(bytes, depth: depth, inObject: objects & 1 == 1) }
      switch bytes.byte(at: at) {
      case UInt8(ascii: "\""):
        at = try scanString(bytes, from: at).end
      case UInt8(ascii: "{"):
        guard depth + surrounding < JSONLimits.maximumDepth else { throw JSONError(.tooDeep, in: bytes, at: at) }
        at = skipSpace(bytes, from: at + 1)
        if at < count, bytes.byte(at: at) == UInt8(ascii: "}") {
          at += 1
        } else {
          depth += 1
          objects = objects << 1 | 1
          at = try scanName(bytes, from: at, expecting: .expectedNameOrBrace).value
          continue value
        }
      case UInt8(ascii: "["):
        guard depth + surrounding < JSONLimits.maximumDepth else { throw JSONError(.tooDeep, in: bytes, at: at) }
        at = skipSpace(bytes, from: at + 1)
        if at < count, bytes.byte(at: at) == UInt8(ascii: "]") {
          at += 1
        } else {
          depth += 1
          objects = objects << 1
          continue value
        }
      case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"): at = try skipNumber(bytes, from: at)
      case UInt8(ascii: "t"): at = try skipLiteral("true", bytes, from: at)
      case UInt8(ascii: "f"): at = try skipLiteral("false", bytes, from: at)
      case UInt8(ascii: "n"): at = try skipLiteral("null", bytes, from: at)
      default: throw JSONError(.expectedValue, in: bytes, at: at)
      }

      while depth > 0 {
        at = skipSpace(bytes, from: at)
        let inObject = objects & 1 == 1
        guard at < count else { throw endOfTextError(bytes, depth: depth, inObject: inObject) }
        switch (bytes.byte(at: at), inObject) {
        case (UInt8(ascii: ","), true):
          at = try scanName(bytes, from: skipSpace(bytes, from: at + 1), expecting: .expectedName).value
          continue value
        case (UInt8(ascii: ","), false):
          at = skipSpace(bytes, from: at + 1)
          if at < count, bytes.byte(at: at) == UInt8(ascii: "]") {
            throw JSONError(.commaWithoutValue, in: bytes, at: at)
          }
          continue value
        case (UInt8(ascii: "}"), true), (UInt8(ascii: "]"), false):
          at += 1
          depth -= 1
          objects >>= 1
        case (_, true): throw JSONError(.expectedCommaOrBrace, in: bytes, at: at)
        case (_, false): throw JSONError(.expectedCommaOrBracket, in: bytes, at: at)
        }
      }
      return at
    }
  }

  /// Does the same, and shows the members to `visit` if the value is an object.
  static func skipValue(_ bytes: RawSpan, from start: Int, depth: Int, visit: JSONMember.Visitor) throws(JSONError)
    -> Int
  {
    let count = bytes.byteCount
    var at = start
    var separator = UInt8(ascii: "{")
    while at < count, bytes.byte(at: at) == separator {
      at = skipSpace(bytes, from: at + 1)
      guard at < count, bytes.byte(at: at) == UInt8(ascii: "\"") else { break }
      let name = try scanName(bytes, from: at, expecting: .expectedName)
      guard name.value < count else { break }
      let kind = JSONKind(startingWith: bytes.byte(at: name.value))
      let (end, isEscaped) =
        if kind == .string { try scanString(bytes, from: name.value) } else {
          (end: try skipValue(bytes, from: name.value, depth: depth + 1), isEscaped: false)
        }
      visit(
        JSONMember(name: name.content, nameIsEscaped: name.isEscaped, kind: kind, value: name.value..<end), isEscaped)
      at = skipSpace(bytes, from: end)
      if at < count, bytes.byte(at: at) == UInt8(ascii: "}") { return at + 1 }
      separator = UInt8(ascii: ",")
    }
    // The value is not an object with members, or it is invalid. The general scanner handles both, and names the error.
    return try skipValue(bytes, from: start, depth: depth)
  }

  /// Returns the offset of the first byte at or after `start` that is not whitespace.
  @inline(__always) static func skipSpace(_ bytes: RawSpan, from start: Int) -> Int {
    var at = start
    let count = bytes.byteCount
    while at < count {
      let byte = bytes.byte(at: at)
      guard byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 else { break }
      at &+= 1
    }
    return at
  }

  struct Name {
    /// The range of the name without its quotes. Escapes are not decoded.
    var content: Range<Int>
    var isEscaped: Bool
    /// The offset at which the value begins.
    var value: Int
  }

  /// Scans a member's name and the colon after it.
  @inline(__always)
  static func scanName(_ bytes: RawSpan, from start: Int, expecting: JSONError.Reason) throws(JSONError) -> Name {
    guard start < bytes.byteCount else { throw JSONError(.endInsideObject, in: bytes, at: start) }
    guard bytes.byte(at: start) == UInt8(ascii: "\"") else { throw JSONError(expecting, in: bytes, at: start) }
    let text = try scanString(bytes, from: start)
    let colon = skipSpace(bytes, from: text.end)
    guard colon < bytes.byteCount else { throw JSONError(.endInsideObject, in: bytes, at: colon) }
    guard bytes.byte(at: colon) == UInt8(ascii: ":") else { throw JSONError(.expectedColon, in: bytes, at: colon) }
    return Name(
      content: start + 1..<text.end - 1, isEscaped: text.isEscaped, value: skipSpace(bytes, from: colon + 1))
  }

  static func skipLiteral(_ word: StaticString, _ bytes: RawSpan, from start: Int) throws(JSONError) -> Int {
    let length = word.utf8CodeUnitCount
    guard start + length <= bytes.byteCount else { throw JSONError(.expectedValue, in: bytes, at: start) }
    guard bytes.extracting(start..<start + length).isEqual(to: word) else {
      throw JSONError(.expectedValue, in: bytes, at: start)
    }
    return start + length
  }

  static func skipNumber(_ bytes: RawSpan, from start: Int) throws(JSONError) -> Int {
    var at = start
    if bytes.byte(at: at) == UInt8(ascii: "-") { at += 1 }
    let first = at
    at = try skipDigits(bytes, from: at)
    if bytes.byte(at: first) == UInt8(ascii: "0"), at > first + 1 {
      throw JSONError(.leadingZero, in: bytes, at: first)
    }
    if at < bytes.byteCount, bytes.byte(at: at) == UInt8(ascii: ".") { at = try skipDigits(bytes, from: at + 1) }
    if at < bytes.byteCount, bytes.byte(at: at) | 0x20 == UInt8(ascii: "e") {
      at += 1
      if at < bytes.byteCount, bytes.byte(at: at) == UInt8(ascii: "+") || bytes.byte(at: at) == UInt8(ascii: "-") {
        at += 1
      }
      at = try skipDigits(bytes, from: at)
    }
    return at
  }

  /// Returns the end of a run of digits. Throws if there is no digit.
  @inline(__always) private static func skipDigits(_ bytes: RawSpan, from start: Int) throws(JSONError) -> Int {
    var at = start
    while at < bytes.byteCount, bytes.byte(at: at).isDigit { at &+= 1 }
    guard at > start else { throw JSONError(.expectedDigit, in: bytes, at: at) }
    return at
  }

  private static func endOfTextError(_ bytes: RawSpan, depth: Int, inObject: Bool) -> JSONError {
    let reason: JSONError.Reason = depth == 0 ? .empty : inObject ? .endInsideObject : .endInsideArray
    return JSONError(reason, in: bytes, at: bytes.byteCount)
  }
}
