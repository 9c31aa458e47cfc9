internal import Core

/// Finds line breaks, eight bytes at a time. Most payloads have none and are then copied in one piece.
enum LineBreaks {
  static let lineFeed: UInt8 = 0x0a
  static let carriageReturn: UInt8 = 0x0d

  /// The offset of the first CR or LF at or after `from`, or the number of bytes if there is none.
  static func first(in bytes: RawSpan, from: Int = 0) -> Int {
    let end = bytes.byteCount
    var at = from
    // Skips blocks in which no byte is as low as a line break.
    @inline(__always) func canSkip(_ block: Int) -> Bool {
      let words = bytes.vector(SIMD4<UInt64>.self, at: block)
      let low = (words &- 0x0e0e_0e0e_0e0e_0e0e) & ~words
      return (low[0] | low[1] | low[2] | low[3]) & 0x8080_8080_8080_8080 == 0
    }
    while end &- at >= 32, canSkip(at) { at &+= 32 }
    if end >= 32, end &- at < 32, canSkip(end &- 32) { return end }
    while end - at >= 8 {
      let word = bytes.word(at: at)
      let found = zeroBytes(word ^ 0x0a0a_0a0a_0a0a_0a0a) | zeroBytes(word ^ 0x0d0d_0d0d_0d0d_0d0d)
      if found != 0 { return at + found.trailingZeroBitCount / 8 }
      at += 8
    }
    while at < end {
      let byte = bytes.byte(at: at)
      if byte == lineFeed || byte == carriageReturn { return at }
      at += 1
    }
    return end
  }

  /// Sets the high bit of the lowest zero byte. Higher bits of the result can be wrong; lower bits are always correct.
  @inline(__always) private static func zeroBytes(_ word: UInt64) -> UInt64 {
    (word &- 0x0101_0101_0101_0101) & ~word & 0x8080_8080_8080_8080
  }
}
