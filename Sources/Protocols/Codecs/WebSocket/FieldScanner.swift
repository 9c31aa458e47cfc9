internal import Core

/// Scans the value of a header field that contains a list of extensions or protocols (RFC 9110, section 5.6).
struct FieldScanner: ~Escapable {
  private let bytes: RawSpan
  private var at = 0

  @_lifetime(copy bytes)
  init(_ bytes: RawSpan) { self.bytes = bytes }

  var isAtEnd: Bool { at >= bytes.byteCount }

  var isAtComma: Bool { at < bytes.byteCount && bytes.byte(at: at) == UInt8(ascii: ",") }

  mutating func skipSpace() {
    while at < bytes.byteCount, bytes.byte(at: at) == UInt8(ascii: " ") || bytes.byte(at: at) == UInt8(ascii: "\t") {
      at += 1
    }
  }

  /// Consumes `byte` and the whitespace around it if it comes next.
  mutating func consume(_ byte: UInt8) -> Bool {
    skipSpace()
    guard at < bytes.byteCount, bytes.byte(at: at) == byte else { return false }
    at += 1
    skipSpace()
    return true
  }

  /// Returns the next token, or an empty range if there is none.
  @_lifetime(copy self)
  mutating func token() -> RawSpan {
    let start = at
    while at < bytes.byteCount, FieldScanner.isTokenByte(bytes.byte(at: at)) { at += 1 }
    return bytes.extracting(start..<at)
  }

  /// Returns the next token, with or without quotes, or nil if there is none. Backslash escapes are rejected, because a
  /// token never needs them.
  @_lifetime(copy self)
  mutating func tokenOrQuoted() -> RawSpan? {
    let isQuoted = at < bytes.byteCount && bytes.byte(at: at) == UInt8(ascii: "\"")
    if isQuoted { at += 1 }
    let found = token()
    if isQuoted {
      guard at < bytes.byteCount, bytes.byte(at: at) == UInt8(ascii: "\"") else { return nil }
      at += 1
    }
    if found.isEmpty { return nil }
    return found
  }

  /// Advances past the next comma that is not in quotes.
  mutating func skipElement() {
    var isQuoted = false
    while at < bytes.byteCount {
      let byte = bytes.byte(at: at)
      at += 1
      if byte == UInt8(ascii: "\"") { isQuoted.toggle() }
      if isQuoted, byte == UInt8(ascii: "\\") { at += 1 }
      if !isQuoted, byte == UInt8(ascii: ",") { return }
    }
  }

  static func isTokenByte(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
      UInt8(ascii: "0")...UInt8(ascii: "9"):
      return true
    case UInt8(ascii: "!"), UInt8(ascii: "#"), UInt8(ascii: "$"), UInt8(ascii: "%"), UInt8(ascii: "&"),
      UInt8(ascii: "'"), UInt8(ascii: "*"), UInt8(ascii: "+"), UInt8(ascii: "-"), UInt8(ascii: "."), UInt8(ascii: "^"),
      UInt8(ascii: "_"),
      UInt8(ascii: "`"), UInt8(ascii: "|"), UInt8(ascii: "~"):
      return true
    default:
      return false
    }
  }
}

/// Whether `bytes` are equal to `word`, ignoring case. `word` must be in lower case.
func equalsIgnoringCase(_ bytes: RawSpan, _ word: StaticString) -> Bool {
  guard bytes.byteCount == word.utf8CodeUnitCount else { return false }
  return (0..<bytes.byteCount).allSatisfy { index in
    let byte = bytes.byte(at: index)
    let lower = byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z") ? byte | 0x20 : byte
    return lower == word.bytes.byte(at: index)
  }
}
