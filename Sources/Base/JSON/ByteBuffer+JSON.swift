public import Core

extension ByteBuffer {
  /// Appends `text`, which must be valid UTF-8, as a JSON string: in quotes, with quotes, backslashes and control
  /// characters escaped.
  @inlinable @inline(__always) public mutating func append(jsonString text: RawSpan) {
    append(UInt8(ascii: "\""))
    append(jsonEscaping: text)
    append(UInt8(ascii: "\""))
  }

  public mutating func append(jsonText text: String) {
    text.withBytes { append(jsonString: $0) }
  }

  /// Appends `text`, escaped for a JSON string, without the quotes. A string can be appended in several parts.
  public mutating func append(jsonEscaping text: RawSpan) {
    let count = text.byteCount
    var runStart = 0
    var at = 0
    while at < count {
      if at &+ 8 <= count {
        let word = text.word(at: at)
        let bytesToEscape = JSONWord.bytesToEscape(in: word)
        if bytesToEscape == 0 {
          at &+= 8
          continue
        }
        at &+= bytesToEscape.trailingZeroBitCount &>> 3
      } else if text.byte(at: at) >= 0x20, text.byte(at: at) != UInt8(ascii: "\""),
        text.byte(at: at) != UInt8(ascii: "\\")
      {
        at &+= 1
        continue
      }
      // Bytes that need escaping often come in runs. With a call for each, 1 MiB of them would take many milliseconds.
      append(text.extracting(runStart..<at))
      runStart = min(count, at &+ 32)
      append(escapingEachByteOf: text.extracting(at..<runStart))
      at = runStart
    }
    append(text.extracting(runStart..<count))
  }

  private mutating func append(escapingEachByteOf text: RawSpan) {
    makeRoom(for: 6 * text.byteCount)
    for index in 0..<text.byteCount {
      let byte = text.byte(at: index)
      guard byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") else {
        append(byte)
        continue
      }
      append(UInt8(ascii: "\\"))
      switch byte {
      case 0x08: append(UInt8(ascii: "b"))
      case 0x09: append(UInt8(ascii: "t"))
      case 0x0A: append(UInt8(ascii: "n"))
      case 0x0C: append(UInt8(ascii: "f"))
      case 0x0D: append(UInt8(ascii: "r"))
      case 0..<0x20:
        let low = byte & 0x0F
        append(UInt8(ascii: "u"))
        append(UInt8(ascii: "0"))
        append(UInt8(ascii: "0"))
        append(UInt8(ascii: "0") + byte >> 4)
        append(low < 10 ? UInt8(ascii: "0") + low : UInt8(ascii: "a") + low - 10)
      default: append(byte)
      }
    }
  }

  /// Appends the shortest decimal number that parses back to `number`, or `null` for infinity and NaN.
  public mutating func append(jsonNumber number: Double) {
    guard number.isFinite else { return append("null") }
    let start = count
    append(text: number.description)
    let hasZeroFraction = count - start > 2 && bytes.extracting(last: 2).isEqual(to: ".0")
    if hasZeroFraction { truncate(to: count - 2) }
  }

  /// Appends a valid JSON value on one line: removes line breaks, tabs and the indentation after them.
  ///
  /// This cannot change the value. Strings in valid JSON contain no raw control characters, so every control character
  /// is between two tokens, and no two tokens need whitespace between them.
  public mutating func append(compacting json: RawSpan) {
    var runStart = 0
    var at = 0
    while at < json.byteCount {
      if at &+ 8 <= json.byteCount {
        let word = json.word(at: at)
        // Whether none of the eight bytes is a control character.
        if (word &- 0x2020_2020_2020_2020) & ~word & 0x8080_8080_8080_8080 == 0 {
          at &+= 8
          continue
        }
      }
      if json.byte(at: at) < 0x20 {
        append(json.extracting(runStart..<at))
        while at < json.byteCount, json.byte(at: at) <= 0x20 { at &+= 1 }
        runStart = at
      } else {
        at &+= 1
      }
    }
    append(json.extracting(runStart..<json.byteCount))
  }
}
