/// Validates UTF-8 that arrives in pieces, and fails at the first byte that cannot be part of valid text.
///
/// The state is the number of missing continuation bytes and the range that the next byte must be in. After some lead
/// bytes this range is narrower than 80...BF. This rejects overlong forms (E0, F0), surrogates (ED) and code points
/// above U+10FFFF (F4) right after the lead byte, not at the end of the sequence.
public struct UTF8Validator: Sendable {
  @usableFromInline var missingBytes: UInt8 = 0
  @usableFromInline var lowest: UInt8 = 0x80
  @usableFromInline var highest: UInt8 = 0xbf

  @inlinable public init() {}

  /// Whether the text so far ends with a complete character.
  @inlinable public var isComplete: Bool { missingBytes == 0 }

  /// Checks the next bytes. After it has returned false, it always returns false.
  public mutating func consume(_ bytes: RawSpan) -> Bool {
    let end = bytes.byteCount
    var at = 0
    while true {
      while missingBytes > 0 {
        guard at < end else { return !hasFailed }
        let byte = bytes.byte(at: at)
        guard byte >= lowest, byte <= highest else { return fail() }
        at += 1
        missingBytes -= 1
        lowest = 0x80
        highest = 0xbf
      }
      at = UTF8Validator.skipCharacters(bytes, from: at)
      guard at < end else { return true }
      guard beginCharacter(bytes.byte(at: at)) else { return fail() }
      at += 1
    }
  }

  /// Returns whether `bytes` are complete, valid UTF-8.
  public static func isValid(_ bytes: RawSpan) -> Bool {
    if isShortASCII(bytes) { return true }
    var validator = UTF8Validator()
    return validator.consume(bytes) && validator.isComplete
  }

  /// Most messages are short and ASCII, which needs no branch for each part. For a long text, a second pass would cost
  /// more than this saves.
  @inline(__always) private static func isShortASCII(_ bytes: RawSpan) -> Bool {
    guard (16...512).contains(bytes.byteCount) else { return false }
    var all = bytes.vector(SIMD2<UInt64>.self, at: 0)
    var at = bytes.byteCount &- 16
    while at > 0 {
      all |= bytes.vector(SIMD2<UInt64>.self, at: at)
      at &-= 16
    }
    return (all.x | all.y) & 0x8080_8080_8080_8080 == 0
  }

  /// Returns the length of `text` without an incomplete character at its end. Text can be divided there.
  public static func completeLength(of text: RawSpan) -> Int {
    for missing in 1...3 where missing <= text.byteCount {
      let byte = text.byte(at: text.byteCount - missing)
      if byte & 0xc0 == 0x80 { continue }
      let length = byte >= 0xf0 ? 4 : byte >= 0xe0 ? 3 : byte >= 0xc0 ? 2 : 1
      return length > missing ? text.byteCount - missing : text.byteCount
    }
    return text.byteCount
  }

  /// Skips valid characters, as long as at least four bytes are left. Returns the position of the first byte that is
  /// invalid or too close to the end. The caller checks that byte with the incremental state.
  @inline(__always) private static func skipCharacters(_ bytes: RawSpan, from: Int) -> Int {
    let end = bytes.byteCount
    @inline(__always) func byte(_ offset: Int) -> UInt8 { bytes.byte(at: offset) }
    @inline(__always) func continues(_ offset: Int) -> Bool { byte(offset) & 0xc0 == 0x80 }
    var at = skipASCII(bytes, from: from)
    while end - at >= 4 {
      let lead = byte(at)
      if lead < 0x80 {
        at = skipASCII(bytes, from: at)
      } else if lead < 0xe0 {
        guard lead >= 0xc2, continues(at + 1) else { return at }
        at += 2
      } else if lead < 0xf0 {
        let second = byte(at + 1)
        let lowest: UInt8 = lead == 0xe0 ? 0xa0 : 0x80
        let highest: UInt8 = lead == 0xed ? 0x9f : 0xbf
        guard second >= lowest, second <= highest, continues(at + 2) else { return at }
        at += 3
      } else {
        let second = byte(at + 1)
        let lowest: UInt8 = lead == 0xf0 ? 0x90 : 0x80
        let highest: UInt8 = lead == 0xf4 ? 0x8f : 0xbf
        guard lead <= 0xf4, second >= lowest, second <= highest, continues(at + 2), continues(at + 3) else { return at }
        at += 4
      }
    }
    return skipASCII(bytes, from: at)
  }

  /// Returns the position of the first byte at or after `from` that is not ASCII, or the number of bytes.
  @inline(__always) private static func skipASCII(_ bytes: RawSpan, from: Int) -> Int {
    let end = bytes.byteCount
    let highBits: UInt64 = 0x8080_8080_8080_8080
    var at = from
    while end - at >= 32 {
      let words = bytes.vector(SIMD4<UInt64>.self, at: at)
      if (words[0] | words[1] | words[2] | words[3]) & highBits != 0 { break }
      at += 32
    }
    while end - at >= 8 {
      let found = bytes.word(at: at) & highBits
      if found != 0 { return at + found.trailingZeroBitCount / 8 }
      at += 8
    }
    while at < end, bytes.byte(at: at) < 0x80 { at += 1 }
    return at
  }

  /// Starts a character that is not ASCII. Returns false if `lead` cannot start one.
  @inline(__always) private mutating func beginCharacter(_ lead: UInt8) -> Bool {
    switch lead {
    case 0xc2...0xdf: missingBytes = 1
    case 0xe0...0xef:
      missingBytes = 2
      if lead == 0xe0 { lowest = 0xa0 }
      if lead == 0xed { highest = 0x9f }
    case 0xf0...0xf4:
      missingBytes = 3
      if lead == 0xf0 { lowest = 0x90 }
      if lead == 0xf4 { highest = 0x8f }
    default: return false
    }
    return true
  }

  /// Whether validation has failed. The state is then a range that no byte can be in.
  private var hasFailed: Bool { lowest > highest }

  private mutating func fail() -> Bool {
    missingBytes = 1
    lowest = 1
    highest = 0
    return false
  }
}
