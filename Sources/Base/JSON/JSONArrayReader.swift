internal import Core

/// Returns the elements of an array one by one, as ranges of the input. It validates what it reads and allocates
/// nothing.
public struct JSONArrayReader: ~Escapable {
  @usableFromInline let bytes: RawSpan
  private var at: Int
  private let end: Int
  private var state = JSONObjectReader.State.before

  /// Creates a reader for an array that fills `bytes`. Whitespace around the array is allowed.
  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan) {
    self.init(bytes, in: 0..<bytes.byteCount)
  }

  /// Creates a reader for an array that fills `range`. Returned ranges and error offsets are relative to the start of
  /// `bytes`.
  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan, in range: Range<Int>) {
    self.bytes = bytes.extracting(0..<range.upperBound)
    at = range.lowerBound
    end = range.upperBound
  }

  /// Returns the next element, or nil after the last one. Throws if anything but whitespace follows the array.
  /// If the element is an object, `visit` gets its members, which saves reading it a second time.
  @_lifetime(self: copy self)
  public mutating func next(visit: JSONMember.Visitor = { _, _ in }) throws(JSONError) -> JSONElement? {
    at = JSONScanner.skipSpace(bytes, from: at)
    switch state {
    case .after: return nil
    case .before:
      guard at < end else { throw JSONError(.empty, in: bytes, at: at) }
      guard bytes.byte(at: at) == UInt8(ascii: "[") else { throw JSONError(.expectedArray, in: bytes, at: at) }
      at = JSONScanner.skipSpace(bytes, from: at + 1)
      if at < end, bytes.byte(at: at) == UInt8(ascii: "]") { return try finish() }
      state = .between
    case .between:
      guard at < end else { throw JSONError(.endInsideArray, in: bytes, at: at) }
      switch bytes.byte(at: at) {
      case UInt8(ascii: ","):
        at = JSONScanner.skipSpace(bytes, from: at + 1)
        if at < end, bytes.byte(at: at) == UInt8(ascii: "]") { throw JSONError(.commaWithoutValue, in: bytes, at: at) }
      case UInt8(ascii: "]"): return try finish()
      default: throw JSONError(.expectedCommaOrBracket, in: bytes, at: at)
      }
    }
    guard at < end else { throw JSONError(.endInsideArray, in: bytes, at: at) }
    let start = at
    at = try JSONScanner.skipValue(bytes, from: start, depth: 1, visit: visit)
    return JSONElement(kind: JSONKind(startingWith: bytes.byte(at: start)), range: start..<at)
  }

  @_lifetime(self: copy self)
  private mutating func finish() throws(JSONError) -> JSONElement? {
    state = .after
    at = JSONScanner.skipSpace(bytes, from: at + 1)
    guard at == end else { throw JSONError(.textAfterValue, in: bytes, at: at) }
    return nil
  }
}
