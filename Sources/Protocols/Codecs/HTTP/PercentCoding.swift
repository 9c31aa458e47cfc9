public import Core

/// Percent-encoding and decoding for request targets.
public enum PercentCoding {
  /// Appends the decoded bytes of `range`. Returns false and appends nothing if an escape is invalid.
  ///
  /// The result can contain any byte, including NUL, so the caller must validate it.
  public static func decode(
    _ range: Range<Int>, in input: RawSpan, plusIsSpace: Bool = false, into buffer: inout ByteBuffer
  ) -> Bool {
    let text = input.extracting(range)
    if !plusIsSpace, !text.contains(UInt8(ascii: "%")) {
      buffer.append(text)
      return true
    }
    let before = buffer.count
    var cursor = Cursor(range, plusIsSpace: plusIsSpace)
    while let byte = cursor.next(in: input) { buffer.append(byte) }
    if cursor.isMalformed { buffer.truncate(to: before) }
    return !cursor.isMalformed
  }

  /// Whether the decoded bytes of `range` are `text`. False if an escape is invalid.
  public static func equals(_ range: Range<Int>, in input: RawSpan, _ text: StaticString, plusIsSpace: Bool = false)
    -> Bool
  {
    var cursor = Cursor(range, plusIsSpace: plusIsSpace)
    var index = 0
    while let byte = cursor.next(in: input) {
      guard index < text.utf8CodeUnitCount, byte == text.bytes.byte(at: index) else { return false }
      index += 1
    }
    return !cursor.isMalformed && index == text.utf8CodeUnitCount
  }

  /// Appends `bytes` as part of a path. Slashes are kept, and all other reserved characters are escaped.
  public static func encode(path bytes: RawSpan, into buffer: inout ByteBuffer) {
    encode(bytes, unescaped: .unescapedPath, into: &buffer)
  }

  /// Appends `bytes` as a name or value in a query.
  public static func encode(queryPart bytes: RawSpan, into buffer: inout ByteBuffer) {
    encode(bytes, unescaped: .unreserved, into: &buffer)
  }

  private static func encode(_ bytes: RawSpan, unescaped bare: CharacterClass, into buffer: inout ByteBuffer) {
    for at in 0..<bytes.byteCount {
      let byte = bytes.byte(at: at)
      if bare.contains(byte) { buffer.append(byte) } else { append(escaped: byte, into: &buffer) }
    }
  }

  static func append(escaped byte: UInt8, into buffer: inout ByteBuffer) {
    buffer.append(UInt8(ascii: "%"))
    buffer.append(hexadecimal(byte >> 4))
    buffer.append(hexadecimal(byte & 15))
  }

  private static func hexadecimal(_ digit: UInt8) -> UInt8 {
    digit < 10 ? UInt8(ascii: "0") + digit : UInt8(ascii: "A") + digit - 10
  }

  /// Decodes one byte at a time.
  struct Cursor {
    private var at: Int
    private let end: Int
    private let plusIsSpace: Bool
    private(set) var isMalformed = false

    init(_ range: Range<Int>, plusIsSpace: Bool) {
      at = range.lowerBound
      end = range.upperBound
      self.plusIsSpace = plusIsSpace
    }

    @inline(__always) mutating func next(in input: RawSpan) -> UInt8? {
      guard at < end else { return nil }
      let byte = input.byte(at: at)
      if byte == UInt8(ascii: "%") {
        guard at + 2 < end, let high = input.byte(at: at + 1).hexadecimalValue,
          let low = input.byte(at: at + 2).hexadecimalValue
        else {
          isMalformed = true
          return nil
        }
        at += 3
        return high << 4 | low
      }
      at += 1
      return plusIsSpace && byte == UInt8(ascii: "+") ? .space : byte
    }
  }
}
