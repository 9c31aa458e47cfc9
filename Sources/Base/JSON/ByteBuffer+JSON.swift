public import Core

extension ByteBuffer {
  /// Appends `text`, which must be valid UTF-8, as a JSON string: in quotes, with quotes, backslashes and control
  /// characters escaped.
  @inlinable @inline(__always) public mutating func append(jsonString text: UnsafeRawBufferPointer) {
    append(UInt8(ascii: "\""))
    append(jsonEscaping: text)
    append(UInt8(ascii: "\""))
  }

  public mutating func append(jsonText text: String) {
    var text = text
    text.withUTF8 { append(jsonString: UnsafeRawBufferPointer($0)) }
  }

  /// Appends `text`, escaped for a JSON string, without the quotes. A string can be appended in several parts.
  public mutating func append(jsonEscaping text: UnsafeRawBufferPointer) {
    let count = text.count
    var runStart = 0
    var at = 0
    while at < count {
      if at &+ 8 <= count {
        let word = UInt64(littleEndian: text.loadUnaligned(fromByteOffset: at, as: UInt64.self))
        let bytesToEscape = JSONWord.bytesToEscape(in: word)
        if bytesToEscape == 0 {
          at &+= 8
          continue
        }
        at &+= bytesToEscape.trailingZeroBitCount &>> 3
      } else if text[at] >= 0x20, text[at] != UInt8(ascii: "\""), text[at] != UInt8(ascii: "\\") {
        at &+= 1
        continue
      }
      // Bytes that need escaping often come in runs. With a call for each, 1 MiB of them would take many milliseconds.
      append(UnsafeRawBufferPointer(rebasing: text[runStart..<at]))
      runStart = min(count, at &+ 32)
      append(escapingEachByteOf: UnsafeRawBufferPointer(rebasing: text[at..<runStart]))
      at = runStart
    }
    append(UnsafeRawBufferPointer(rebasing: text[runStart..<count]))
  }

  private mutating func append(escapingEachByteOf text: UnsafeRawBufferPointer) {
    let start = reserve(6 * text.count).assumingMemoryBound(to: UInt8.self)
    var end = start
    func put(_ byte: UInt8) {
      end.pointee = byte
      end += 1
    }
    for byte in text {
      guard byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") else {
        put(byte)
        continue
      }
      put(UInt8(ascii: "\\"))
      switch byte {
      case 0x08: put(UInt8(ascii: "b"))
      case 0x09: put(UInt8(ascii: "t"))
      case 0x0A: put(UInt8(ascii: "n"))
      case 0x0C: put(UInt8(ascii: "f"))
      case 0x0D: put(UInt8(ascii: "r"))
      case 0..<0x20:
        let low = byte & 0x0F
        put(UInt8(ascii: "u"))
        put(UInt8(ascii: "0"))
        put(UInt8(ascii: "0"))
        put(UInt8(ascii: "0") + byte >> 4)
        put(low < 10 ? UInt8(ascii: "0") + low : UInt8(ascii: "a") + low - 10)
      default: put(byte)
      }
    }
    advance(end - start)
  }

  /// Appends the shortest decimal number that parses back to `number`, or `null` for infinity and NaN.
  public mutating func append(jsonNumber number: Double) {
    guard number.isFinite else { return append("null") }
    let start = count
    append(text: number.description)
    let hasZeroFraction = withUnsafeBytes { bytes in
      bytes.count - start > 2 && bytes[bytes.count - 1] == UInt8(ascii: "0")
        && bytes[bytes.count - 2] == UInt8(ascii: ".")
    }
    if hasZeroFraction { truncate(to: count - 2) }
  }

  /// Appends a valid JSON value on one line: removes line breaks, tabs and the indentation after them.
  ///
  /// This cannot change the value. Strings in valid JSON contain no raw control characters, so every control character
  /// is between two tokens, and no two tokens need whitespace between them.
  public mutating func append(compacting json: RawSpan) {
    json.withUnsafeBytes { json in
      var runStart = 0
      var at = 0
      while at < json.count {
        if at &+ 8 <= json.count {
          let word = UInt64(littleEndian: json.loadUnaligned(fromByteOffset: at, as: UInt64.self))
          // Whether none of the eight bytes is a control character.
          if (word &- 0x2020_2020_2020_2020) & ~word & 0x8080_8080_8080_8080 == 0 {
            at &+= 8
            continue
          }
        }
        if json[at] < 0x20 {
          append(UnsafeRawBufferPointer(rebasing: json[runStart..<at]))
          while at < json.count, json[at] <= 0x20 { at &+= 1 }
          runStart = at
        } else {
          at &+= 1
        }
      }
      append(UnsafeRawBufferPointer(rebasing: json[runStart..<json.count]))
    }
  }
}
