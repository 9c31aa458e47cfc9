internal import Core

/// Splits newline-delimited JSON into lines and skips blank lines. It does not parse the lines.
public struct JSONLinesReader: ~Escapable {
  private let bytes: RawSpan
  private var at = 0
  private var lineNumber = 0

  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan) {
    self.bytes = bytes
  }

  /// A line without its line break and surrounding whitespace. `number` counts from 1 and includes blank lines.
  public struct Line: Hashable, Sendable {
    public let number: Int
    public let range: Range<Int>
  }

  @_lifetime(self: copy self)
  public mutating func next() -> Line? {
    let count = bytes.byteCount
    while at < count {
      var end = at
      while end < count, bytes.byte(at: end) != UInt8(ascii: "\n") { end &+= 1 }
      let start = min(JSONScanner.skipSpace(bytes, from: at), end)
      at = end + 1
      lineNumber += 1
      while end > start, bytes.byte(at: end - 1) <= 0x20 { end -= 1 }
      if end > start { return Line(number: lineNumber, range: start..<end) }
    }
    return nil
  }
}
