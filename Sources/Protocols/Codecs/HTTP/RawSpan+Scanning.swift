import Core

extension RawSpan {
  /// Returns the offset of the first control character in `start..<end`, including tab, or `end`. It checks eight bytes
  /// at a time.
  @inline(__always) func firstControl(from start: Int, to end: Int) -> Int {
    var at = start
    while at <= end &- 8 {
      let word = word(at: at)
      let below = (word &- 0x2020_2020_2020_2020) & ~word
      let delete = word ^ 0x7f7f_7f7f_7f7f_7f7f
      // A borrow can set a wrong flag only above a correct one, and only the lowest flag is used.
      let flags = (below | ((delete &- 0x0101_0101_0101_0101) & ~delete)) & 0x8080_8080_8080_8080
      if flags != 0 { return at &+ flags.trailingZeroBitCount &>> 3 }
      at &+= 8
    }
    while at < end, byte(at: at) >= 0x20, byte(at: at) != 0x7f { at += 1 }
    return at
  }

  /// Returns the offset of the first byte in `start..<end` that is not in `set`, or `end`.
  @inline(__always) func first(notIn set: CharacterClass, from start: Int, to end: Int) -> Int {
    var at = start
    while at < end, set.contains(byte(at: at)) { at &+= 1 }
    return at
  }

  /// Returns the end of the token that begins at `start`. Letters and hyphens, of which nearly all names consist, are
  /// checked eight at a time.
  @inline(__always) func endOfToken(from start: Int, to end: Int) -> Int {
    let high: UInt64 = 0x8080_8080_8080_8080
    /// The answer for each byte is in its high bit, which must be clear before, so that no sum carries into the next
    /// byte.
    func isAtLeast(_ byte: UInt8, _ word: UInt64) -> UInt64 { word &+ UInt64(0x80 - byte) &* 0x0101_0101_0101_0101 }
    var at = start
    while at <= end &- 8 {
      let word = word(at: at)
      let low = word & ~high
      let lowerCase = low | 0x2020_2020_2020_2020
      let letters = isAtLeast(UInt8(ascii: "a"), lowerCase) & ~isAtLeast(UInt8(ascii: "z") + 1, lowerCase)
      let hyphens = isAtLeast(UInt8(ascii: "-"), low) & ~isAtLeast(UInt8(ascii: "-") + 1, low)
      let others = (~(letters | hyphens) | word) & high
      at &+= others.trailingZeroBitCount &>> 3
      if others != 0 { break }
    }
    return first(notIn: .token, from: at, to: end)
  }

  /// Returns `range` without spaces and tabs at both ends.
  @inline(__always) func trimmed(_ range: Range<Int>) -> Range<Int> {
    var lower = range.lowerBound
    var upper = range.upperBound
    while lower < upper, byte(at: lower).isBlank { lower += 1 }
    while upper > lower, byte(at: upper - 1).isBlank { upper -= 1 }
    return lower..<upper
  }

  /// Whether the bytes in `range` are equal to `text`.
  @inline(__always) func equals(_ range: Range<Int>, _ text: StaticString) -> Bool {
    range.count == text.utf8CodeUnitCount && starts(with: text, at: range.lowerBound)
  }

  /// Whether the bytes at `offset` begin with `text`. There must be at least as many bytes as in `text`.
  @inline(__always) func starts(with text: StaticString, at offset: Int) -> Bool {
    extracting(offset..<offset + text.utf8CodeUnitCount).isEqual(to: text)
  }

  /// Whether the bytes in `range` are equal to `text`, ignoring case. `text` must be in lower case.
  @inline(__always) func equalsIgnoringCase(_ range: Range<Int>, _ text: StaticString) -> Bool {
    guard range.count == text.utf8CodeUnitCount else { return false }
    var index = 0
    while index < range.count {
      if byte(at: range.lowerBound + index).lowercased != text.bytes.byte(at: index) { return false }
      index += 1
    }
    return true
  }

  /// Parses a decimal number: only digits, and at most 18 of them after leading zeros.
  func decimal(_ range: Range<Int>) -> Int? {
    guard let last = range.last else { return nil }
    var first = range.lowerBound
    while first < last, byte(at: first) == UInt8(ascii: "0") { first += 1 }
    guard last - first < 18 else { return nil }
    var value = 0
    for at in first...last {
      guard byte(at: at).isDigit else { return nil }
      value = value &* 10 &+ Int(byte(at: at) &- UInt8(ascii: "0"))
    }
    return value
  }
}
