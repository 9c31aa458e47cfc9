internal import Core

extension JSONScanner {
  /// Returns the end of the string whose opening quote is at `start`, and whether the string contains escapes.
  @inline(__always)
  static func scanString(_ bytes: RawSpan, from start: Int) throws(JSONError) -> (end: Int, isEscaped: Bool) {
    // Most strings are short and plain. A call would cost more than reading them.
    let at = skipPlainBlocks(bytes, from: start + 1)
    if at < bytes.byteCount, bytes.byte(at: at) == UInt8(ascii: "\"") { return (at + 1, false) }
    return try scanRestOfString(bytes, from: at)
  }

  /// Stops at a quote, a backslash, a control character or a non-ASCII byte, or where less than a block is left.
  @inline(__always) private static func skipPlainBlocks(_ bytes: RawSpan, from start: Int) -> Int {
    typealias Block = SIMD16<Int8>
    var at = start
    while at &+ Block.scalarCount <= bytes.byteCount {
      let block = bytes.vector(Block.self, at: at)
      // Non-ASCII bytes are negative. With a scalar on the right, Swift would compare one byte after the other.
      let isSpecial =
        (block .< Block(repeating: 0x20)) .| (block .== Block(repeating: 0x22)) .| (block .== Block(repeating: 0x5C))
      let halves = isSpecial.words
      if halves.x != 0 { return at &+ halves.x.littleEndian.trailingZeroBitCount / 8 }
      if halves.y != 0 { return at &+ 8 &+ halves.y.littleEndian.trailingZeroBitCount / 8 }
      at &+= Block.scalarCount
    }
    return at
  }

  private static func scanRestOfString(_ bytes: RawSpan, from start: Int) throws(JSONError) -> (Int, Bool) {
    let count = bytes.byteCount
    var at = start
    var isEscaped = false
    while true {
      guard at < count else { throw JSONError(.endInsideString, in: bytes, at: count) }
      switch bytes.byte(at: at) {
      case UInt8(ascii: "\""): return (at + 1, isEscaped)
      case UInt8(ascii: "\\"):
        isEscaped = true
        at = try skipEscape(bytes, from: at)
      case 0..<0x20: throw JSONError(.controlCharacter, in: bytes, at: at)
      case 0x80...:
        repeat {
          at &+= try scalarLength(bytes, at: at)
        } while at < count && bytes.byte(at: at) >= 0x80
      default: at &+= 1
      }
      at = skipPlainBlocks(bytes, from: at)
    }
  }

  private static func skipEscape(_ bytes: RawSpan, from start: Int) throws(JSONError) -> Int {
    guard start + 1 < bytes.byteCount else { throw JSONError(.endInsideString, in: bytes, at: bytes.byteCount) }
    switch bytes.byte(at: start + 1) {
    case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"), UInt8(ascii: "b"), UInt8(ascii: "f"),
      UInt8(ascii: "n"), UInt8(ascii: "r"), UInt8(ascii: "t"):
      return start + 2
    case UInt8(ascii: "u"):
      for index in start + 2..<start + 6 {
        guard index < bytes.byteCount else { throw JSONError(.endInsideString, in: bytes, at: bytes.byteCount) }
        guard bytes.byte(at: index).isHexadecimalDigit else {
          throw JSONError(.invalidUnicodeEscape, in: bytes, at: start)
        }
      }
      return start + 6
    default: throw JSONError(.invalidEscape, in: bytes, at: start)
    }
  }

  /// Returns the length of the UTF-8 sequence at `start`, which must begin with a non-ASCII byte. Throws if it is not
  /// valid.
  static func scalarLength(_ bytes: RawSpan, at start: Int) throws(JSONError) -> Int {
    let length: Int
    var second: ClosedRange<UInt8> = 0x80...0xBF
    switch bytes.byte(at: start) {
    case 0xC2...0xDF: length = 2
    case 0xE0:
      length = 3
      second = 0xA0...0xBF
    case 0xED:
      length = 3
      second = 0x80...0x9F
    case 0xE1...0xEF: length = 3
    case 0xF0:
      length = 4
      second = 0x90...0xBF
    case 0xF1...0xF3: length = 4
    case 0xF4:
      length = 4
      second = 0x80...0x8F
    default: throw JSONError(.invalidUTF8, in: bytes, at: start)
    }
    guard start + length <= bytes.byteCount, second.contains(bytes.byte(at: start + 1)) else {
      throw JSONError(.invalidUTF8, in: bytes, at: start)
    }
    for index in start + 2..<max(start + 2, start + length) where bytes.byte(at: index) & 0xC0 != 0x80 {
      throw JSONError(.invalidUTF8, in: bytes, at: start)
    }
    return length
  }
}

/// Searches eight bytes of a string at the same time.
enum JSONWord {
  private static let ones: UInt64 = 0x0101_0101_0101_0101
  private static let highs: UInt64 = 0x8080_8080_8080_8080

  /// Finds the bytes that a writer must escape: quotes, backslashes and control characters.
  ///
  /// The lowest set bit of the result is the high bit of the first such byte in memory order. The result is 0 if there
  /// is none.
  @inline(__always) static func bytesToEscape(in word: UInt64) -> UInt64 {
    let quotes = word ^ (ones &* 0x22)
    let backslashes = word ^ (ones &* 0x5C)
    let controls = (word &- ones &* 0x20) & ~word
    // A borrow can mark a byte wrongly only above a correctly marked one, so the lowest mark is always correct.
    return (controls | (quotes &- ones) & ~quotes | (backslashes &- ones) & ~backslashes) & highs
  }
}
